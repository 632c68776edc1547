//! Tells a node with sentinels which replicas have all that a connection has written: `WAIT` counts
//! them, and `ROLE` names them.

use std::sync::Arc;

use redlock_core::Cause;

use crate::redis::codec::Support;
use crate::redis::rules::pipeline::query::QueryReply;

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
    pub(crate) fn new(reply: &QueryReply) -> Self {
        if reply.server.wait != Support::Works {
            return Self {
                refusal: reply.server.wait.refusal().cloned(),
                ..Self::default()
            };
        }

        // Offsets only grow, so the replicas that `WAIT` has counted are those with the highest.
        // Without offsets, they are known only if it has counted all.
        let count = match &reply.server.replication {
            Some(list) if list.offset.is_none() && reply.confirming() < list.online.len() => 0,
            Some(_) | None => reply.confirming(),
        };

        let online = reply.server.replication.iter().flat_map(|it| &it.online);
        let mut addresses = online.map(|replica| Arc::clone(&replica.address));
        let confirming = addresses.by_ref().take(count).collect();
        let behind = addresses.collect();
        Self {
            confirming,
            behind,
            refusal: None,
        }
    }
}
