//! Acquires the lease: attempts, the pauses between them, and the report when all have failed.
//!
//! An attempt is *scheduled* if it is the first or follows a whole pause. It is *hinted* if a
//! report that the key may have gone has cut the pause short. The *patience* is the caller's limit:
//! a number of attempts, or a time. `round` has the start and the deadline of the last commands to
//! all nodes, and is `live` until their replies have decided it. A *cleanup* deletes our token at
//! every node. Its replies count as votes only in a release.

mod admission;
pub(super) mod attempt_report;
mod hint;
mod node_pause;
mod overdue;
mod skip;
mod stale;

use alloc::boxed::Box;

use self::attempt_report::{AttemptFailure, AttemptReport};
use crate::command::Vote;
use crate::error::{AlreadyHeld, LossReason, NotAcquired, Obstacle, Operation};
use crate::id::{CommandId, NodeId};
use crate::lease::nodes::{RoundResult, Tally, VoteState, common_number};
use crate::lease::outbox::Broadcast;
use crate::lease::phase::{Acquiring, Attempt, MIN_PAUSE, Pause, Phase, Stage};
use crate::lease::{Event, LeaseMachine, Patience};
use crate::time::Instant;

impl LeaseMachine {
    /// Ends a held lease with [`LossReason::Closed`], and deletes nothing before it is released or
    /// abandoned. For a driver whose runtime has stopped, and not part of the API.
    #[doc(hidden)]
    pub fn stop_holding(&mut self, now: Instant) {
        self.input(now, |machine| {
            if matches!(machine.phase, Phase::Held(_)) {
                machine.lose(LossReason::Closed);
            }
        });
    }

    /// Enters the phase of acquiring, without an attempt yet. Deletes the keys of a lost lease.
    #[inline]
    pub(super) fn begin_acquire(&mut self, patience: Patience) -> Result<(), AlreadyHeld> {
        match self.phase {
            Phase::Idle => {}
            Phase::Lost(_) => {
                self.start_cleanup();
            }
            Phase::Acquiring(_) | Phase::Held(_) | Phase::Releasing => return Err(AlreadyHeld),
        }
        // The last acquire may have been a take-over, whose commands replace the token of a lease
        // that was handed over. The commands from here on are ordinary acquires.
        self.end_take_over();

        self.phase = Phase::Acquiring(Acquiring::new(patience, self.spec.operation_timeout()));
        Ok(())
    }

    /// Starts an attempt that is due, or lets it wait for admission.
    pub(super) fn begin_attempt(&mut self, attempt: Attempt) {
        if self.needs_admission {
            self.await_admission(attempt);
        } else {
            self.send_attempt(attempt);
        }
    }

    /// Sends an attempt, which is limited to the time that its hint or the [`Patience`] allows.
    fn send_attempt(&mut self, attempt: Attempt) {
        let Phase::Acquiring(acquiring) = &mut self.phase else {
            return;
        };
        acquiring.was_stale = false;
        acquiring.stage = Stage::Attempting(attempt);
        acquiring.repetitions = 0;

        let end = match (attempt, acquiring.patience) {
            // The first attempt gets its whole operation timeout, however little patience is left.
            // `None` means that there is no further limit.
            _ if acquiring.attempts == 0 => None,
            (Attempt::Hinted { end, .. }, _) => Some(end),
            // All attempts but the first must end with the patience.
            (Attempt::Scheduled, Patience::Until(end)) => Some(end),
            (Attempt::Scheduled, Patience::Attempts(_)) => acquiring
                .time_for_last_attempt
                .map(|time| self.now.saturating_add(time)),
        };

        if attempt == Attempt::Scheduled {
            acquiring.scheduled_attempts = acquiring.scheduled_attempts.saturating_add(1);
        }
        self.send_acquires(end);
    }

