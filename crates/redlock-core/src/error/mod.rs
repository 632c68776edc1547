//! Contains the errors and outcomes of the operations on a lease.

mod holder;
mod quorum;

use core::fmt;

use thiserror::Error;

pub use holder::HolderUnknown;
pub use quorum::{NodeReport, Obstacle, Operation, Outcome, QuorumError};

use self::quorum::Wording;
use crate::config::ConfigError;

/// An error of an operation on a lease.
///
/// Print it with `{}`, which names the server and the cause. Most programs tell only these cases
/// apart:
///
/// ```
/// # use redlock_core::Error;
/// # fn example(error: Error) {
/// match error {
///     // The usual result of contention, and no failure of Redis.
///     error if error.is_taken() => println!("another client has it"),
///     // Another client may have the resource, so the work must stop.
///     Error::LockLost(lost) => eprintln!("stopping: {lost}"),
///     // For example, Redis is down.
///     error if error.is_transient() => eprintln!("trying again later: {error}"),
///     // For example, a setting is wrong, or a permission is missing.
///     error => eprintln!("giving up: {error}"),
/// }
/// # }
/// ```
///
/// [`NotAcquired::quorum`] has the result of each node. A [`LockLost`], a [`LossReason`] and a
/// [`ConfigError`] convert into this type with `?` or `into`.
#[derive(Clone, Debug, PartialEq, Error)]
#[non_exhaustive]
pub enum Error {
    /// The lease was not acquired. Keys may be left behind only at nodes that could not be reached
    /// for the cleanup. They expire with their ttl.
    #[error(transparent)]
    NotAcquired(#[from] NotAcquired),
    /// `Locks` was given the same resource of one manager twice. A second acquire of a `Lock` does
    /// not return this: it competes with the first, and fails with `NotAcquired`.
    #[error(transparent)]
    AlreadyHeld(#[from] AlreadyHeld),
    /// The handle holds no lease.
    #[error(transparent)]
    NotHeld(#[from] NotHeld),
    /// The lease is over. The work that it protected must stop.
    #[error(transparent)]
    LockLost(#[from] LockLost),
    /// An extension did not reach a quorum, but the lease is not lost. It keeps its old end. If the
    /// extension was to a shorter ttl, the lease ends with that ttl, because some node may have set
    /// it.
    ///
    /// From `hand_over`, the operation of the report is [`Operation::Release`], because that
    /// releases the lease then.
    #[error(fmt = write_not_extended)]
    NotExtended(QuorumError),
    /// Another extension of this lease is unfinished.
    #[error("an extension of this lease is already under way")]
    ExtensionPending,
    /// Too few nodes confirmed a release. The handle does not count as held any more. The keys at
    /// the other nodes expire with their ttl, which may be before the end of `hold_at_least`.
    #[error("not known to be released: {0}")]
    NotReleased(QuorumError),
    /// The nodes cannot give the kind of fencing token that the lock asks for.
    #[error(transparent)]
    FencingUnsupported(#[from] FencingUnsupported),
    /// A setting cannot work. No command was sent, except that a failed `hand_over` releases its
    /// lease.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The manager was closed.
    #[error("the manager is closed")]
    Closed,
    /// The operation was started outside of an async runtime, or in a forked child, or the runtime
    /// has shut down.
    #[error("no async runtime is running here")]
    NoRuntime,
    /// The operating system returned no random bytes for a token.
    #[error("the operating system gave no random bytes")]
    NoRandomness,
    /// Too few nodes replied to tell who holds a resource.
    #[error(transparent)]
    HolderUnknown(#[from] HolderUnknown),
}

impl Error {
    /// Whether the lease was not acquired because another client has the resource. This is the
    /// usual result of contention, and no failure of Redis. [`NotAcquired::is_taken`] has the
    /// details.
    #[must_use]
    pub const fn is_taken(&self) -> bool {
        matches!(self, Self::NotAcquired(failure) if failure.is_taken())
    }

    /// Whether the same call, or a new acquire after a loss, may work later: the resource is taken,
    /// or the nodes are out of reach, restart, are full, or do not accept the login, which a
    /// provider of credentials may cure.
    ///
    /// False for a closed manager, for missing permissions, for a command that the server does not
    /// have or does not allow in scripts, for a key that never expires or has another type, for a
    /// ticket that is not valid, and for [`Error::Config`]. An unknown error of a server counts as
    /// transient, and so does a wrong address or certificate.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::NotAcquired(NotAcquired { reason, quorum }) => {
                let is_final = matches!(
                    reason,
                    NotAcquiredReason::Cancelled | NotAcquiredReason::NeverExpires
                );
                !is_final && quorum.is_transient()
            }
            Self::NotExtended(quorum) | Self::NotReleased(quorum) => quorum.is_transient(),
            Self::HolderUnknown(unknown) => {
                !unknown.failures.iter().all(|(_, cause)| cause.is_lasting())
            }
            Self::LockLost(lost) => {
                !matches!(lost.reason, LossReason::Closed | LossReason::InvalidTicket)
            }
            Self::ExtensionPending => true,
            // The others come from the settings, a wrong use of the handle, or the state of this
            // process. A node that recovers or a holder that releases changes none of them.
            _ => false,
        }
    }
}

/// Writes the message of [`Error::NotExtended`].
fn write_not_extended(quorum: &QuorumError, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    if quorum.operation != Operation::Release {
        return write!(f, "not extended, but not lost either: {quorum}");
    }

    f.write_str("not handed over, so the lease is released: ")?;
    quorum.write_as(Wording::of(Operation::Extend), f)
}

/// The lease was not acquired.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Error)]
#[expect(
    clippy::exhaustive_structs,
    reason = "released without `non_exhaustive`"
)]
pub struct NotAcquired {
    /// Why.
    pub reason: NotAcquiredReason,
    /// The replies of the nodes to the last attempt. If the end of a wait cut that one short, these
    /// may be earlier replies. From `take_over` the operation is [`Operation::Extend`]: a node
    /// refuses if it does not have the ticket.
    pub quorum: QuorumError,
}

impl NotAcquired {
    /// Whether another client has the resource, by the last replies of the nodes. This is the usual
    /// result of contention.
    ///
    /// On independent nodes, contenders that ask at the same moment may each get a minority of the
    /// nodes. After `try_acquire` this is then true for all of them, although none has the
    /// resource. `acquire` settles such a vote.
    #[must_use]
    pub const fn is_taken(&self) -> bool {
        matches!(
            self.reason,
            NotAcquiredReason::Taken
                | NotAcquiredReason::WaitedInVain {
                    seen: Obstacle::Taken
                }
                | NotAcquiredReason::NeverExpires
        )
    }

