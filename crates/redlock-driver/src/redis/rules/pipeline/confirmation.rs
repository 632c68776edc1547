//! Asks which replicas have all that a connection has written: `WAIT` counts them, and `ROLE` names
//! them.
//!
//! The query blocks its connection for a round trip to the replicas. So further requests wait for
//! its end and share the next one, unless they fill a batch.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;
use redlock_core::{Cause, Reply};

use crate::redis::codec::{self, PackedPipeline, address_name, is_refusal};
use crate::request::script_fault;

/// A `WAIT` with these arguments and a `ROLE`, at the end of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConfirmationQuery {
    pub(crate) replicas: usize,
    pub(crate) timeout: Duration,
}

/// The reply to a [`ConfirmationQuery`].
#[derive(Debug, Default)]
pub(crate) struct ReplicaConfirmation {
    /// The addresses of the replicas that have confirmed.
    pub(crate) confirming: Arc<[Arc<str>]>,
    /// Those of the other replicas that are online.
    pub(crate) behind: Vec<Arc<str>>,
    /// Set if the user may not send `WAIT`, or the server lacks it.
    pub(crate) refusal: Option<Cause>,
}

/// A replica in the reply to `ROLE`.
struct OnlineReplica {
    address: Arc<str>,
    /// How much of the replication stream it has acknowledged.
    offset: u64,
}

impl ConfirmationQuery {
    /// Appends `WAIT` and `ROLE`.
    pub(super) fn pack(self, out: &mut PackedPipeline) {
        let replicas = self.replicas.to_string();
        // Zero would mean no limit.
        let millis = self.timeout.as_millis().max(1).to_string();

        out.push([b"WAIT", replicas.as_bytes(), millis.as_bytes()], 0);
        out.push([&b"ROLE"[..]], 0);
    }
}

impl ReplicaConfirmation {
    /// Takes the last two replies of a batch. After an unexpected one, no replica has confirmed.
    pub(super) fn read(values: &mut Vec<Value>) -> Self {
        let Some(role) = values.pop() else {
            return Self::default();
        };
        let Some(wait) = values.pop() else {
            return Self::default();
        };

        let count = match codec::reply(wait) {
            Reply::Int(count) => usize::try_from(count).unwrap_or(0),
            Reply::Error(error) => {
                // `WAIT` is no script, but only the cause is used, and not whether it has run.
                let cause = script_fault(error).cause().clone();
                return Self {
                    refusal: is_refusal(&cause).then_some(cause),
                    ..Self::default()
                };
            }
            _ => 0,
        };

        // Offsets only grow, so the replicas that `WAIT` has counted are those with the highest.
        let mut online = online_replicas(role);
        online.sort_by_key(|replica| Reverse(replica.offset));

        let mut addresses = online.into_iter().map(|replica| replica.address);
        let confirming = addresses.by_ref().take(count).collect();
        let behind = addresses.collect();
        Self {
            confirming,
            behind,
            refusal: None,
        }
    }
}

/// Reads the replicas from a primary's reply to `ROLE`. Any other reply has none.
fn online_replicas(role: Value) -> Vec<OnlineReplica> {
    let (_role, _offset, replicas): (Value, Value, Vec<Value>) =
        redis::from_redis_value(role).unwrap_or_default();

    let read = |replica| {
        let (host, port, offset): (String, u16, u64) = redis::from_redis_value(replica).ok()?;
        let address = address_name(&host, port);
        Some(OnlineReplica { address, offset })
    };
    replicas.into_iter().filter_map(read).collect()
}