    /// Repeats the current attempt, in which the nodes gave different fencing numbers. Returns
    /// `false` if it must not be repeated.
    fn repeat_attempt(&mut self) -> bool {
        let end_of_attempt = self.end_of_attempt();
        let Phase::Acquiring(acquiring) = &mut self.phase else {
            return false;
        };
        let end = match (acquiring.stage, acquiring.patience) {
            (Stage::Attempting(Attempt::Hinted { end, .. }), _) => Some(end),
            // The first attempt may last longer than the patience, and so may its repetitions.
            (_, Patience::Until(end)) => Some(end.max(self.round.deadline)),
            // A repetition is part of its attempt, and shares its deadline.
            (_, Patience::Attempts(_)) => Some(end_of_attempt),
        };
        if !acquiring.try_count_repetition(self.now, end) {
            return false;
        }

        let attempt = acquiring.attempts;
        self.report_attempt(attempt, self.now);
        self.send_acquires(end);
        true
    }

    /// Sends an acquire with a new token to every node. The attempt ends by `end` at the latest.
    pub(super) fn send_acquires(&mut self, end: Option<Instant>) {
        // A reply is useless after the validity would have ended.
        let valid_until = self.spec.valid_until(self.now, self.spec.config().ttl());
        let deadline = self
            .now
            .saturating_add(self.spec.operation_timeout())
            .min(valid_until);

        // An attempt with too little time may learn nothing. If it may be the last one, keep what
        // is known so far for the error.
        let is_cut_short = end.is_some_and(|end| end < deadline) && self.may_be_last();
        let may_learn_nothing = is_cut_short || self.follows_late_refusal();
        let earlier = may_learn_nothing.then(|| Box::new(self.final_report()));

        let Phase::Acquiring(acquiring) = &mut self.phase else {
            return;
        };
        acquiring.attempts = acquiring.attempts.saturating_add(1);
        acquiring.earlier = earlier;
        let deadline = end.map_or(deadline, |end| end.min(deadline));

        // The token derives from this number, so each attempt has its own. An overflow is harmless:
        // it repeats the token of an attempt that was made 2^32 attempts ago.
        self.attempt = self.attempt.wrapping_add(1);
        self.fencing = None;
        self.proposer.begin_attempt(self.now);
        self.round.begin(Operation::Acquire, self.now, deadline);

        let acquire = Broadcast {
            deadline,
            kind: self.acquire_kind(),
            ..self.broadcast()
        };
        let first = self.outbox.push_commands(acquire);
        self.extensions.clear();
        for (node, number) in self.nodes.iter_mut().zip(0_u8..) {
            node.on_acquire_sent(first.after(number));
        }
    }

    /// Takes in a reply to the acquire of the current attempt, or to a repair. Once the lease is
    /// held, the reply only shows whether this node holds our key too.
    pub(super) fn on_acquire_reply(&mut self, index: usize, id: CommandId, vote: Vote) {
        let Some(node) = self.nodes.get_mut(index) else {
            return;
        };
        node.on_acquire_reply(&vote);
        self.proposer.observe(&vote);
        if !matches!(self.phase, Phase::Acquiring(_)) {
            if vote == Vote::No && node.needs_repair() {
                self.plan_repair();
            }

            // The lease is held, and a refusal may show that fewer nodes than a quorum can have our
            // key. `decide_extension` checks for that loss also if no extension is under way.
            return self.decide_extension();
        }
        node.set_vote(id, VoteState::new(vote, self.spec.config().ttl()));
        self.decide_acquire();
    }

    /// Does what is due in an acquire: decides an attempt, ends a pause, or reports the failure.
    pub(super) fn acquire_timeout(&mut self) {
        let Phase::Acquiring(acquiring) = &self.phase else {
            return;
        };

        match acquiring.stage {
            Stage::AwaitingAdmission(due) => self.admission_timeout(due),
            Stage::Attempting(_) => self.decide_acquire(),
            Stage::Pausing(pause) if self.now >= pause.retry_at => match acquiring.patience {
                // No node could reply in the time that is left. Another attempt would only report
                // timeouts, so the acquire fails with the replies to the last one. An acquire that
                // began with a pause may have made no attempt yet, and must still make one.
                Patience::Until(end)
                    if acquiring.attempts > 0 && end.saturating_since(self.now) < MIN_PAUSE =>
                {
                    self.report_failure();
                }
                Patience::Until(_) | Patience::Attempts(_) => {
                    // The driver can have attempts left out, so that other clients go first.
                    let was_skipped = self.skip_attempt(pause);
                    if !was_skipped {
                        self.begin_attempt(Attempt::Scheduled);
                    }
                }
            },
            Stage::Reporting(at) if self.now >= at => self.report_failure(),
            Stage::Pausing(_) | Stage::Reporting(_) => {}
        }
    }