    /// Whether too few nodes gave a usable reply, and no node said that another client has the
    /// resource.
    ///
    /// **This does not prove an outage.** It is also true if the nodes refuse the login, or reply
    /// with an error such as `NOPERM` or `OOM`. To tell these cases apart, read the
    /// [`CauseKind`](crate::CauseKind) of each fault in [`quorum`](Self::quorum), as in
    /// `docs/errors.md#an-outage-or-a-wrong-password`.
    #[must_use]
    pub const fn is_unreachable(&self) -> bool {
        matches!(
            self.reason,
            NotAcquiredReason::Unreachable
                | NotAcquiredReason::WaitedInVain {
                    seen: Obstacle::Unreachable
                }
        )
    }

    /// Returns the message without its first words, `not acquired`. For the log of
    /// `redlock-driver`, and not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn explanation(&self) -> impl fmt::Display {
        fmt::from_fn(|f| self.write_after("", "", f))
    }

    /// Writes the reason, the replies of the nodes, or both if one does not repeat the other. The
    /// message begins with `long_lead` if it has two parts, and with `lead` if it has one.
    fn write_after(&self, lead: &str, long_lead: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { reason, quorum } = self;
        // The replies do not show the other reasons, such as a quorum that came too late.
        let replies_show_reason = matches!(
            reason,
            NotAcquiredReason::Taken | NotAcquiredReason::Unreachable | NotAcquiredReason::Mixed
        );

        // The takeover of a ticket is the only acquire that is reported as an extension.
        if quorum.operation == Operation::Extend {
            f.write_str("not taken over: ")?;
            if replies_show_reason {
                return quorum.write_as(Wording::TAKE_OVER, f);
            }
            return write!(f, "{reason}");
        }

        if quorum.nodes.len() > 1 {
            return write!(f, "{long_lead}{reason}: {quorum}");
        }

        // With one node, its reply is the reason, unless it said yes.
        match reason {
            NotAcquiredReason::WaitedInVain {
                seen: Obstacle::Taken | Obstacle::Unreachable,
            } => write!(f, "{long_lead}waited in vain: {quorum}"),
            _ if replies_show_reason => write!(f, "{lead}{quorum}"),
            _ => write!(f, "{lead}{reason}"),
        }
    }
}

