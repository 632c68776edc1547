//! Keeps the state of one node during an attempt and the lease that follows.
//!
//! A *round* is one command to all nodes. A *repair* is a `SET NX` that stores the key of a held
//! lease again at a node that lacks it.

use super::extensions::{Extension, Extensions};
use super::flags::{Flag, Flags};
use super::key_state::{AfterRestart, KeyState, LastRepair, NO_COMMAND, PendingWrite};
use super::release_view::{KeyBefore, ReleaseView};
use super::vote_state::VoteState;
use crate::cause::{CauseKind, Problem};
use crate::command::{Fault, Vote};
use crate::config::Ttl;
use crate::id::{CommandId, NodeId};

/// One node's reply in the current round, and what is known of our key there.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct NodeState {
    /// The reply in the current round, whatever the round is for.
    pub(crate) vote: VoteState,
    /// The acquire or repair that has no reply yet, or [`NO_COMMAND`]. A repair is sent only after
    /// the acquire was answered, so there is at most one.
    pending_id: CommandId,
    /// The shortest ttl among the extensions that will get no reply. The node may execute them at
    /// any time.
    shortest_uncertain_ttl: Option<Ttl>,
    key: KeyState,
    last_repair: LastRepair,
    after_restart: AfterRestart,
    flags: Flags,
    /// The key may have gone at this node since the attempt failed.
    pub(crate) hinted: bool,
    /// During a release: what the node held of ours when the delete was sent. [`ReleaseView::NONE`]
    /// otherwise.
    pub(crate) release_view: ReleaseView,
}

impl NodeState {
    pub(crate) const fn new() -> Self {
        Self {
            vote: VoteState::No,
            pending_id: NO_COMMAND,
            shortest_uncertain_ttl: None,
            key: KeyState::Absent,
            last_repair: LastRepair::NotStored,
            after_restart: AfterRestart::Checked,
            flags: Flags::NONE,
            hinted: false,
            release_view: ReleaseView::NONE,
        }
    }

    /// Resets what is known of our key, for a new attempt with a new token. Keeps the vote and the
    /// release view.
    pub(crate) fn clear(&mut self) {
        self.pending_id = NO_COMMAND;
        self.shortest_uncertain_ttl = None;
        self.key = KeyState::Absent;
        self.last_repair = LastRepair::NotStored;
        self.after_restart = AfterRestart::Checked;
        self.flags = Flags::NONE;
        self.hinted = false;
    }

    /// Sets the vote if `id` is the command that the current round waits for.
    pub(crate) fn set_vote(&mut self, id: CommandId, vote: VoteState) {
        if matches!(self.vote, VoteState::Pending(pending) if pending == id) {
            self.vote = vote;
        }
    }

    pub(crate) const fn key(&self) -> KeyState {
        self.key
    }

    /// Whether the node counts as a possible holder of our key.
    pub(crate) fn may_hold(&self) -> bool {
        self.may_have_key() && !self.is_suspended()
    }

    /// Whether the node granted our key or this is unknown, and it has not reported it missing. Or
    /// the repair of an earlier round may have stored it.
    fn may_have_key(&self) -> bool {
        let may_have_kept = self.key != KeyState::Absent && !self.has_reported_missing();
        may_have_kept || self.last_repair == LastRepair::OfEarlierRound
    }

    /// Whether the command of the current round was executed by a primary that is replaced.
    pub(crate) fn has_replaced_primary(&self) -> bool {
        matches!(&self.vote, VoteState::Fault(fault) if is_from_old_primary(fault))
    }

    /// Whether a yes of the node does not count.
    pub(crate) const fn is_suspended(&self) -> bool {
        self.flags.contains(Flag::Suspended)
    }

    /// Keeps the node from counting until the other nodes have granted a round.
    pub(crate) const fn suspend(&mut self) {
        self.flags.insert(Flag::Suspended);
    }

    /// Lets the node count again, because a quorum has granted a round without it.
    pub(crate) const fn on_round_won(&mut self) {
        self.flags.remove(Flag::Suspended);
    }

    /// Lets the last repair count, because another round begins.
    pub(crate) fn on_next_round(&mut self) {
        if self.last_repair == LastRepair::OfThisRound {
            self.last_repair = LastRepair::OfEarlierRound;
        }
    }

    /// Returns which command may still put our key there.
    pub(crate) const fn pending_write(&self) -> PendingWrite {
        match (self.key, self.is_repairing()) {
            (_, true) => PendingWrite::Repair,
            (KeyState::Requested, false) => PendingWrite::Acquire,
            (KeyState::Unknown, false) => PendingWrite::Unknown,
            (KeyState::Absent | KeyState::Granted, false) => PendingWrite::Nothing,
        }
    }

