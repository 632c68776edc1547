//! Keeps a held lease: extends it on request, renews it, and notices when it is lost.
//!
//! An *extension* sets the ttl on request, and a *renewal* does so automatically. Each is a
//! *round*: one command to all nodes, which is `live` until the replies have decided it. Only one
//! round is live at a time. A *repair* stores our key again at a node that lacks it. A *hand-over*
//! passes the lease to another process, which *takes it over*. It begins with an extension that
//! must get its whole ttl (`needs_whole_ttl`).
//!
//! A node that has lacked our key may have voted for another client. So a repair *suspends* its
//! node, whose yes counts again only after the other nodes have granted a round.
//!
//! A renewal whose round has ended without the replies of a quorum is *late*. These replies still
//! count for it while the lease is held.
//!
//! If renewal is off and the acquire has waited for a late reply, a single renewal, the *top-up*,
//! lets the lease last for its ttl from that reply.

use core::num::NonZeroU32;
use core::time::Duration;

use super::nodes::{Grant, LateRenewals, NodeState, RoundResult, VoteState, quorum_ttl};
use super::outbox::Broadcast;
use super::phase::{Held, MIN_PAUSE, Phase};
use crate::command::{Kind, Vote};
use crate::config::{Renewal, Ttl};
use crate::error::{ExtendError, LockLost, LossReason, Operation, QuorumError};
use crate::id::{CommandId, NodeId};
use crate::lease::{Event, LeaseMachine};
use crate::time::Instant;

/// By how much each further late renewal multiplies the pause before the next one.
const BACKOFF_FACTOR: u32 = 4;

/// How long after a refusal its node is repaired. Short work has ended by then.
const FIRST_REPAIR_DELAY: Duration = Duration::from_millis(250);

impl LeaseMachine {
    /// Starts to hold the lease after a successful attempt.
    pub(super) fn hold(&mut self, valid_until: Instant, attempt: u32) {
        let config = self.spec.config();
        let ttl = config.ttl();
        let held = Held {
            valid_until,
            hold_until: config
                .max_hold()
                .map(|max_hold| self.now.saturating_add(max_hold)),
            ttl,
            requested_ttl: ttl,
            renew_at: None,
            failures: 0,
            late_renewals: LateRenewals::default(),
            queued: None,
            prepares_hand_over: false,
            extension_delay: Duration::ZERO,
            has_waited_for_replicas: false,
            recovery: None,
            repair_at: None,
            early_repairs: 0,
        };
        // `max_hold` may end the lease before its validity does.
        let valid_until = held.end();
        // Until this time the keys stay, even if the lease ends.
        self.keep_until = config
            .hold_at_least()
            .map(|span| self.now.saturating_add(span));
        self.phase = Phase::Held(held);

        // If this acquire was a take-over, later repairs must not be sent as part of it.
        self.end_take_over();
        self.round.live = false;
        self.schedule_renewal(self.round.started, ttl);
        if self.nodes.iter().any(|node| node.vote == VoteState::No) {
            self.plan_repair();
        }
        if self.nodes.iter().any(NodeState::is_unchecked) {
            self.begin_recovery();
        }
        self.outbox.push_event(Event::Acquired {
            valid_until,
            fencing: self.fencing,
            attempt,
        });
    }

    /// Makes the next renewal early, because a node has refused our key. As a rule, the key there is
    /// that of a rival who has failed and deletes it, and without the node one crash may end the lease.
    #[cold]
    pub(super) fn plan_repair(&mut self) {
        let config = self.spec.config();
        let Phase::Held(held) = &mut self.phase else {
            return;
        };
        if !config.repair() || config.renewal() == Renewal::Off || held.repair_at.is_some() {
            return;
        }

        // A key that stays there must not multiply the renewals.
        let delay =
            FIRST_REPAIR_DELAY.saturating_mul(2_u32.saturating_pow(held.early_repairs.into()));
        held.early_repairs = held.early_repairs.saturating_add(1);
        held.repair_at = Some(self.now.saturating_add(delay));
        self.renew_within(delay);
    }