impl From<QuorumError> for NotAcquired {
    /// Converts the report of an acquire. The reason follows from the replies.
    fn from(quorum: QuorumError) -> Self {
        let reason: NotAcquiredReason = quorum.obstacle().into();
        Self { reason, quorum }
    }
}

impl fmt::Display for NotAcquired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_after("not acquired: ", "not acquired, ", f)
    }
}

/// Why a lease was not acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum NotAcquiredReason {
    /// Another client has the key at so many nodes that no quorum is left.
    #[error("locked by another client")]
    Taken,
    /// Too few nodes gave a usable reply, and none of them said that the key is taken. A refused
    /// login or an error of the server is no usable reply.
    #[error("too few usable answers from Redis")]
    Unreachable,
    /// Refusals and faults together prevented a quorum: some nodes are down and another client has
    /// the key at others, or several contenders have a minority each.
    #[error("locked at some nodes, and too few of the others answered")]
    Mixed,
    /// A quorum said yes, but the validity had already ended.
    #[error("granted so late that nothing of its time was left")]
    ExpiredWhileAcquiring,
    /// `acquire_within` timed out.
    #[error("waited in vain, {seen}")]
    WaitedInVain {
        /// The obstacle of the last attempt that had the time to find one.
        seen: Obstacle,
    },
    /// The caller cancelled the request, or the manager was closed.
    #[error("cancelled")]
    Cancelled,
    /// A majority said yes, but gave different fencing numbers, also when it was asked again. The
    /// resource is free, as far as the nodes know. The usual cause is a counter that other
    /// resources use too: `shared_fencing` is for that.
    #[error(
        "granted, but the nodes gave different fencing numbers (if resources share the counter, use shared_fencing)"
    )]
    FencingDisagreement,
    /// Other clients have the key at some nodes, and none has a majority, also after further
    /// attempts. They ask at the same moments, or have crashed during an attempt.
    #[error("the vote is split: no client has a majority of the nodes")]
    SplitVote,
    /// A wait has ended behind a key that has no expiry, and so is no lease. As a rule the
    /// application uses that name for data. [`is_taken`](NotAcquired::is_taken) is true, because
    /// some libraries lock without an expiry.
    ///
    /// A caller learns this while it watches the key at Redis, after half a second or more.
    /// Otherwise the reason is [`WaitedInVain`](Self::WaitedInVain).
    #[error(
        "locked by a key that never expires (remedy: lock another name, or delete the key if nothing uses it)"
    )]
    NeverExpires,
}

impl From<Obstacle> for NotAcquiredReason {
    fn from(obstacle: Obstacle) -> Self {
        match obstacle {
            Obstacle::Taken => Self::Taken,
            Obstacle::Unreachable => Self::Unreachable,
            Obstacle::Mixed => Self::Mixed,
            Obstacle::Expired => Self::ExpiredWhileAcquiring,
        }
    }
}

/// A lease was requested twice: `Locks` was given the same resource twice, or the state machine of
/// the core has a lease or an unfinished request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[error("the lease is already held, or being acquired or released")]
#[expect(
    clippy::exhaustive_structs,
    reason = "released without `non_exhaustive`"
)]
pub struct AlreadyHeld;

/// The handle holds no lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[error("the lease is not held")]
#[expect(
    clippy::exhaustive_structs,
    reason = "released without `non_exhaustive`"
)]
pub struct NotHeld;

/// The lease ended before it was released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[error("the lease was lost: {reason}")]
#[expect(
    clippy::exhaustive_structs,
    reason = "released without `non_exhaustive`"
)]
pub struct LockLost {
    /// Why.
    pub reason: LossReason,
}