    /// Returns the id of the acquire or repair that has no reply yet, or [`NO_COMMAND`].
    pub(crate) const fn pending_id(&self) -> CommandId {
        self.pending_id
    }

    /// Whether `id` is the acquire or repair that has no reply yet.
    pub(crate) fn awaits_acquire(&self, id: CommandId) -> bool {
        self.pending_id == id && (self.key == KeyState::Requested || self.is_repairing())
    }

    /// Whether a write that will get no reply may store our key again after any delete.
    const fn may_be_stored_again(&self) -> bool {
        self.flags.contains(Flag::MayBeStoredAgain)
    }

    /// Whether a repair is of use: our key is not there, and no command is expected to store it.
    pub(crate) fn needs_repair(&self) -> bool {
        let expects_write = match self.pending_write() {
            PendingWrite::Nothing => false,
            PendingWrite::Acquire | PendingWrite::Repair => true,
            PendingWrite::Unknown => !self.may_be_stored_again(),
        };
        !self.may_have_key() && !expects_write
    }

    /// Lets repairs go on after a write that will get no reply, once the node has reported our key
    /// missing. The write is then probably lost, for example in a restart.
    pub(crate) fn resume_repairs(&mut self) {
        if self.has_reported_missing() && self.pending_write() == PendingWrite::Unknown {
            self.flags.insert(Flag::MayBeStoredAgain);
        }
    }

    /// Starts a new attempt, whose acquire was sent as `id`.
    pub(crate) fn on_acquire_sent(&mut self, id: CommandId) {
        self.clear();
        self.vote = VoteState::Pending(id);
        self.pending_id = id;
        self.key = KeyState::Requested;
    }

    /// Records that a repair was sent. The node counts as a holder again from the next round on.
    pub(crate) fn on_repair_sent(&mut self, id: CommandId) {
        self.last_repair = LastRepair::OfThisRound;
        self.flags.insert(Flag::ReportedMissing);
        self.flags.insert(Flag::Repairing);
        self.pending_id = id;
    }

    /// Takes in the reply to the acquire or the repair.
    pub(crate) fn on_acquire_reply(&mut self, vote: &Vote) {
        let repair = self.is_repairing();
        self.flags.remove(Flag::Repairing);
        self.pending_id = NO_COMMAND;

        if matches!(vote, Vote::No | Vote::Fault(Fault::NotExecuted(_))) {
            self.last_repair = LastRepair::NotStored;
        }
        self.key = match vote {
            // Sending a repair sets `ReportedMissing`, so the flag says nothing against its yes.
            Vote::Yes(_) if repair || !self.has_reported_missing() => KeyState::Granted,
            // The node has also reported the key missing, and the order of the two is unknown.
            Vote::Yes(_) => KeyState::Unknown,
            // The key that refused a repair may be our own.
            Vote::No | Vote::Fault(Fault::NotExecuted(_)) if repair => self.key,
            Vote::No | Vote::Fault(Fault::NotExecuted(_)) => KeyState::Absent,
            Vote::Fault(Fault::Unknown(_)) => KeyState::Unknown,
        };
    }

    /// Records that an extension to `ttl` was sent to this node, whose id is `node`.
    pub(crate) fn on_extension_sent(
        &mut self,
        extensions: &mut Extensions,
        node: NodeId,
        id: CommandId,
        ttl: Ttl,
    ) {
        if let Some(removed) = extensions.make_room(node) {
            self.add_uncertain(removed);
        }
        extensions.add(node, id, ttl, self.shortest_uncertain_ttl);
        self.vote = VoteState::Pending(id);
    }

    /// Takes in the reply to an extension.
    ///
    /// If the node reports the key missing after it said yes to a later extension, the key may be
    /// there all the same: the missing report may be from before the acquire was executed.
    pub(crate) fn on_extension_reply(&mut self, extension: &Extension, vote: &Vote) {
        match vote {
            // The key is there, so this also answers an acquire that has no reply yet.
            Vote::Yes(_) => {
                self.flags.remove(Flag::ReportedMissing);
                self.key = KeyState::Granted;
                if !extension.precedes_restart {
                    self.after_restart = AfterRestart::Checked;
                }

                // A repair stays pending: the key may be from the acquire, and the repair could
                // still store it again after a delete.
                if !self.is_repairing() {
                    self.pending_id = NO_COMMAND;
                }
            }
            // The key may have been stored after this extension was executed.
            Vote::No if extension.answered_out_of_order || extension.precedes_repair => {}
            Vote::No => self.set_missing(),
            // Only the confirmation of replicas is missing. The primary has executed the extension,
            // and replicas keep its order, so it cannot shorten the ttl of a later one.
            Vote::Fault(fault) if fault.cause().kind() == CauseKind::NotReplicated => {}
            Vote::Fault(fault) if extension.is_executed || is_from_old_primary(fault) => {}
            // The node may still execute it after a later extension, and so replace that one's ttl.
            Vote::Fault(Fault::Unknown(_)) => self.add_uncertain(extension.ttl),
            Vote::Fault(Fault::NotExecuted(_)) => {}
        }
    }

