//! Deletes our keys: releases the lease, and cleans up after failed attempts.
//!
//! A lease that is released before the end of `hold_at_least` (its *span*) has an `early_end`. Its
//! deletes become *delayed releases*, which give the keys the rest of the span as their ttl. A
//! *repair* stores the key of a held lease again at a node that lacks it. The `release_view` of a
//! node says whether it had our key when the release began, and whether an acquire or a repair may
//! still store it.

pub(super) mod cleanup;
pub(super) mod early_end;
mod hand_over;
mod hold_at_least;

use self::cleanup::{AcquireState, AnsweredCommand, CleanupEntry, CleanupReply, DeleteState};
use self::early_end::{EarlyEnd, delay};
use crate::command::{Fault, Kind, Reply, Vote, interpret_kind};
use crate::error::ReleaseOutcome;
use crate::id::{CommandId, NodeId};
use crate::lease::nodes::{KeyBefore, NodeState, PendingWrite, ReleaseView, VoteState};
use crate::lease::outbox::Broadcast;
use crate::lease::phase::Phase;
use crate::lease::{Event, LeaseMachine};
use crate::time::Instant;

impl LeaseMachine {
    /// Sends a delete of the current token to every node, also to those that refused or were
    /// silent: a command whose reply was lost may have been executed. Returns the id of the
    /// delete at the first node.
    pub(super) fn start_cleanup(&mut self) -> CommandId {
        self.record_early_end();
        self.return_unconfirmed_ticket();

        // `broadcast` makes a delete. After an early end, `delay` turns it into a delayed release.
        let broadcast = delay(self.broadcast(), self.early_end.as_deref(), self.now);
        // By then a key that was set before the deadline has expired, on any clock within the
        // drift.
        let forget_at = broadcast.deadline.saturating_add(self.spec.longest_life());
        let first = self.outbox.push_commands(broadcast);

        // The log waits for the replies, and deletes again where an acquire may have come late.
        for (node, number) in self.nodes.iter_mut().zip(0_u8..) {
            // An unacknowledged acquire has been executed, so the delete comes behind it. The wait for its
            // reply would keep the machine for as long as the replica is late.
            if node.pending_write() == PendingWrite::Acquire
                && self.round.is_unacknowledged(node.pending_id())
            {
                node.on_acquire_reply(&Vote::Yes(None));
            }

            let entry = CleanupEntry {
                forget_at,
                acquire_id: node.pending_id(),
                delete_id: first.after(number),
                attempt: broadcast.attempt,
                node: NodeId::new(number),
                acquire: AcquireState::from(node.pending_write()),
                repair: node.pending_write() == PendingWrite::Repair,
                delete: DeleteState::Pending,
            };
            let dropped_oldest = self.cleanup.add(entry);
            self.stats.0.forgotten_cleanups += u64::from(dropped_oldest);

            node.clear();
        }
        self.extensions.clear();
        first
    }

    /// Takes in a reply that the log entry at `position` waits for, and passes it on if it concerns
    /// this lease.
    pub(super) fn on_cleanup_reply(
        &mut self,
        position: usize,
        id: CommandId,
        reply: Result<Reply, Fault>,
    ) {
        let command = self.cleanup.command(position, id);
        let vote = if command == AnsweredCommand::Delete {
            interpret_kind(Kind::CompareAndDelete, reply)
        } else {
            let is_repair = command == AnsweredCommand::Repair;
            self.interpret_acquire(is_repair, reply)
        };
        // A late reply to an acquire may have a fencing number, which the next attempt should
        // exceed.
        self.proposer.observe(&vote);

        let to_all = self.broadcast();
        // The log calls this if the acquire may have been executed after the first delete.
        let resend_delete = |node: NodeId, attempt| {
            let delete = Broadcast {
                attempt,
                ..to_all.only_to(node)
            };
            let delete = delay(delete, self.early_end.as_deref(), self.now);
            self.outbox.push_commands(delete)
        };
        let answered = self.cleanup.on_reply(position, id, &vote, resend_delete);

        match (answered, &self.phase) {
            // A release counts only the replies for the token that it releases.
            (Some(answered), Phase::Releasing) if answered.attempt == self.attempt => {
                self.on_release_reply(answered, id, vote);
            }
            // A late reply to the acquire of the last attempt is added to the report of its
            // failure. `explain_failure` takes no vote from other replies.
            (Some(answered), Phase::Acquiring(_)) => self.explain_failure(answered.node, id, vote),
            // No request waits for this reply, so only the log needed it.
            _ => {}
        }
    }