    /// Ends the lease if its time is over. No reply can change that.
    pub(super) fn lose_by_time(&mut self) {
        if let Phase::Held(held) = &self.phase
            && self.now >= held.end()
        {
            self.lose(held.end_reason());
        }
    }

    pub(super) fn lose(&mut self, reason: LossReason) {
        self.end_extension(ExtendError::LockLost(LockLost { reason }));
        self.round.live = false;
        if !matches!(reason, LossReason::Closed | LossReason::MaxHold) {
            // Another client may have the lease. What is left of our keys would only be in its way.
            self.keep_until = None;
        }
        self.phase = Phase::Lost(reason);
        self.outbox.push_event(Event::Lost { reason });
    }

    /// Ends a pending extension, because the lease itself ends.
    pub(super) fn end_extension(&mut self, error: ExtendError) {
        if self.extension_pending() {
            self.outbox.push_event(Event::ExtendFailed(error));
        }
    }

    pub(super) fn extension_pending(&self) -> bool {
        let in_round = self.round.live && self.round.operation == Operation::Extend;
        matches!(&self.phase, Phase::Held(held) if in_round || held.queued.is_some())
    }

    /// Decides the live round if it can, and then starts a renewal that is due. If the round is
    /// still live, the renewal waits for its end.
    pub(super) fn hold_timeout(&mut self) {
        if self.round.live {
            self.decide_extension();
        }
        self.recovery_timeout();

        if let Phase::Held(held) = &mut self.phase
            && !self.round.live
            && let Some(due) = held.renew_at.take_if(|due| self.now >= *due)
            && let Some(ttl) = self.ttl_of_renewal(due)
        {
            self.begin_extension(Operation::Renew, ttl);
        }
    }

    /// Returns the ttl for a renewal that was due at this time. A top-up asks only for the rest of
    /// the lease's ttl, and gets `None` if that is too short.
    fn ttl_of_renewal(&self, due: Instant) -> Option<Ttl> {
        let config = self.spec.config();
        let held = self.phase.held()?;
        if config.renewal() != Renewal::Off || held.has_waited_for_replicas {
            return Some(held.ttl);
        }

        let acquired_at = due.saturating_sub(held.top_up_delay());
        let end = acquired_at.saturating_add(held.ttl.as_duration());
        config.check_ttl(end.saturating_since(self.now)).ok()
    }

    /// Starts a round that sets the ttl at every node. A renewal also repairs, if that is
    /// configured: it stores the key again at nodes that lack it.
    pub(super) fn begin_extension(&mut self, operation: Operation, ttl: Ttl) {
        let Phase::Held(held) = &mut self.phase else {
            return;
        };
        held.requested_ttl = ttl;
        // Any node may set the new ttl from this point on, so the lease must not rely on a longer
        // one.
        held.valid_until = held.valid_until.min(self.spec.valid_until(self.now, ttl));
        held.late_renewals.remove_longer_than(ttl);

        // After an extension, even one that has failed, a top-up could shorten the lease.
        if self.spec.config().renewal() == Renewal::Off {
            held.renew_at = None;
        }

        let repair = operation == Operation::Renew && self.spec.config().repair();
        if repair {
            held.repair_at = None;
        }
        let extension = Broadcast {
            kind: Kind::CompareAndPexpire,
            ttl,
            ..self.broadcast()
        };
        self.round.begin(operation, self.now, extension.deadline);
        self.nodes.iter_mut().for_each(NodeState::on_next_round);

        if repair && self.nodes.iter().any(NodeState::needs_repair) {
            // Each node gets a broadcast of its own, so that a repair can follow it.
            for node in 0..extension.end {
                self.extend_and_repair(extension.only_to(NodeId::new(node)));
            }
            return;
        }

        let first = self.outbox.push_commands(extension);
        for (node, number) in self.nodes.iter_mut().zip(0_u8..) {
            let id = NodeId::new(number);
            node.on_extension_sent(&mut self.extensions, id, first.after(number), ttl);
        }
    }

