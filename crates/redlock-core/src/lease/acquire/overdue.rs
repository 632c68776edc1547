//! Keeps an attempt open that is *overdue*: its timeout is over, and it only lacks replies.
//!
//! Another attempt would wait behind the same slow server, and add a delete and an acquire to its
//! work. So the overdue attempt takes the time of those that would follow it. Only its deadline
//! moves: it has sent no delete, and its validity counts from when it was sent.

use core::time::Duration;

use crate::cause::{Cause, CauseKind};
use crate::error::LossReason;
use crate::lease::nodes::{Tally, VoteState};
use crate::lease::phase::{Acquiring, Attempt, MIN_PAUSE, Phase, Stage};
use crate::lease::{LeaseMachine, Patience};
use crate::time::Instant;

// For `redlock-driver`, and not part of the API.
impl LeaseMachine {
    /// Lets overdue attempts stay open.
    ///
    /// The driver must fail the commands on a connection that turns out to be dead. Otherwise an
    /// attempt would wait there, although the next one could succeed.
    #[doc(hidden)]
    #[inline]
    pub const fn keep_attempts_open(&mut self) {
        self.keeps_attempts_open = true;
    }

    /// Returns for how many operation timeouts after its first the current attempt stays open at
    /// most.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn further_timeouts(&self) -> u8 {
        let Phase::Acquiring(acquiring) = &self.phase else {
            return 0;
        };
        if !self.keeps_attempts_open {
            return 0;
        }

        match acquiring.patience {
            Patience::Attempts(all) if acquiring.scheduled_attempts >= all => 0,
            Patience::Attempts(_) | Patience::Until(_) => FURTHER_TIMEOUTS,
        }
    }
}

impl LeaseMachine {
    /// Moves the deadline of the current attempt, if that is overdue.
    #[inline]
    pub(super) fn review_deadline(&mut self) {
        let Phase::Acquiring(acquiring) = &mut self.phase else {
            return;
        };
        let is_overdue = acquiring.overdue_since.is_some() || self.now >= self.round.deadline;
        // An attempt that waits for replicas has a deadline of its own.
        if is_overdue && self.keeps_attempts_open && !self.round.awaits_replicas(&self.nodes) {
            acquiring.overdue_since.get_or_insert(self.now);
            self.move_deadline();
        }
    }

    /// Returns until when the current attempt may be repeated, or stay open.
    pub(super) fn end_of_attempt(&self) -> Instant {
        match &self.phase {
            Phase::Acquiring(acquiring) => self.end_of_patience(acquiring).max(self.round.deadline),
            _ => self.round.deadline,
        }
    }

    /// Uses up the attempts whose time a failed attempt has taken. Returns what takes the place of
    /// `pause`, so that the next attempt is due as if each before it had timed out.
    pub(super) fn use_up_attempts(&mut self, pause: Duration) -> Duration {
        let timeout = self.spec.operation_timeout();
        let interval = self.longest_interval();
        let Phase::Acquiring(acquiring) = &mut self.phase else {
            return pause;
        };
        let Some(since) = acquiring.overdue_since.take() else {
            return pause;
        };
        let (Patience::Attempts(all), Stage::Attempting(Attempt::Scheduled)) =
            (acquiring.patience, acquiring.stage)
        else {
            return pause;
        };

        // If the driver is late with the deadline, its lag uses up no attempt.
        let ended_at = self.now.min(self.round.deadline).max(since);
        let mut due_at = since.saturating_add(pause);
        let mut ends_by = since.saturating_add(interval);

        while acquiring.scheduled_attempts < all {
            let time_left = ends_by.saturating_since(ended_at);
            if time_left >= timeout {
                break;
            }

            // The server may just have come back, so the last attempt gets the rest of the time.
            let is_last = acquiring.scheduled_attempts + 1 == all;
            if is_last && time_left > MIN_PAUSE.saturating_add(timeout / 4) {
                acquiring.time_for_last_attempt = Some(time_left.saturating_sub(MIN_PAUSE));
                break;
            }

            acquiring.scheduled_attempts += 1;
            due_at = due_at.saturating_add(interval);
            ends_by = ends_by.saturating_add(interval);
        }

        due_at.saturating_since(ended_at).max(MIN_PAUSE)
    }