    /// Takes in a reply to a command of the lease that is being released.
    pub(super) fn on_release_reply(&mut self, reply: CleanupReply, id: CommandId, vote: Vote) {
        if let Some(node) = self.nodes.get_mut(reply.node.index()) {
            match reply.command {
                AnsweredCommand::Acquire => node.release_view.on_acquire_reply(&vote),
                AnsweredCommand::Repair => node.release_view.on_repair_reply(&vote),
                AnsweredCommand::Delete => {
                    if matches!(vote, Vote::No) {
                        node.release_view.on_delete_missed();
                    }
                    node.set_vote(id, VoteState::new(vote, self.spec.config().ttl()));
                }
            }

            // The acquire may have come after the first delete, so the second one decides the vote.
            if let Some(delete) = reply.second_delete {
                if node.vote.is_yes() {
                    node.release_view.on_key_deleted();
                }
                node.vote = VoteState::Pending(delete);
            }
        }

        self.decide_release();
    }

    /// Ends the release if its outcome is certain. [`release`](Self::release) lists the rules.
    pub(super) fn decide_release(&mut self) {
        if !matches!(self.phase, Phase::Releasing) {
            return;
        }

        let in_time = self.round.awaits_replies(self.now);
        let mut tally = ReleaseTally::of(&self.nodes, in_time);
        if let Some(end) = self.early_end.as_deref()
            && end.attempt == self.attempt
        {
            // This release is delayed, and a node without our key keeps nothing locked.
            tally.count_only_confirmed(&self.nodes, in_time, end, self.now);
        }

        let required = self.spec.quorum();
        // If one node has lost the key, others may have too. So the release waits until a quorum
        // has deleted the key, or no reply is pending.
        let no_loss_expected = !tally.lost_some || tally.deleted >= required || tally.pending == 0;
        let event = if tally.possible_holders < required {
            Event::Released(ReleaseOutcome::AlreadyExpired)
        } else if tally.done >= required && no_loss_expected {
            Event::Released(ReleaseOutcome::Released)
        } else if tally.done + tally.pending < required {
            let mut report = self.round.report(&self.spec, &self.nodes, self.now);
            // In a release, "not there" may be a success too.
            report.succeeded = tally.done;
            Event::ReleaseFailed(report)
        } else {
            return;
        };
        self.end_release(event);
    }

    pub(super) fn end_release(&mut self, event: Event) {
        self.round.live = false;
        self.nodes
            .iter_mut()
            .for_each(|node| node.release_view = ReleaseView::NONE);
        self.phase = Phase::Idle;
        self.outbox.push_event(event);
    }
}

/// Counts the nodes by what they have replied to the release.
#[derive(Default)]
struct ReleaseTally {
    /// Nodes that deleted our key.
    deleted: usize,
    /// Nodes that are free of our token for good. In a delayed release: nodes that keep the
    /// resource locked.
    done: usize,
    /// Nodes that may have held our key until the release.
    possible_holders: usize,
    /// Nodes whose next reply may show that they are free, or that they lost the key.
    pending: usize,
    /// Whether a node that had granted the key no longer had it.
    lost_some: bool,
}

impl ReleaseTally {
    /// Counts the replies so far. A node is pending only `in_time`: before the round's deadline.
    fn of(nodes: &[NodeState], in_time: bool) -> Self {
        let mut tally = Self::default();

        for NodeState {
            vote, release_view, ..
        } in nodes
        {
            // A node can be `missing` our key without being `free` of it for good, because an
            // acquire or a repair may still store it.
            let free = release_view.is_free(vote);
            let missing = matches!(vote, VoteState::No);
            let before = release_view.before();
            let may_have_held = match before {
                KeyBefore::Unknown | KeyBefore::Granted => !missing,
                KeyBefore::Deleted => true,
                KeyBefore::Absent | KeyBefore::Missing => false,
            };

            tally.deleted += usize::from(vote.is_yes());
            tally.done += usize::from(free);
            tally.possible_holders += usize::from(may_have_held);
            tally.pending += usize::from(in_time && !free && release_view.awaits_reply(vote));
            tally.lost_some |= before == KeyBefore::Granted && missing;
        }
        tally
    }

    /// Counts `done` and `pending` again for a delayed release. A node is done only if it has
    /// confirmed that it keeps the resource locked.
    fn count_only_confirmed(
        &mut self,
        nodes: &[NodeState],
        in_time: bool,
        end: &EarlyEnd,
        now: Instant,
    ) {
        self.done = 0;
        self.pending = 0;

        for (index, node) in nodes.iter().enumerate() {
            let vote = &node.vote;
            let release_view = &node.release_view;

            // A yes means that the key stays for the span, with another value in place of our
            // token.
            let keeps_key = vote.is_yes();

            // A repair without a reply may arrive after the span, and store our token again.
            let is_token_gone_for_good = release_view.is_free(vote);

            // A node that was not known to have our key may have got it only after the lease's
            // validity, and after another client's lease. So its yes counts only before
            // `end.valid_until`.
            let was_locked_without_gap = end.counts_yes_of(index, now);

            let confirmed = keeps_key && is_token_gone_for_good && was_locked_without_gap;
            self.done += usize::from(confirmed);

            // A node that never had our key cannot confirm, so its reply is not awaited.
            let may_confirm = *release_view != ReleaseView::NONE && release_view.awaits_reply(vote);
            self.pending += usize::from(in_time && !confirmed && may_confirm);
        }
    }
}