    /// Sends an extension to one node, followed by a repair if the node needs one.
    fn extend_and_repair(&mut self, extension: Broadcast) {
        let id = NodeId::new(extension.next);
        let Some(node) = self.nodes.get_mut(id.index()) else {
            return;
        };
        let command = self.outbox.push_commands(extension);
        node.on_extension_sent(&mut self.extensions, id, command, extension.ttl);

        if node.needs_repair() {
            let repair = Broadcast {
                kind: Kind::SetNxPx,
                ..extension
            };
            node.on_repair_sent(self.outbox.push_commands(repair));
            self.extensions.on_repair_sent(id);

            // While it lacked our key, the node may have voted for another client.
            node.suspend();
            if let Phase::Held(held) = &mut self.phase {
                held.late_renewals.on_repair_sent();
            }
        }
    }

    /// Takes in the reply to the pending extension at `position`, as a vote of its node.
    pub(super) fn on_extension_reply(&mut self, position: usize, id: CommandId, vote: Vote) {
        let Some(extension) = self.extensions.on_reply(position, &vote) else {
            return;
        };

        // The node may still execute an earlier, shorter extension, so its yes guarantees only that
        // one's ttl. As a rule the yes counts with that ttl, but a hand-over cannot use it.
        let is_too_short = extension.guaranteed_ttl < extension.ttl && self.needs_whole_ttl();

        // A slow node still executes a write that has timed out, so repairs resume only after a no.
        let resumes_repairs = self.spec.config().repair() && matches!(vote, Vote::No);

        if let Some(node) = self.nodes.get_mut(extension.node.index()) {
            if vote == Vote::No && node.may_restore(&extension) {
                self.count_late_vote(id, &VoteState::No);
                return self.restore(extension.node);
            }

            // The key may be from a restore that will turn out to have no proof.
            let awaits_proof = node.is_restoring() && matches!(vote, Vote::Yes(_) | Vote::No);
            if !awaits_proof {
                node.on_extension_reply(&extension, &vote);
            }
            if resumes_repairs {
                node.resume_repairs();
            }

            let vote = match vote {
                _ if awaits_proof => VoteState::not_counted("its key is being restored"),
                Vote::Yes(_) if node.is_suspended() => VoteState::not_counted(
                    "it has lacked the key, and needs a renewal by the others",
                ),
                Vote::Yes(_) if is_too_short => {
                    VoteState::not_counted("an earlier, shorter extension may still take effect")
                }
                vote => VoteState::new(vote, extension.guaranteed_ttl),
            };
            node.set_vote(id, vote.clone());
            self.count_late_vote(id, &vote);
        }

        self.decide_extension();
    }

    /// Counts a vote if it is for a late renewal.
    fn count_late_vote(&mut self, id: CommandId, vote: &VoteState) {
        let Phase::Held(held) = &mut self.phase else {
            return;
        };
        if let Some(grant) = held.late_renewals.on_vote(id, vote) {
            return self.renewed_late(grant);
        }
        held.late_renewals.remove_failed(&self.extensions);

        // After a connection has ended, fewer replies are to come, and a long pause would only
        // delay the try on the next connection.
        let is_pausing = held.failures > 0 && !self.round.live;
        if is_pausing {
            self.renew_within(self.renewal_pause());
        }
    }

    /// Brings a planned renewal forward, if it is due later than after `pause`.
    pub(super) fn renew_within(&mut self, pause: Duration) {
        if let Phase::Held(held) = &mut self.phase {
            let latest = self.now.saturating_add(pause);
            held.renew_at = held.renew_at.map(|renew_at| renew_at.min(latest));
        }
    }

