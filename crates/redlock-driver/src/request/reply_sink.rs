//! Receives the replies to commands.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, CommandId, Fault, Instant, Reply};

/// Receives what becomes of the commands that were given to a node.
///
/// A node calls it under no lock, also from within the call that sends the command. A reply may
/// lead to the next command for the same node on the same stack, and a lock that is held there
/// would be a deadlock.
pub(crate) trait ReplySink: Send + Sync {
    /// Takes the reply to a command, or the reason why there will be none. Called once for each
    /// command that is not cancelled. The reply was there at `now`. If this woke a caller, returns
    /// how many nodes the caller sends its commands to, and otherwise 0.
    ///
    /// A node wakes only a share of its waiting callers before it lets them run. It multiplies that
    /// share by the result.
    fn on_reply(self: Arc<Self>, now: Instant, id: CommandId, reply: Result<Reply, Fault>)
    -> usize;

    /// Notes that the server has executed a command, and that the reply waits for the replica that
    /// `cause` names. It may come after the command's deadline, but not much later than
    /// [`MAX_WAIT_FOR_REPLICAS`](super::MAX_WAIT_FOR_REPLICAS).
    fn on_unacknowledged(self: Arc<Self>, _now: Instant, _id: CommandId, _cause: Cause) {}
}

/// Identifies a request at its node. Later requests have larger numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestId(pub(crate) u64);

/// Says how soon a request is to be written and answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SendOptions {
    /// An earlier command of the same lease to this node has no reply yet.
    pub(crate) follows_unanswered: bool,
    /// Another request is about to follow, which may share a packet with this one.
    pub(crate) more_follows: bool,
    /// The request must not wait for the test of an idle connection. After a lease was dropped, the
    /// runtime may be about to stop, and then only what is written at once gets to the server.
    pub(crate) urgent: bool,
    /// The request is an automatic renewal, which its lease repeats if it fails.
    pub(crate) is_renewal: bool,
    /// The reply may take this long before the connection counts as stalled, even if the deadline
    /// is earlier. The last attempt of a wait may have less time than a round trip.
    pub(crate) reply_timeout: Duration,
    pub(crate) lease: LeaseStage,
}

/// What a node must know of the lease that sends a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LeaseStage {
    /// It has never been held, so its releases clean up after failed attempts.
    NotAcquired,
    /// It is held, and may be lost from this time on.
    Held(Instant),
    /// It has been held, or the request has no lease.
    #[default]
    Other,
}
