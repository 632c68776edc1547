//! Logs the deletes of keys that a failed attempt or a lease may have left behind.
//!
//! The log has one entry for each node and attempt. An entry stays until no reply can make another
//! delete necessary.
//!
//! A delete can overtake the acquire whose key it is to remove, and is then sent a second time. A
//! *repair* is an acquire that stores the key of a held lease again at a node that lacks it.

use alloc::collections::VecDeque;

use crate::command::{Fault, Vote};
use crate::id::{CommandId, NodeId};
use crate::lease::nodes::{NO_COMMAND, PendingWrite};
use crate::time::Instant;

/// How many attempts the log keeps for each node. One more, and the oldest entry of that node is
/// dropped.
const MAX_PER_NODE: usize = 8;

/// The attempts whose keys are being deleted, oldest first. So the entries to be forgotten next
/// come first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::lease) struct CleanupLog {
    entries: VecDeque<CleanupEntry>,
}

/// The cleanup of one attempt at one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::lease) struct CleanupEntry {
    pub(in crate::lease) forget_at: Instant,
    /// The acquire that has no reply yet, or [`NO_COMMAND`].
    pub(in crate::lease) acquire_id: CommandId,
    /// The delete that has no reply yet, or [`NO_COMMAND`].
    pub(in crate::lease) delete_id: CommandId,
    pub(in crate::lease) attempt: u32,
    pub(in crate::lease) node: NodeId,
    pub(in crate::lease) acquire: AcquireState,
    /// The acquire is a repair, so the node may store our key twice.
    pub(in crate::lease) repair: bool,
    pub(in crate::lease) delete: DeleteState,
}

/// The state of the acquire whose key is being deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::lease) enum AcquireState {
    /// It has no reply yet.
    Pending,
    /// It was executed, or may have been, and perhaps after the delete.
    MayBeLate,
    /// Its outcome was known when the delete was sent, or it will never be executed.
    Settled,
}

/// The state of the delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::lease) enum DeleteState {
    /// It has no reply yet.
    Pending,
    /// It found no key, has no usable reply, or was executed before a repair.
    MayHaveMissed,
    /// The second and last delete was sent and has no reply yet.
    Resent,
}

/// A reply that the log was waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::lease) struct CleanupReply {
    pub(in crate::lease) node: NodeId,
    pub(in crate::lease) attempt: u32,
    pub(in crate::lease) command: AnsweredCommand,
    /// The second delete, if the reply made one necessary.
    pub(in crate::lease) second_delete: Option<CommandId>,
}

/// The command that was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::lease) enum AnsweredCommand {
    Acquire,
    Repair,
    Delete,
}

impl From<PendingWrite> for AcquireState {
    fn from(pending: PendingWrite) -> Self {
        match pending {
            PendingWrite::Acquire | PendingWrite::Repair => Self::Pending,
            PendingWrite::Nothing | PendingWrite::Unknown => Self::Settled,
        }
    }
}

impl CleanupLog {
    /// Creates an empty log with room for a release. It grows only when attempts fail.
    pub(in crate::lease) fn for_nodes(nodes: usize) -> Self {
        Self {
            entries: VecDeque::with_capacity(nodes),
        }
    }

    pub(in crate::lease) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds an entry, which must not be forgotten sooner than those before it. Returns whether the
    /// node had too many, so that its oldest entry was dropped.
    pub(in crate::lease) fn add(&mut self, entry: CleanupEntry) -> bool {
        debug_assert!(
            self.entries
                .back()
                .is_none_or(|last| last.forget_at <= entry.forget_at)
        );

        let same_node = |other: &CleanupEntry| other.node == entry.node;

        // A short log cannot have too many entries of one node, so they need not be counted.
        let full = self.entries.len() >= MAX_PER_NODE
            && self.entries.iter().filter(|other| same_node(other)).count() >= MAX_PER_NODE;
        if full && let Some(oldest) = self.entries.iter().position(same_node) {
            self.entries.remove(oldest);
        }

        self.entries.push_back(entry);
        full
    }