    /// Prolongs the lease by a late renewal that a quorum has granted, and plans the next one.
    fn renewed_late(&mut self, grant: Grant) {
        let valid_until = self.spec.valid_until(grant.started, grant.ttl);
        let is_refused = self.possible_holders() < self.spec.quorum();
        let Phase::Held(held) = &mut self.phase else {
            return;
        };
        if is_refused || valid_until <= held.valid_until {
            return;
        }

        held.valid_until = valid_until;
        held.failures = 0;
        self.outbox.push_event(Event::Renewed {
            valid_until: held.end(),
        });
        self.schedule_renewal(grant.started, grant.ttl);

        if !grant.precedes_repair {
            self.nodes.iter_mut().for_each(NodeState::on_round_won);
        }

        // At a slow node, the repetition that is in flight would time out too, and so would each
        // one that follows it.
        if self.round.live && self.round.operation == Operation::Renew {
            self.keep_as_late_renewal();
            self.begin_queued_extension();
        }
    }

    /// Lets the missing replies of the current round count after its end.
    fn keep_as_late_renewal(&mut self) {
        if let Phase::Held(held) = &mut self.phase {
            held.late_renewals
                .add(self.round.started, held.requested_ttl, &self.nodes);
            held.late_renewals.remove_failed(&self.extensions);
        }
    }

    /// Decides the current round, if there is one, and whether the lease is lost. A reply that
    /// comes after its round can still show a loss.
    pub(super) fn decide_extension(&mut self) {
        let Phase::Held(held) = &self.phase else {
            return;
        };
        let verdict = if self.round.live {
            self.round.verdict(&self.nodes, self.now)
        } else {
            RoundResult::Pending
        };

        if verdict == RoundResult::Won {
            let votes = self.nodes.iter().map(|node| &node.vote);
            let granted = quorum_ttl(votes).unwrap_or(held.requested_ttl);
            let valid_until = self.spec.valid_until(self.round.started, granted);
            if self.now < valid_until {
                return self.extended(granted, valid_until);
            }
        } else if self.possible_holders() < self.spec.quorum() {
            return self.lose(LossReason::Refused);
        }

        if verdict == RoundResult::Pending {
            return;
        }

        // The round has failed, or its quorum came after the new validity had ended.
        if self.nodes.iter().any(NodeState::has_replaced_primary) {
            self.repeat_at_new_primary();
        } else {
            self.not_extended();
        }
    }

    /// Begins the round again, because the primary that has executed it is replaced.
    ///
    /// If the node sent the same command again, that could shorten the ttl of a later extension,
    /// and this machine would not know.
    fn repeat_at_new_primary(&mut self) {
        let Phase::Held(held) = &self.phase else {
            return;
        };

        // An extension that has waited for a renewal takes its place.
        if held.queued.is_some() {
            return self.begin_queued_extension();
        }
        self.begin_extension(self.round.operation, held.requested_ttl);
    }

    /// Ends an extension or renewal that a quorum has granted, and plans the next one.
    fn extended(&mut self, granted: Ttl, valid_until: Instant) {
        let Phase::Held(held) = &mut self.phase else {
            return;
        };

        // The old validity still holds: `begin_extension` has cut it to the requested ttl.
        held.valid_until = held.valid_until.max(valid_until);
        held.failures = 0;
        held.late_renewals = LateRenewals::default();
        self.nodes.iter_mut().for_each(NodeState::on_round_won);

        let valid_until = held.end();
        if self.round.operation == Operation::Extend {
            // Later renewals use the ttl that the caller has asked for.
            held.ttl = held.requested_ttl;
            self.outbox.push_event(Event::Extended { valid_until });
        } else {
            self.outbox.push_event(Event::Renewed { valid_until });
        }

        self.schedule_renewal(self.round.started, granted);

        if self.round.operation == Operation::Extend {
            self.note_extension_delay();
        }
        self.begin_queued_extension();
    }

