//! Tells a node with sentinels which replicas have all that a connection has written: `WAIT` counts
//! them, and `ROLE` names them.

use std::sync::Arc;

use redlock_core::{Cause, Reply};

use super::query::QueryReply;
use crate::redis::codec::is_refusal;
use crate::request::script_fault;

/// The reply to a *confirmation query*: a `WAIT` and a `ROLE` that stand in for a sentinel.
#[derive(Debug, Default)]
pub(crate) struct ReplicaConfirmation {
    /// The addresses of the replicas that have confirmed.
    pub(crate) confirming: Arc<[Arc<str>]>,
    /// Those of the other replicas that are online.
    pub(crate) behind: Vec<Arc<str>>,
    /// Set if the user may not send `WAIT`, or the server lacks it.
    pub(crate) refusal: Option<Cause>,
}

impl ReplicaConfirmation {
    /// After an unexpected reply, no replica has confirmed.
    pub(super) fn new(reply: &QueryReply) -> Self {
        if let Some(Reply::Error(error)) = &reply.wait {
            // `WAIT` is no script, but only the cause is used, and not whether it has run.
            let cause = script_fault(error.clone()).cause().clone();
            return Self {
                refusal: is_refusal(&cause).then_some(cause),
                ..Self::default()
            };
        }

        // Offsets only grow, so the replicas that `WAIT` has counted are those with the highest.
        let online = reply.server.replication.iter().flat_map(|it| &it.online);
        let mut addresses = online.map(|replica| Arc::clone(&replica.address));
        let confirming = addresses.by_ref().take(reply.confirming()).collect();
        let behind = addresses.collect();
        Self {
            confirming,
            behind,
            refusal: None,
        }
    }
}