    /// Returns the position of the entry that waits for a reply to `id`.
    pub(in crate::lease) fn find(&self, id: CommandId) -> Option<usize> {
        self.entries
            .iter()
            .position(|entry| entry.awaits_delete(id) || entry.awaits_acquire(id))
    }

    /// Returns which command of the entry at `position` has this id.
    pub(in crate::lease) fn command(&self, position: usize, id: CommandId) -> AnsweredCommand {
        match self.entries.get(position) {
            Some(entry) if entry.awaits_acquire(id) && entry.repair => AnsweredCommand::Repair,
            Some(entry) if entry.awaits_acquire(id) => AnsweredCommand::Acquire,
            Some(_) | None => AnsweredCommand::Delete,
        }
    }

    /// Takes in the reply to `id`, and removes the entry if it needs no further reply. If a second
    /// delete is necessary, `resend` sends it and returns its id.
    ///
    /// Returns which command of which attempt was answered, so that the caller can count the vote.
    /// Returns `None` if there is no entry at `position`.
    pub(in crate::lease) fn on_reply(
        &mut self,
        position: usize,
        id: CommandId,
        vote: &Vote,
        resend: impl FnOnce(NodeId, u32) -> CommandId,
    ) -> Option<CleanupReply> {
        let command = self.command(position, id);
        let entry = self.entries.get_mut(position)?;
        let was_resent = entry.delete == DeleteState::Resent;

        let mut is_gone_for_good = false;
        match command {
            AnsweredCommand::Acquire | AnsweredCommand::Repair => {
                entry.acquire_id = NO_COMMAND;
                entry.acquire = match vote {
                    Vote::Yes(_) | Vote::Fault(Fault::Unknown(_)) => AcquireState::MayBeLate,
                    Vote::No | Vote::Fault(Fault::NotExecuted(_)) => AcquireState::Settled,
                };
            }
            AnsweredCommand::Delete => {
                // An acquire stores the key only once. A repair may store it again.
                let may_return = entry.repair && entry.acquire != AcquireState::Settled;
                is_gone_for_good = matches!(vote, Vote::Yes(_)) && !may_return;
                entry.delete_id = NO_COMMAND;
                // If the key is gone for good, this state does not last: the entry is removed
                // below.
                entry.delete = DeleteState::MayHaveMissed;
            }
        }

        let mut reply = CleanupReply {
            node: entry.node,
            attempt: entry.attempt,
            command,
            second_delete: None,
        };
        let has_both_replies =
            entry.delete == DeleteState::MayHaveMissed && entry.acquire != AcquireState::Pending;
        let may_be_left = entry.acquire == AcquireState::MayBeLate && !is_gone_for_good;

        if has_both_replies && may_be_left && !was_resent {
            // The acquire may have been executed after the first delete. There is no third delete:
            // a key that the second one misses expires with its ttl.
            let id = resend(entry.node, entry.attempt);
            entry.delete_id = id;
            entry.delete = DeleteState::Resent;
            reply.second_delete = Some(id);
        } else if has_both_replies || is_gone_for_good {
            self.entries.remove(position);
        }
        Some(reply)
    }

    /// Returns when the next entry is to be forgotten.
    pub(in crate::lease) fn next_forget(&self) -> Option<Instant> {
        self.entries.front().map(|entry| entry.forget_at)
    }

    /// Drops the entries that are to be forgotten by `now`, and returns how many there were.
    pub(in crate::lease) fn forget(&mut self, now: Instant) -> usize {
        let before = self.entries.len();
        while self.next_forget().is_some_and(|forget_at| forget_at <= now) {
            self.entries.pop_front();
        }
        before - self.entries.len()
    }
}

impl CleanupEntry {
    fn awaits_acquire(&self, id: CommandId) -> bool {
        self.acquire_id == id && self.acquire == AcquireState::Pending
    }

