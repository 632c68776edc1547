//! One node's reply in the current round.

use alloc::boxed::Box;

use crate::cause::{Cause, CauseKind};
use crate::command::{Fault, Vote};
use crate::config::Ttl;
use crate::id::CommandId;
use crate::token::FencingToken;

/// The reply of one node in the current round, or the command that has none yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum VoteState {
    /// This command has no reply yet.
    Pending(CommandId),
    /// Done. The key lives at least this long, counted from the start of the round.
    Yes(Ttl),
    /// Acquired, with this number from the node's fencing counter.
    Fenced(FencingToken),
    /// Refused.
    No,
    /// No usable reply. Faults are rare, and the box keeps the other variants small.
    Fault(Box<Fault>),
}

impl VoteState {
    /// Converts the vote that a reply contains. `ttl` is the time that a yes guarantees.
    pub(crate) fn new(vote: Vote, ttl: Ttl) -> Self {
        match vote {
            Vote::Yes(None) => Self::Yes(ttl),
            Vote::Yes(Some(number)) => Self::Fenced(number),
            Vote::No => Self::No,
            Vote::Fault(fault) => Self::Fault(Box::new(fault)),
        }
    }

    /// Returns the vote of a node whose yes cannot count.
    #[cold]
    pub(crate) fn not_counted(why: &str) -> Self {
        Self::Fault(Box::new(Fault::Unknown(Cause::described(
            CauseKind::NotCounted,
            why,
        ))))
    }

    /// Returns the fencing number for which the node counts.
    pub(crate) const fn number(&self) -> Option<FencingToken> {
        if let Self::Fenced(number) = self {
            Some(*number)
        } else {
            None
        }
    }

    /// Returns why the node has no usable reply, if it has failed.
    pub(crate) fn cause(&self) -> Option<&Cause> {
        match self {
            Self::Fault(fault) => Some(fault.cause()),
            _ => None,
        }
    }

    /// Whether the node said yes, with or without a fencing number.
    pub(crate) const fn is_yes(&self) -> bool {
        matches!(self, Self::Yes(_) | Self::Fenced(_))
    }
}