    /// Ends the current attempt if the replies so far, or its deadline, decide it.
    pub(super) fn decide_acquire(&mut self) {
        self.review_deadline();

        match self.judge_attempt() {
            RoundResult::Pending => {}
            RoundResult::Failed if self.can_wait_for_nodes() => {
                self.start_cleanup();
                self.wait_for_nodes();
            }
            RoundResult::Failed => {
                // If a connection turned out to be dead, the attempt is repeated once.
                let was_repeated = self.repeat_if_stale();
                if !was_repeated {
                    self.fail_attempt(AttemptFailure::NoQuorum);
                }
            }
            RoundResult::Disagreed => self.fail_attempt(AttemptFailure::Disagreed),
            RoundResult::Won => {
                let valid_until = self
                    .spec
                    .valid_until(self.round.started, self.spec.config().ttl());
                if self.now >= valid_until {
                    // The quorum came so late that the keys may have expired.
                    return self.fail_attempt(AttemptFailure::Expired);
                }

                let Phase::Acquiring(acquiring) = &self.phase else {
                    return;
                };
                if self.spec.fencing_key().is_some() {
                    self.fencing = common_number(&self.nodes).map(|(fencing, _)| fencing);
                }

                let was_overdue = acquiring.overdue_since.is_some();
                self.hold(valid_until, acquiring.attempts);
                if self.has_waited_for_replicas() {
                    self.renew_after_wait();
                } else if was_overdue {
                    self.plan_renewal_after_late_win();
                }
            }
        }
    }

    /// Deletes the keys of a failed attempt. Repeats it at once if only the fencing numbers
    /// differed and a repetition is allowed. Otherwise pauses or gives up.
    fn fail_attempt(&mut self, failure: AttemptFailure) {
        self.round.live = false;
        self.start_cleanup();
        if let Phase::Acquiring(acquiring) = &mut self.phase {
            acquiring.failure = failure;
        }

        if failure == AttemptFailure::Disagreed {
            self.stats.0.fencing_disagreements += 1;
            // A lease with a shared counter, or a take-over, settles different numbers within the
            // attempt, by raising the lower counters in a second step. Only other leases repeat.
            if !self.takes_second_step() {
                let was_repeated = self.repeat_attempt();
                if was_repeated {
                    return;
                }
            }
        }

        self.pause_or_give_up();
    }

    /// Pauses after a failed attempt until the next is due. If none is left, the acquire fails.
    fn pause_or_give_up(&mut self) {
        let now = self.now;
        let retry_delay = self.jittered(self.spec.config().retry_delay());
        let retry_delay = self.use_up_attempts(retry_delay);
        let operation_timeout = self.spec.operation_timeout();
        let votes = Tally::of(&self.nodes).yes;
        let is_split_vote = 0 < votes && votes < self.spec.quorum();
        let Phase::Acquiring(acquiring) = &mut self.phase else {
            return;
        };

        let was_hinted = matches!(acquiring.stage, Stage::Attempting(Attempt::Hinted { .. }));
        let pause = match acquiring.stage {
            // A hint has interrupted a pause, which goes on until the same time as before.
            Stage::Attempting(Attempt::Hinted {
                retry_at,
                split_votes,
                ..
            }) => Some(Pause {
                since: now,
                retry_at,
                split_votes: split_votes.saturating_add(u8::from(is_split_vote)),
            }),
            // A new pause begins, if the patience allows another attempt.
            Stage::Attempting(Attempt::Scheduled)
            | Stage::AwaitingAdmission(_)
            | Stage::Pausing(_)
            | Stage::Reporting(_) => acquiring.plan_pause(now, retry_delay, operation_timeout),
        };

        if let Some(pause) = pause {
            acquiring.stage = Stage::Pausing(pause);
            let attempt = acquiring.attempts;
            self.report_attempt(attempt, pause.retry_at);
            if was_hinted {
                // The hinted attempt may have lasted until the next scheduled one is due.
                self.acquire_timeout();
            }
            return;
        }

        // The failure is certain, but its reason may not be: one missing reply can make the
        // difference between "unreachable" and "taken at some nodes". Wait for it for a tenth of
        // the operation timeout.
        let report_at = now
            .saturating_add(operation_timeout / 10)
            .min(self.round.deadline);
        acquiring.stage = Stage::Reporting(report_at);
        self.report_when_explained();
    }