    fn awaits_delete(&self, id: CommandId) -> bool {
        self.delete_id == id && self.delete != DeleteState::MayHaveMissed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cause::{Cause, CauseKind};

    const ACQUIRE: CommandId = CommandId::new(1);
    const DELETE: CommandId = CommandId::new(2);
    const SECOND_DELETE: CommandId = CommandId::new(3);

    fn entry(pending: PendingWrite, forget_at: Instant) -> CleanupEntry {
        CleanupEntry {
            forget_at,
            acquire_id: ACQUIRE,
            delete_id: DELETE,
            attempt: 1,
            node: NodeId::new(0),
            acquire: pending.into(),
            repair: pending == PendingWrite::Repair,
            delete: DeleteState::Pending,
        }
    }

    fn log(pending: PendingWrite) -> CleanupLog {
        let mut log = CleanupLog::default();
        log.add(entry(pending, Instant::EPOCH));
        log
    }

    /// Returns whether the reply made a second delete necessary.
    fn reply(log: &mut CleanupLog, id: CommandId, vote: &Vote) -> bool {
        let position = log.find(id).unwrap();
        log.on_reply(position, id, vote, |_, _| SECOND_DELETE)
            .unwrap()
            .second_delete
            .is_some()
    }

    fn unknown() -> Vote {
        Vote::Fault(Fault::Unknown(Cause::new(CauseKind::Disconnected)))
    }

    #[test]
    fn entry_is_at_most_40_bytes() {
        assert!(size_of::<CleanupEntry>() <= 40);
    }

    #[test]
    fn late_yes_after_a_missed_delete_sends_one_more_delete() {
        for (late, missed) in [
            (Vote::Yes(None), Vote::No),
            (unknown(), Vote::No),
            (Vote::Yes(None), unknown()),
        ] {
            let mut log = log(PendingWrite::Acquire);
            assert!(!reply(&mut log, DELETE, &missed));
            assert!(!log.is_empty());
            assert!(reply(&mut log, ACQUIRE, &late));
            assert!(
                !reply(&mut log, SECOND_DELETE, &Vote::No),
                "one more, not two"
            );
            assert!(log.is_empty());
        }
    }

    #[test]
    fn order_of_the_replies_does_not_matter() {
        let mut log = log(PendingWrite::Acquire);
        assert!(!reply(&mut log, ACQUIRE, &Vote::Yes(None)));
        assert!(reply(&mut log, DELETE, &Vote::No));
        assert!(!reply(&mut log, SECOND_DELETE, &Vote::Yes(None)));
        assert!(log.is_empty());
    }

    #[test]
    fn delete_that_found_the_key_ends_the_entry() {
        let mut log = log(PendingWrite::Acquire);
        assert!(!reply(&mut log, DELETE, &Vote::Yes(None)));
        assert!(log.is_empty());
    }

    #[test]
    fn repair_makes_a_second_delete_necessary() {
        for (first, second) in [(DELETE, ACQUIRE), (ACQUIRE, DELETE)] {
            let mut log = log(PendingWrite::Repair);
            assert!(!reply(&mut log, first, &Vote::Yes(None)));
            assert!(reply(&mut log, second, &Vote::Yes(None)));
            assert!(!reply(&mut log, SECOND_DELETE, &Vote::Yes(None)));
            assert!(log.is_empty());
        }
    }

    #[test]
    fn refused_acquire_needs_no_second_delete() {
        let mut log = log(PendingWrite::Acquire);
        assert!(!reply(&mut log, DELETE, &Vote::No));
        assert!(!reply(&mut log, ACQUIRE, &Vote::No));
        assert!(log.is_empty());
    }

    #[test]
    fn acquire_settled_before_the_delete_needs_no_second_delete() {
        for pending in [PendingWrite::Nothing, PendingWrite::Unknown] {
            let mut log = log(pending);
            assert!(!reply(&mut log, DELETE, &Vote::No));
            assert!(log.is_empty());
        }
    }

    #[test]
    fn log_is_bounded_and_forgets_in_time() {
        let mut log = CleanupLog::default();
        let at = |seconds| Instant::from_epoch(core::time::Duration::from_secs(seconds));
        for number in 0..=MAX_PER_NODE as u64 {
            let dropped = log.add(entry(PendingWrite::Nothing, at(number)));
            assert_eq!(dropped, number == MAX_PER_NODE as u64);
        }
        assert_eq!(log.next_forget(), Some(at(1)));
        assert_eq!(log.forget(at(2)), 2);
        assert_eq!(log.next_forget(), Some(at(3)));
    }
}
