//! The outputs of the machine: commands, events and timers for its driver.

use core::num::NonZeroU32;

use crate::command::Command;
use crate::error::{ExtendError, LossReason, NotAcquired, QuorumError, ReleaseOutcome};
use crate::time::Instant;
use crate::token::FencingToken;

/// The next thing for the driver to do.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[must_use = "an output that is dropped is lost"]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Output {
    /// Send this command, and pass the reply to
    /// [`LeaseMachine::handle_reply`](crate::LeaseMachine::handle_reply).
    Send(Command),
    /// Tell the user.
    Event(Event),
    /// Wait for a reply. If none has come by this instant, call
    /// [`LeaseMachine::handle_timeout`](crate::LeaseMachine::handle_timeout).
    Wait(Option<Instant>),
}

/// A change of the lease. Each acquire, extension and release ends with exactly one event that
/// reports its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Event {
    /// An acquire succeeded: the lease is held.
    Acquired {
        /// When the lease ends unless it is extended.
        valid_until: Instant,
        /// The fencing token, if the lease takes one.
        fencing: Option<FencingToken>,
        /// The number of the attempt, counted from 1. All attempts of this request count, hinted
        /// ones included.
        attempt: u32,
    },
    /// An acquire ended without a lease.
    AcquireFailed(NotAcquired),
    /// An attempt failed, and another one will follow.
    AttemptFailed {
        /// The number of the attempt, counted as in [`Acquired`](Self::Acquired).
        attempt: u32,
        /// When the next attempt is due, if no hints cause an earlier one. A hinted attempt does
        /// not move this time. If it lasts until then, the next attempt follows at once. An attempt
        /// that failed only because the nodes gave different fencing numbers is repeated at once
        /// too.
        retry_at: Instant,
        /// The replies of the nodes.
        cause: NotAcquired,
    },
    /// An extension succeeded.
    Extended {
        /// When the lease ends. This can be sooner than requested: see
        /// [`LeaseMachine::extend`](crate::LeaseMachine::extend).
        valid_until: Instant,
    },
    /// An extension failed.
    ExtendFailed(ExtendError),
    /// An automatic renewal succeeded. If its replies were late, it may have been reported as
    /// [failed](Self::RenewFailed) before.
    Renewed {
        /// When the lease ends.
        valid_until: Instant,
    },
    /// An automatic renewal failed. It is repeated while the lease is valid.
    RenewFailed {
        /// How many renewals have failed in a row.
        failures: NonZeroU32,
        /// When the next one is due, unless a late reply comes first.
        retry_at: Instant,
        /// The replies of the nodes.
        cause: QuorumError,
    },
    /// The lease is over: it was lost, or given up with [`LossReason::Closed`]. Comes at most once
    /// per acquisition. After a release was requested, it comes only to the listener of a manager,
    /// if the manager or its runtime stops before that release has a result.
    Lost {
        /// Why.
        reason: LossReason,
    },
    /// A release ended with this outcome.
    Released(ReleaseOutcome),
    /// A release ended, but it is not certain that the nodes are free.
    ReleaseFailed(QuorumError),
    /// The lease was handed over. Only the listener of a manager gets this event.
    HandedOver,
    /// A release has found that the lease was lost, and no [`Lost`](Self::Lost) has reported that.
    /// [`Released`](Self::Released) follows. Only the listener of a manager gets this event.
    LostAtRelease,
}

/// The reason for the time that [`LeaseMachine::next_timeout`](crate::LeaseMachine::next_timeout)
/// returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum TimerKind {
    /// The validity of the lease ends.
    Expiry,
    /// The longest allowed hold ends.
    MaxHold,
    /// Nodes that have not replied by then count as silent.
    OperationTimeout,
    /// The next attempt to acquire is due.
    Retry,
    /// The failure of an acquire is reported, even if some nodes have not replied.
    Report,
    /// The next automatic renewal is due.
    Renewal,
    /// The machine stops waiting for a reply.
    Forget,
}

/// Counts rare conditions. Two machines that differ only in these counts are equal.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct MachineStats {
    /// Replies to a command that was answered before, or that the machine has stopped waiting for.
    pub stale_replies: u64,
    /// Replies with an id that was never used.
    pub unknown_replies: u64,
    /// Clock readings that were earlier than the one before.
    pub clock_regressions: u64,
    /// Cleanups that were forgotten, because there were too many or because a node never replied.
    /// The keys that they may have left behind expire with their ttl.
    pub forgotten_cleanups: u64,
    /// Attempts in which the nodes gave different fencing numbers.
    pub fencing_disagreements: u64,
}