    /// Returns whether the nodes have refused the last attempt after its first timeout. If the next
    /// one is the last, it may not have the time for replies that are as late.
    #[inline]
    pub(super) fn follows_late_refusal(&self) -> bool {
        let has_attempted = matches!(&self.phase, Phase::Acquiring(it) if it.attempts > 0);
        if !has_attempted {
            return false;
        }

        let lasted = self.round.deadline.saturating_since(self.round.started);
        lasted > self.spec.operation_timeout() && self.is_taken()
    }

    /// Sets the time of the first renewal of a lease that an overdue attempt has won.
    #[cold]
    pub(super) fn plan_renewal_after_late_win(&mut self) {
        let Phase::Held(held) = &self.phase else {
            return;
        };

        let wait = match held.renew_at {
            // Clients that start together make their server late, and would do so again with each
            // renewal. So it comes up to a third earlier.
            Some(due) => self.jittered(due.saturating_since(self.now) / 3 * 2),
            None if held.end_reason() == LossReason::MaxHold => return,
            // Renewal is off, but the work may need the validity that the wait has taken.
            None => held.top_up_delay(),
        };

        if let Phase::Held(held) = &mut self.phase {
            held.renew_at = Some(self.now.saturating_add(wait));
        }
    }

    #[cold]
    fn move_deadline(&mut self) {
        let timeout = self.spec.operation_timeout();

        // A repetition of an overdue attempt has a first timeout of its own.
        let first_deadline = self.round.started.saturating_add(timeout);
        if self.now < first_deadline.min(self.round.deadline) {
            return;
        }

        // If a late reply ends the wait, nodes that are just as slow get a moment for theirs.
        let soon = self.now.saturating_add(timeout / 10);
        self.round.deadline = match self.open_until() {
            Some(until) if self.now < until => until,
            Some(_) | None => self.round.deadline.min(soon),
        };
    }

    /// Returns until when the missing replies are awaited, or `None` if another attempt is better.
    fn open_until(&self) -> Option<Instant> {
        let Tally { yes, pending } = Tally::of(&self.nodes);
        let quorum = self.spec.quorum();

        // After a refusal, our keys at the other nodes may keep a contender from its majority.
        let has_met_key = self.nodes.iter().any(|node| node.vote == VoteState::No);
        let can_win = yes + pending >= quorum;
        // A quorum has won, or needs a repetition because its fencing numbers differ.
        let lacks_replies = yes < quorum || self.takes_second_step();
        if has_met_key || !can_win || !lacks_replies {
            return None;
        }

        let timeout = self.spec.operation_timeout();
        let ttl = self.spec.config().ttl();
        let timeouts = 1 + u32::from(self.further_timeouts());
        let longest = timeout.saturating_mul(timeouts).min(ttl.as_duration() / 5);
        let until = (self.round.started.saturating_add(longest))
            .min(self.spec.valid_until(self.round.started, ttl));

        let end = self.end_of_patience(self.phase.acquiring()?);

        let failed = self.nodes.len() - yes - pending;
        let is_down = |cause: &&Cause| cause.kind() == CauseKind::Unreachable;
        let down = self.causes().filter(is_down).count();
        if failed == 0 || yes + failed < quorum {
            // Another attempt would need a node that is silent too.
            Some(until.min(end))
        } else if yes + failed - down < quorum {
            // A node that is down may come back, so the last attempt keeps its time.
            Some(until.min(end.saturating_sub(timeout)))
        } else {
            None
        }
    }

    /// Returns when the last of the attempts would end whose place an overdue one may take.
    fn end_of_patience(&self, acquiring: &Acquiring) -> Instant {
        let Some(since) = acquiring.overdue_since else {
            return self.round.deadline;
        };

        match (acquiring.stage, acquiring.patience) {
            (Stage::Attempting(Attempt::Hinted { end, .. }), _) | (_, Patience::Until(end)) => end,
            (_, Patience::Attempts(all)) => {
                let left = all.saturating_sub(acquiring.scheduled_attempts);
                since.saturating_add(self.longest_interval().saturating_mul(left))
            }
        }
    }

    /// Returns the time of an attempt that times out, and of the longest pause after it.
    fn longest_interval(&self) -> Duration {
        let retry_delay = self.spec.config().retry_delay();
        let pause = retry_delay.saturating_add(retry_delay / 2).max(MIN_PAUSE);
        pause.saturating_add(self.spec.operation_timeout())
    }
}

/// With the default settings, one attempt then takes about as long as three and their pauses.
const FURTHER_TIMEOUTS: u8 = 3;