    /// Notes what the node holds of ours when the release begins.
    pub(crate) fn on_release(&mut self) {
        self.on_next_round();

        let pending = self.pending_write();
        let before = match self.key {
            KeyState::Absent if !self.may_hold() => KeyBefore::Absent,
            _ if !self.may_hold() => KeyBefore::Missing,
            KeyState::Granted if pending != PendingWrite::Repair => KeyBefore::Granted,
            // The acquire or a repair has no usable reply.
            _ => KeyBefore::Unknown,
        };
        self.release_view =
            ReleaseView::new(before, pending).with_may_be_stored_again(self.may_be_stored_again());
    }

    const fn is_repairing(&self) -> bool {
        self.flags.contains(Flag::Repairing)
    }

    const fn has_reported_missing(&self) -> bool {
        self.flags.contains(Flag::ReportedMissing)
    }

    fn set_missing(&mut self) {
        let lacks_proof = self.after_restart != AfterRestart::Checked;
        if lacks_proof {
            self.suspend();
        }

        self.flags.insert(Flag::ReportedMissing);
        self.last_repair = LastRepair::NotStored;
        self.after_restart = AfterRestart::Checked;
    }

    fn add_uncertain(&mut self, ttl: Ttl) {
        self.shortest_uncertain_ttl = Some(
            self.shortest_uncertain_ttl
                .map_or(ttl, |shortest| shortest.min(ttl)),
        );
    }
}

/// Restarts of the node.
impl NodeState {
    /// Notes that the node may have forgotten our key.
    pub(crate) const fn on_restart(&mut self) {
        self.after_restart = match self.after_restart {
            AfterRestart::Checked => AfterRestart::Unchecked,
            _ => AfterRestart::UncheckedWithoutProof,
        };
    }

    /// Notes that a read has not found our key.
    pub(crate) const fn on_key_not_found(&mut self) {
        self.after_restart = AfterRestart::UncheckedWithoutProof;
    }

    /// Whether no reply has shown since a restart that the node has our key, or lacks it.
    pub(crate) const fn is_unchecked(&self) -> bool {
        matches!(
            self.after_restart,
            AfterRestart::Unchecked | AfterRestart::UncheckedWithoutProof
        )
    }

    /// Whether a restore has no reply yet.
    #[inline]
    pub(crate) const fn is_restoring(&self) -> bool {
        matches!(self.after_restart, AfterRestart::Restoring)
    }

    /// Whether a no to this extension shows that the node has lost our key in a restart.
    pub(crate) fn may_restore(&self, extension: &Extension) -> bool {
        let is_outdated = extension.answered_out_of_order || extension.precedes_repair;
        let had_key = self.may_hold() && self.key == KeyState::Granted;
        let follows_one_restart = self.after_restart == AfterRestart::Unchecked;
        follows_one_restart && had_key && !self.is_repairing() && !is_outdated
    }

    pub(crate) const fn on_restore_sent(&mut self, id: CommandId) {
        self.after_restart = AfterRestart::Restoring;
        self.flags.insert(Flag::Repairing);
        self.pending_id = id;
    }

    /// Takes in the reply to a restore. Without a yes there is no proof, even if the key was set.
    pub(crate) fn on_restore_reply(&mut self, vote: &Vote) {
        self.flags.remove(Flag::Repairing);
        self.pending_id = NO_COMMAND;

        match vote {
            Vote::Yes(_) => self.after_restart = AfterRestart::Checked,
            // The key is set and has its proof. Only the confirmation of replicas is missing.
            Vote::Fault(fault) if fault.cause().kind() == CauseKind::NotReplicated => {
                self.after_restart = AfterRestart::Checked;
            }
            Vote::No | Vote::Fault(Fault::NotExecuted(_)) => self.set_missing(),
            Vote::Fault(Fault::Unknown(_)) => {
                self.set_missing();
                self.key = KeyState::Unknown;
            }
        }
    }

    /// Counts our key as missing. The restore stays pending as a repair, because it may still set
    /// the key.
    pub(crate) fn give_up_restore(&mut self) {
        self.set_missing();
    }
}

/// Whether a fault stands for the yes of a primary that is replaced.
fn is_from_old_primary(fault: &Fault) -> bool {
    fault.cause().problem() == Problem::LostReplica
}

#[cfg(test)]
mod tests {
    use super::super::extensions::MAX_PENDING;
    use super::*;
    use crate::cause::Cause;

