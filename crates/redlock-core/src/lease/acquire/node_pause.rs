//! Lets an acquire wait in its place while its nodes *pause*: they grant nothing for a short time
//! after a restart, a promotion, an eviction or the loss of a replica.
//!
//! The refused attempt is due again, and waits for its admission. That wait uses up none of the
//! attempts or the time of the acquire.

use alloc::boxed::Box;
use core::time::Duration;

use super::attempt_report::AttemptFailure;
use crate::cause::{Cause, Problem};
use crate::lease::last_pause::NodePause;
use crate::lease::phase::{Acquiring, Attempt, DueAttempt, Phase, Stage};
use crate::lease::{LeaseMachine, Patience};
use crate::time::Instant;

impl LeaseMachine {
    /// Returns the pause for whose end the attempt waits that is due.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn node_pause(&self) -> Option<NodePause> {
        let acquiring = self.phase.acquiring()?;
        match acquiring.stage {
            Stage::AwaitingAdmission(due) if due.is_paused => {
                acquiring.node_pause.as_deref().copied()
            }
            _ => None,
        }
    }

    /// Returns whether the failed attempt needs nodes that will take it soon.
    pub(super) fn can_wait_for_nodes(&self) -> bool {
        let is_held_up = self.causes().any(|it| it.problem().lets_call_wait());
        self.needs_admission && is_held_up && self.attempt_report().quorum.needs_waiting_nodes()
    }

    /// Makes such an attempt due again. Its keys must have been deleted.
    #[cold]
    pub(super) fn wait_for_nodes(&mut self) {
        self.round.live = false;

        let (now, sent_at) = (self.now, self.round.started);
        let pauses = || self.causes().map(Cause::problem).filter(|it| it.is_pause());
        let is_paused = pauses().next().is_some();
        let is_for_replica = pauses().all(|it| it == Problem::LostReplica);
        let Phase::Acquiring(acquiring) = &mut self.phase else {
            return;
        };

        let pause = acquiring.meet_pause(now, sent_at, is_for_replica);
        let refused_at = match acquiring.limit_in_pause() {
            Some(limit) if is_paused => limit.min(pause.gives_up_at()),
            Some(_) | None => pause.gives_up_at(),
        };
        if now >= refused_at {
            return self.fail_in_pause();
        }

        // A slow dial has only used up the time of the attempt.
        if !is_paused {
            acquiring.reset_attempts(self.spec.operation_timeout());
            return self.begin_attempt(Attempt::Scheduled);
        }

        acquiring.stage = Stage::AwaitingAdmission(DueAttempt {
            attempt: Attempt::Scheduled,
            since: sent_at,
            until: refused_at,
            refused_at,
            is_paused,
        });
    }

    /// Fails the acquire with the replies to the attempt that the pause has refused.
    pub(super) fn fail_in_pause(&mut self) {
        let has_limit =
            matches!(&self.phase, Phase::Acquiring(it) if it.limit_in_pause().is_some());

        // `failure` may be that of an earlier attempt, so only the replies give the reason.
        let mut report = self.attempt_report();
        report.failure = AttemptFailure::NoQuorum;
        self.fail_acquire(report.into_error(has_limit));
    }
}

impl Acquiring {
    /// Gives the acquire back the attempts and the time that it has lost in a pause `since` then.
    pub(super) fn resume(&mut self, now: Instant, since: Instant, operation_timeout: Duration) {
        if let Some(pause) = &mut self.node_pause {
            pause.on_met(now);
        }

        self.reset_attempts(operation_timeout);
        if self.limit_in_pause().is_some() {
            return;
        }

        let paused_for = now.saturating_since(since);
        if let Patience::Until(end) = &mut self.patience {
            *end = end.saturating_add(paused_for);
        }
        if let Some(limit) = &mut self.confirm_by {
            *limit = limit.saturating_add(paused_for);
        }
    }

    /// Notes that a pause has refused the attempt that was sent at `sent_at`.
    fn meet_pause(&mut self, now: Instant, sent_at: Instant, is_for_replica: bool) -> NodePause {
        let longest = now.saturating_add(NodePause::MAX_WAIT);
        let gives_up_at = match self.patience {
            Patience::Until(end) => end.max(longest),
            Patience::Attempts(_) => longest,
        };
        let first = || Box::new(NodePause::new(now, sent_at, gives_up_at));
        let pause = self.node_pause.get_or_insert_with(first);

        if pause.was_over_at(sent_at) {
            pause.begin_again(gives_up_at, self.scheduled_attempts.saturating_sub(1));
        }

        // The count begins again after each refusal, so other attempts lie in between.
        let follows_other_attempts = self.attempts > 1;
        // A guard prolongs the limits of callers, and the wait for a replica before it does not.
        let is_of_other_kind = pause.is_for_replica != is_for_replica;
        if follows_other_attempts || is_of_other_kind {
            pause.since = sent_at;
        }
        pause.is_for_replica = is_for_replica;
        pause.on_met(now);
        **pause
    }

    /// Returns the caller's limit, if that ends the last pause.
    fn limit_in_pause(&self) -> Option<Instant> {
        let pause = self.node_pause.as_ref()?;
        self.confirm_by.filter(|_| pause.is_for_replica)
    }

    fn reset_attempts(&mut self, operation_timeout: Duration) {
        let scheduled_attempts = self.node_pause.as_ref().map_or(0, |it| it.used_attempts());

        *self = Self {
            scheduled_attempts,
            skip_until: self.skip_until,
            confirm_by: self.confirm_by,
            node_pause: self.node_pause.take(),
            ..Self::new(self.patience, operation_timeout)
        };
    }
}
