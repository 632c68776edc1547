//! Follows our key at one node during a release.

use super::key_state::PendingWrite;
use super::vote_state::VoteState;
use crate::command::{Fault, Vote};

/// The state of our key at one node during a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ReleaseView {
    before: KeyBefore,
    pending: PendingWrite,
    /// A write that will get no reply may store our key again after any delete.
    may_be_stored_again: bool,
}

/// Whether a node had our key when the delete was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum KeyBefore {
    /// It never had our key.
    Absent,
    /// It had reported our key missing, so it does not count as a holder. It may have got the key
    /// since.
    Missing,
    /// Not known.
    Unknown,
    /// It had granted our key and not reported it missing.
    Granted,
    /// The first delete has found our key, so it means nothing if the second finds none.
    Deleted,
}

impl ReleaseView {
    /// The view of a node that never had our key and will not get it.
    pub(crate) const NONE: Self = Self::new(KeyBefore::Absent, PendingWrite::Nothing);

    pub(crate) const fn new(before: KeyBefore, pending: PendingWrite) -> Self {
        Self {
            before,
            pending,
            may_be_stored_again: false,
        }
    }

    /// Sets whether a write that will get no reply may store our key again after any delete.
    pub(crate) const fn with_may_be_stored_again(mut self, may_be_stored_again: bool) -> Self {
        self.may_be_stored_again = may_be_stored_again;
        self
    }

    /// Returns whether the node had our key when the delete was sent, by the replies so far.
    pub(crate) const fn before(self) -> KeyBefore {
        self.before
    }

    /// Whether our token is gone from the node for good. `deleted` is the reply to the delete.
    pub(crate) fn is_free(self, deleted: &VoteState) -> bool {
        if self.may_be_stored_again {
            return false;
        }

        match deleted {
            // The delete found the token, and an acquire stores it only once. A repair may store it
            // again.
            VoteState::Yes(_) | VoteState::Fenced(_) => self.pending != PendingWrite::Repair,
            VoteState::No => self.pending == PendingWrite::Nothing,
            VoteState::Pending(_) | VoteState::Fault(_) => self == Self::NONE,
        }
    }

    /// Whether a reply is still expected that may show that the node is free.
    pub(crate) const fn awaits_reply(self, deleted: &VoteState) -> bool {
        matches!(self.pending, PendingWrite::Acquire | PendingWrite::Repair)
            || matches!(deleted, VoteState::Pending(_))
    }

    /// Takes in a late reply to the acquire.
    pub(crate) fn on_acquire_reply(&mut self, vote: &Vote) {
        match vote {
            Vote::Yes(_) => {
                self.pending = PendingWrite::Nothing;
                // Counts as granted before the delete. If the delete does not find the key, the
                // node lost it.
                if self.before == KeyBefore::Unknown {
                    self.before = KeyBefore::Granted;
                }
            }
            Vote::No | Vote::Fault(Fault::NotExecuted(_)) => *self = Self::NONE,
            Vote::Fault(Fault::Unknown(_)) => self.pending = PendingWrite::Unknown,
        }
    }

    /// Takes in a late reply to a repair.
    pub(crate) fn on_repair_reply(&mut self, vote: &Vote) {
        match vote {
            Vote::Yes(_) if self.before == KeyBefore::Absent => {
                *self = Self::new(KeyBefore::Missing, PendingWrite::Nothing);
            }
            Vote::Yes(_) | Vote::No | Vote::Fault(Fault::NotExecuted(_)) => {
                self.pending = PendingWrite::Nothing;
            }
            Vote::Fault(Fault::Unknown(_)) => {}
        }
    }

    /// Notes that the first delete has found our key, and that a repair makes a second necessary.
    pub(crate) fn on_key_deleted(&mut self) {
        if matches!(self.before, KeyBefore::Unknown | KeyBefore::Granted) {
            self.before = KeyBefore::Deleted;
        }
    }

    /// Takes in "not there" as the reply to the delete.
    pub(crate) fn on_delete_missed(&mut self) {
        if self.before == KeyBefore::Unknown {
            self.before = KeyBefore::Missing;
        }
    }
}