    /// Reports an extension or renewal that has no quorum.
    fn not_extended(&mut self) {
        let mut cause = self.round.report(&self.spec, &self.nodes, self.now);
        if self.round.operation == Operation::Renew {
            return self.renewal_failed(cause);
        }

        if self.needs_whole_ttl() {
            // This extension was to prepare a hand-over, and the driver releases the lease if that
            // fails. The field `operation` selects the message of the error: with `Release`, it is
            // "not handed over, so the lease is released" in place of "not lost either".
            cause.operation = Operation::Release;
        }
        self.outbox
            .push_event(Event::ExtendFailed(ExtendError::NotExtended(cause)));

        // A shorter ttl may have brought the end of the lease nearer. The next renewal must come
        // before it.
        if let Phase::Held(held) = &self.phase {
            let third = held.valid_until.saturating_since(self.now) / 3;
            self.renew_within(third.max(MIN_PAUSE));
        }
        // No extension is queued: `extend` queues one only behind a renewal.
        self.round.live = false;
    }

    /// Schedules another try of a failed renewal, or loses the lease if `renew_attempts` have
    /// failed in a row.
    fn renewal_failed(&mut self, cause: QuorumError) {
        let config = self.spec.config();

        // The user has not asked for a top-up, so its failure is not reported and ends no lease.
        if config.renewal() == Renewal::Off {
            self.keep_as_late_renewal();
            return self.begin_queued_extension();
        }

        let next_renewal = self.renewal_after_unacknowledged_one();
        let Phase::Held(held) = &mut self.phase else {
            return;
        };

        if next_renewal.is_some() {
            held.renew_at = next_renewal;
            self.keep_as_late_renewal();
            return self.begin_queued_extension();
        }

        held.failures = held.failures.saturating_add(1);
        let failures = NonZeroU32::new(held.failures).unwrap_or(NonZeroU32::MIN);
        if let Some(limit) = config.renew_attempts()
            && failures >= limit
        {
            return self.lose(LossReason::RenewalFailed);
        }

        self.keep_as_late_renewal();
        let retry_at = self.now.saturating_add(self.renewal_pause());
        if let Phase::Held(held) = &mut self.phase {
            held.renew_at = Some(retry_at);
        }

        self.outbox.push_event(Event::RenewFailed {
            failures,
            retry_at,
            cause,
        });
        self.begin_queued_extension();
    }

    /// Returns the pause after a failed renewal. It grows while earlier renewals are unanswered too,
    /// because each further one adds to the backlog of a slow node.
    pub(super) fn renewal_pause(&self) -> Duration {
        let config = self.spec.config();
        let Phase::Held(held) = &self.phase else {
            return MIN_PAUSE;
        };

        // However long `retry_delay` is, the next try comes sooner than a regular renewal would.
        let interval = config.renew_interval(held.ttl).unwrap_or_default();
        let shortest = config.retry_delay().min(interval / 2);

        // A user who limits the tries wants to learn of an outage soon.
        if config.renew_attempts().is_some() {
            return self.jittered(shortest);
        }

        let unanswered = held.late_renewals.count_before(self.round.started);
        let grown = shortest.saturating_mul(BACKOFF_FACTOR.saturating_pow(unanswered as u32));

        // If the replies are lost, the lease needs further tries before it ends.
        let time_left = held.valid_until.saturating_since(self.now);
        let longest = (time_left / 4).min(interval / 2);

        self.jittered(grown.min(longest).max(shortest))
    }

    /// Schedules the next renewal, one interval after the start of the round that has succeeded.
    /// `granted` may be less than the requested ttl, and then the interval is shorter too.
    fn schedule_renewal(&mut self, started: Instant, granted: Ttl) {
        self.lag.0 = Duration::ZERO;
        let Phase::Held(held) = &mut self.phase else {
            return;
        };
        let interval = self.spec.config().renew_interval(granted);
        let soonest = self.now.saturating_add(MIN_PAUSE);
        let regular = interval.map(|interval| started.saturating_add(interval));
        held.renew_at = regular.map(|at| at.min(held.repair_at.unwrap_or(at)).max(soonest));
    }

    /// Ends the round, and starts the extension that has waited for it, if there is one.
    fn begin_queued_extension(&mut self) {
        self.round.live = false;
        if let Phase::Held(held) = &mut self.phase
            && let Some(ttl) = held.queued.take()
        {
            self.begin_extension(Operation::Extend, ttl);
        }
    }
}
