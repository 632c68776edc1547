//! Asks which replicas have all that a connection has written: `WAIT` counts them, and `ROLE` names them.
//!
//! A check blocks its connection for a round trip to the replicas. So further requests wait for its end and share the next one, unless
//! they fill a batch.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;
use redlock_core::{Cause, Instant, Reply};

use super::Pipeline;
use crate::redis::codec::{self, PackedPipeline, address_name, is_refusal};
use crate::request::script_fault;

/// The arguments of a check's `WAIT`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Check {
    pub(crate) replicas: usize,
    pub(crate) timeout: Duration,
}

/// The result of a check.
#[derive(Debug, Default)]
pub(crate) struct Checked {
    /// The addresses of the replicas that have confirmed.
    pub(crate) confirming: Arc<[Arc<str>]>,
    /// Those of the other replicas that are online.
    pub(crate) behind: Vec<Arc<str>>,
    /// Set if the user may not send `WAIT`, or the server lacks it.
    pub(crate) refusal: Option<Cause>,
}

impl<S> Pipeline<S> {
    /// Whether a check has been written, and has no reply.
    pub(crate) fn is_checking(&self) -> bool {
        self.in_flight.iter().any(|batch| batch.checks)
    }

    /// Returns when the check was written that has no reply.
    pub(crate) fn checking_since(&self) -> Option<Instant> {
        let batch = self.in_flight.iter().find(|batch| batch.checks)?;
        Some(batch.written_at)
    }
}

impl Check {
    pub(super) fn pack(self, out: &mut PackedPipeline) {
        // Zero would mean no limit.
        let millis = self.timeout.as_millis().max(1);
        out.push(
            [
                b"WAIT",
                self.replicas.to_string().as_bytes(),
                millis.to_string().as_bytes(),
            ],
            0,
        );
        out.push([&b"ROLE"[..]], 0);
    }
}

impl Checked {
    /// Takes the last two replies of a batch. After an unexpected one, no replica has confirmed.
    pub(super) fn read(values: &mut Vec<Value>) -> Self {
        let (Some(role), Some(wait)) = (values.pop(), values.pop()) else {
            return Self::default();
        };
        let count = match codec::reply(wait) {
            Reply::Int(count) => usize::try_from(count).unwrap_or(0),
            Reply::Error(error) => {
                let refusal = Some(script_fault(error).cause().clone()).filter(is_refusal);
                return Self {
                    refusal,
                    ..Self::default()
                };
            }
            _ => 0,
        };
        let (_, _, online): (Value, Value, Vec<Value>) =
            redis::from_redis_value(role).unwrap_or_default();
        let mut online: Vec<(String, u16, u64)> = online
            .into_iter()
            .filter_map(|it| redis::from_redis_value(it).ok())
            .collect();
        // Offsets only grow, so the replicas that `WAIT` has counted are those with the highest.
        online.sort_by_key(|(.., offset)| Reverse(*offset));
        let mut names = online
            .iter()
            .map(|(host, port, _)| address_name(host, *port));
        Self {
            confirming: names.by_ref().take(count).collect(),
            behind: names.collect(),
            refusal: None,
        }
    }
}