impl From<QuorumError> for LockLost {
    /// Converts the report of a renewal or release that the nodes refused.
    fn from(_: QuorumError) -> Self {
        Self {
            reason: LossReason::Refused,
        }
    }
}

/// Why a lease was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum LossReason {
    /// Its validity ran out on the local clock. This needs no reply from a node.
    #[error("its validity ran out")]
    Expired,
    /// So many nodes said that our token is not there that no quorum can hold it any more.
    #[error("its key is gone, or another client's")]
    Refused,
    /// It was held for the configured `max_hold`.
    #[error("it was held for as long as max_hold allows")]
    MaxHold,
    /// `renew_attempts` renewals in a row failed while the lease was still valid.
    #[error("as many renewals failed as renew_attempts allows")]
    RenewalFailed,
    /// The handle was dropped, the manager was closed, or the runtime has stopped.
    #[error("it was dropped, or its manager closed")]
    Closed,
    /// The nodes do not have the ticket that `take_over` was given.
    #[error("its ticket was used, has expired, or is for another resource")]
    InvalidTicket,
}

impl From<LossReason> for Error {
    /// Makes an [`Error::LockLost`], so that an arm of a `select!` can return a loss:
    /// `reason = lease.lost() => Err(reason.into())`.
    fn from(reason: LossReason) -> Self {
        Self::LockLost(LockLost { reason })
    }
}

/// The nodes cannot give the kind of fencing token that the lock asks for.
///
/// On etcd, the cause is `fencing_by_clock(true)`, so leave that out. A transport of your own gets
/// this error for that setting and for fencing in Redlock mode, unless it implements
/// `send_with_extras` and returns true from `supports_extras`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[expect(
    clippy::exhaustive_structs,
    reason = "released without `non_exhaustive`"
)]
pub struct FencingUnsupported {
    /// How many nodes the lease is configured with.
    pub nodes: usize,
}

impl fmt::Display for FencingUnsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.nodes {
            1 => f.write_str(
                "fencing_by_clock does not work on etcd, or on another node that cannot propose numbers",
            ),
            nodes => write!(
                f,
                "this transport cannot propose the numbers that fencing tokens need on {nodes} nodes"
            ),
        }
    }
}

/// Why an extension failed after it was sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum ExtendError {
    /// See [`Error::LockLost`].
    LockLost(LockLost),
    /// See [`Error::NotExtended`].
    NotExtended(QuorumError),
    /// The lease was released before the extension ended.
    NotHeld(NotHeld),
}

impl From<ExtendError> for Error {
    fn from(error: ExtendError) -> Self {
        match error {
            ExtendError::LockLost(lost) => Self::LockLost(lost),
            ExtendError::NotExtended(quorum) => Self::NotExtended(quorum),
            ExtendError::NotHeld(not_held) => Self::NotHeld(not_held),
        }
    }
}

/// How a release ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum ReleaseOutcome {
    /// A quorum of nodes is free of our token, and no reply shows that the lease had ended before.
    /// With `hold_at_least`, a quorum keeps the resource locked for the rest of the span.
    Released,
    /// The lease had ended before it was released. Another client may have held it in between.
    AlreadyExpired,
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn taken_and_unreachable_follow_from_the_reason() {
        use NotAcquiredReason::{
            Cancelled, ExpiredWhileAcquiring, Mixed, Taken, Unreachable, WaitedInVain,
        };
        let vain = |seen| WaitedInVain { seen };
        for (reason, taken, unreachable) in [
            (Taken, true, false),
            (vain(Obstacle::Taken), true, false),
            (Unreachable, false, true),
            (vain(Obstacle::Unreachable), false, true),
            (Mixed, false, false),
            (vain(Obstacle::Mixed), false, false),
            (ExpiredWhileAcquiring, false, false),
            (Cancelled, false, false),
        ] {
            let quorum = QuorumError {
                operation: Operation::Acquire,
                succeeded: 0,
                required: 1,
                nodes: Vec::new(),
            };
            let failure = NotAcquired { reason, quorum };
            assert_eq!(
                (failure.is_taken(), failure.is_unreachable()),
                (taken, unreachable),
                "{reason}"
            );
        }
    }
}