    /// The state of one node and its extensions.
    struct Node {
        state: NodeState,
        extensions: Extensions,
    }

    impl Node {
        fn new() -> Self {
            Self {
                state: NodeState::new(),
                extensions: Extensions::for_nodes(1),
            }
        }

        fn with_acquire_sent() -> Self {
            let mut node = Self::new();
            node.state.on_acquire_sent(CommandId::new(1));
            node
        }

        fn extend(&mut self, id: u64, ttl: Ttl) {
            self.state.on_extension_sent(
                &mut self.extensions,
                NodeId::new(0),
                CommandId::new(id),
                ttl,
            );
        }

        fn reply(&mut self, id: u64, vote: &Vote) -> Option<Ttl> {
            let answered = self
                .extensions
                .on_reply(self.extensions.find(CommandId::new(id))?, vote)?;
            self.state.on_extension_reply(&answered, vote);
            Some(answered.guaranteed_ttl)
        }
    }

    fn ttl(millis: u64) -> Ttl {
        Ttl::from_millis(millis).unwrap()
    }

    fn unknown() -> Vote {
        Vote::Fault(Fault::Unknown(Cause::new(CauseKind::Timeout)))
    }

    #[test]
    fn node_state_is_at_most_40_bytes() {
        assert!(size_of::<NodeState>() <= 40);
    }

    #[test]
    fn concurrent_extensions_guarantee_the_shorter_ttl() {
        let mut node = Node::new();
        // The order of the replies does not matter: it does not show the order of execution.
        for (first, second) in [(1, 2), (4, 3)] {
            node.extend(first.min(second), ttl(100));
            node.extend(first.max(second), ttl(900));
            assert_eq!(node.reply(first, &Vote::Yes(None)), Some(ttl(100)));
            assert_eq!(node.reply(second, &Vote::Yes(None)), Some(ttl(100)));
        }
        node.extend(5, ttl(900));
        assert_eq!(node.reply(5, &Vote::Yes(None)), Some(ttl(900)));
    }

    #[test]
    fn extension_of_unknown_outcome_limits_all_later_ones() {
        let mut node = Node::new();
        node.extend(1, ttl(100));
        let _ = node.reply(1, &unknown());
        node.extend(2, ttl(900));
        assert_eq!(node.reply(2, &Vote::Yes(None)), Some(ttl(100)));
    }

    #[test]
    fn second_of_too_many_extensions_counts_as_unknown() {
        let mut node = Node::new();
        for number in 0..=MAX_PENDING as u64 {
            node.extend(number, ttl(10 + number));
        }
        assert_eq!(node.reply(1, &Vote::Yes(None)), None);
        for number in [0, 2, 3, 4] {
            assert_eq!(node.reply(number, &Vote::Yes(None)), Some(ttl(10)));
        }
        node.extend(5, ttl(900));
        assert_eq!(node.reply(5, &Vote::Yes(None)), Some(ttl(11)));
    }

    #[test]
    fn overtaken_extension_is_the_first_to_count_as_unknown() {
        let mut node = Node::new();
        node.extend(0, ttl(10));
        node.extend(1, ttl(10));
        let _ = node.reply(1, &Vote::Yes(None));
        for number in 0..MAX_PENDING as u64 {
            node.extend(2 + number, ttl(10));
        }
        assert_eq!(node.reply(0, &Vote::Yes(None)), None);
        assert_eq!(node.reply(2, &Vote::Yes(None)), Some(ttl(10)));
    }

    #[test]
    fn missing_report_is_ignored_after_a_yes_to_a_later_extension() {
        let earlier = 2;
        let later = 3;
        for out_of_order in [false, true] {
            let mut node = Node::with_acquire_sent();
            node.extend(earlier, ttl(9));
            node.extend(later, ttl(9));
            let (yes, no) = if out_of_order {
                (later, earlier)
            } else {
                (earlier, later)
            };
            let _ = node.reply(yes, &Vote::Yes(None));
            let _ = node.reply(no, &Vote::No);
            assert_eq!(node.state.may_hold(), out_of_order);
        }
    }

    #[test]
    fn missing_report_outweighs_a_late_yes_to_the_acquire() {
        let mut node = Node::with_acquire_sent();
        node.extend(2, ttl(9));
        let _ = node.reply(2, &Vote::No);
        assert!(!node.state.may_hold());
        node.state.on_acquire_reply(&Vote::Yes(None));
        assert!(!node.state.may_hold());
        assert_eq!(
            node.state.pending_write(),
            PendingWrite::Unknown,
            "the acquire may have been executed last"
        );
        node.extend(3, ttl(9));
        let _ = node.reply(3, &Vote::Yes(None));
        assert!(node.state.may_hold());
    }
}