    /// Adds a late reply to the report of a failed attempt. A yes after the deadline is left out:
    /// with it, the report of a failure could list a quorum that said yes.
    pub(super) fn explain_failure(&mut self, node: NodeId, id: CommandId, vote: Vote) {
        if (self.now < self.round.deadline || !matches!(vote, Vote::Yes(_)))
            && let Some(node) = self.nodes.get_mut(node.index())
        {
            node.set_vote(id, VoteState::new(vote, self.spec.config().ttl()));
        }
        self.forget_sufficient_hints();
        self.report_when_explained();
    }

    /// Reports the failed acquire, unless a reply that is still awaited could change the reason.
    fn report_when_explained(&mut self) {
        let Phase::Acquiring(Acquiring {
            stage: Stage::Reporting(at),
            failure,
            ..
        }) = &self.phase
        else {
            return;
        };

        let awaits_replies = self.now < *at && Tally::of(&self.nodes).pending > 0;
        // The reason is certain if a quorum has said yes (too late, or with different fencing
        // numbers), or if the refusals alone prevent one.
        let reason_may_change =
            awaits_replies && *failure == AttemptFailure::NoQuorum && !self.is_taken();
        if !reason_may_change {
            self.report_failure();
        }
    }

    /// Returns whether the refusals alone prevent a quorum in the last attempt.
    fn is_taken(&self) -> bool {
        let failure = self.round.report(&self.spec, &self.nodes, self.now);
        failure.obstacle() == Obstacle::Taken
    }

    /// Reports a failed attempt that another one follows.
    fn report_attempt(&mut self, attempt: u32, retry_at: Instant) {
        let has_waited = false;
        let cause = self.attempt_report().into_error(has_waited);
        self.outbox.push_event(Event::AttemptFailed {
            attempt,
            retry_at,
            cause,
        });
    }

    fn report_failure(&mut self) {
        // A reply after the end of the last attempt may have shown a pause.
        if self.can_wait_for_nodes() {
            return self.wait_for_nodes();
        }
        self.fail_with(self.final_report());
    }

    fn fail_with(&mut self, report: AttemptReport) {
        self.fail_acquire(report.into_error(self.has_time_limit()));
    }

    pub(super) fn fail_acquire(&mut self, failure: NotAcquired) {
        self.round.live = false;
        self.phase = Phase::Idle;
        self.forget_hints();
        self.outbox.push_event(Event::AcquireFailed(failure));
    }

    /// Whether the acquire may end with a round that has less than its operation timeout.
    fn may_be_last(&self) -> bool {
        let Phase::Acquiring(acquiring) = &self.phase else {
            return false;
        };

        let is_repetition = acquiring.repetitions > 0 || acquiring.was_stale;
        self.has_time_limit() || is_repetition || acquiring.time_for_last_attempt.is_some()
    }

    fn has_time_limit(&self) -> bool {
        let patience = self.phase.acquiring().map(|it| it.patience);
        matches!(patience, Some(Patience::Until(_)))
    }

    /// Returns the report of the last attempt alone.
    pub(super) fn attempt_report(&self) -> AttemptReport {
        let failure = match &self.phase {
            Phase::Acquiring(acquiring) => acquiring.failure,
            _ => AttemptFailure::NoQuorum,
        };
        let mut quorum = self.round.report(&self.spec, &self.nodes, self.now);
        if self.is_taking_over() {
            // A take-over acquires a lease that its holder has handed over with a ticket. As in an
            // extension, a refusal then means that the expected token is gone, and not that another
            // client has the key. So it is reported as an extension.
            quorum.operation = Operation::Extend;
        }
        AttemptReport { failure, quorum }
    }

    /// Returns the report of the acquire, if it ends with the last attempt.
    fn final_report(&self) -> AttemptReport {
        let report = self.attempt_report();
        match self.phase.acquiring().and_then(|it| it.earlier.as_ref()) {
            Some(earlier) => report.or_earlier(earlier),
            None => report,
        }
    }
}
