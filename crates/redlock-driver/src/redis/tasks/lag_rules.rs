//! Finds out up to when a node's task has read the replies that had arrived. No I/O.
//!
//! On a busy runtime, a request may be unwritten at its timeout, or its reply unread. That says
//! nothing about the server. So while the task *lags*, timeouts are judged as of a few *turns* ago.
//! A turn is a run of the task after its timer has fired, for which the runtime has polled its
//! sockets too.

use std::time::Duration;

use redlock_core::Instant;

use crate::runtime::lag::{CATCH_UP_INTERVAL, CATCH_UP_TURNS, is_late};

/// Compares when a task runs with when it should.
#[derive(Default)]
pub(super) struct TaskLag {
    /// The deadline of the task's timer.
    wakes_at: Option<Instant>,
    /// When the task should run next.
    due_at: Option<Instant>,
    /// The times of the last turns, the oldest first.
    turns: [Instant; CATCH_UP_TURNS],
    /// How many turns must be on time until the task has caught up.
    turns_to_catch_up: usize,
}

impl TaskLag {
    /// Returns the time up to which timeouts may be judged.
    pub(super) fn read_until(&self, now: Instant) -> Instant {
        if self.is_catching_up() || self.is_overdue(now) {
            self.turns[0]
        } else {
            now
        }
    }

    /// Returns whether there is no timer, or it would fire too late for this timeout.
    #[inline]
    pub(super) fn needs_timer_for(&self, timeout: Instant) -> bool {
        match self.wakes_at {
            None => true,
            Some(wakes_at) => timeout < wakes_at && !self.is_catching_up(),
        }
    }

    const fn is_catching_up(&self) -> bool {
        self.turns_to_catch_up > 0
    }

    /// Notes that the task has to set its timer at once.
    pub(super) fn on_timer_needed(&mut self, now: Instant) {
        self.due_at = Some(self.due_at.map_or(now, |due_at| due_at.min(now)));
    }

    /// Counts a turn, and returns the time of the previous one.
    pub(super) fn on_timer_fired(&mut self, now: Instant) -> Instant {
        self.wakes_at = None;

        let previous = self.turns[CATCH_UP_TURNS - 1];
        self.turns.rotate_left(1);
        self.turns[CATCH_UP_TURNS - 1] = now;

        self.turns_to_catch_up = self.turns_to_catch_up.saturating_sub(1);
        self.on_run(now);
        previous
    }

    /// Returns when the timer is to fire for the machine's next `timeout`.
    pub(super) fn plan_turn(
        &mut self,
        now: Instant,
        timeout: Instant,
        awaits_reply: bool,
    ) -> Instant {
        self.on_run(now);

        let due_at = if self.is_catching_up() {
            now.saturating_add(CATCH_UP_INTERVAL)
        } else if awaits_reply {
            timeout.min(now.saturating_add(CHECK_INTERVAL))
        } else {
            timeout
        };
        self.wakes_at = Some(due_at);
        self.due_at = Some(due_at.max(now));
        due_at
    }

    fn on_run(&mut self, now: Instant) {
        if self.is_overdue(now) {
            self.turns_to_catch_up = CATCH_UP_TURNS;
        }
        self.due_at = None;
    }

    fn is_overdue(&self, now: Instant) -> bool {
        self.due_at.is_some_and(|due_at| is_late(due_at, now))
    }
}

/// While a reply is missing, the task runs this often. So its lag shows before the timeout, which a
/// lease may handle on time on another thread.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::from_epoch(Duration::from_millis(millis))
    }

    /// Returns up to when replies are read after each of these turns.
    fn read_until<const N: usize>(turns: [u64; N]) -> [Instant; N] {
        let mut lag = TaskLag::default();
        let mut last = at(0);
        turns.map(at).map(|now| {
            lag.plan_turn(last, at(500), true);
            lag.on_timer_fired(now);
            last = now;
            lag.read_until(now)
        })
    }

    #[test]
    fn task_catches_up_after_a_pause() {
        assert_eq!(
            read_until([100, 900, 905, 910, 915, 920, 925]),
            [100, 0, 0, 0, 100, 900, 925].map(at)
        );
    }

    #[test]
    fn task_that_is_always_late_still_judges_timeouts() {
        assert_eq!(
            read_until([1_000, 2_000, 3_000, 4_000, 5_000, 6_000]),
            [0, 0, 0, 0, 1_000, 2_000].map(at)
        );
    }

    #[test]
    fn task_that_has_not_run_has_read_nothing() {
        let mut lag = TaskLag::default();
        lag.on_timer_needed(at(10));

        assert_eq!(lag.read_until(at(20)), at(20));
        assert_eq!(lag.read_until(at(510)), at(0));
    }
}
