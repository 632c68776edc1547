//! Leaves out attempts while other clients are to go first.

use core::time::Duration;

use crate::error::AlreadyHeld;
use crate::lease::phase::{Attempt, Pause, Phase, Stage};
use crate::lease::{LeaseMachine, Patience};
use crate::time::Instant;

// For `redlock-driver`, and not part of the API. Neither method moves the end of an acquire.
impl LeaseMachine {
    /// Does what [`acquire`](Self::acquire) does, but begins with the pause that follows the first
    /// attempt. [Hints](Self::handle_hint) then cause that attempt. If the patience allows no
    /// pause, it is made at once.
    ///
    /// # Errors
    /// As for `acquire`.
    #[doc(hidden)]
    pub fn acquire_after_pause(
        &mut self,
        now: Instant,
        patience: Patience,
    ) -> Result<(), AlreadyHeld> {
        self.input(now, |machine| {
            machine.begin_acquire(patience)?;

            let now = machine.now;
            let timeout = machine.spec.operation_timeout();
            let pause = machine.jittered(machine.spec.config().retry_delay());
            let Phase::Acquiring(acquiring) = &mut machine.phase else {
                return Ok(());
            };

            // The first attempt counts as made.
            acquiring.scheduled_attempts = 1;
            match acquiring.plan_pause(now, pause, timeout) {
                Some(pause) => {
                    acquiring.stage = Stage::Pausing(pause);
                    // Nothing was sent yet. The report of a cancelled acquire calls a node silent
                    // only after this deadline, so the deadline must never come.
                    machine.round.deadline = now.saturating_add(Duration::MAX);
                }
                None => machine.begin_attempt(Attempt::Scheduled),
            }
            Ok(())
        })
    }

    /// Leaves out the attempts that are due before `until`. They count as made. The last attempt is
    /// never left out, because only the nodes can refuse a lease.
    #[doc(hidden)]
    pub const fn skip_attempts_until(&mut self, until: Instant) {
        if let Phase::Acquiring(acquiring) = &mut self.phase {
            acquiring.skip_until = until;
        }
    }
}

impl LeaseMachine {
    /// Goes on with a pause that has ended, if its attempt is to be left out. Returns whether it
    /// was left out.
    pub(in crate::lease) fn skip_attempt(&mut self, pause: Pause) -> bool {
        let retry_delay = self.jittered(self.spec.config().retry_delay());
        let retry_at = self.now.saturating_add(retry_delay);
        let replies_at =
            retry_at.saturating_add(self.spec.operation_timeout().min(TIME_FOR_LAST_ATTEMPT));
        let Phase::Acquiring(acquiring) = &mut self.phase else {
            return false;
        };

        // The last attempt is never left out, so that an acquire does not fail without trying. With
        // a time limit, this one counts as the last unless the next has time for its replies.
        let attempts = acquiring.scheduled_attempts.saturating_add(1);
        let another_follows = match acquiring.patience {
            Patience::Attempts(allowed) => attempts < allowed,
            Patience::Until(end) => replies_at <= end,
        };
        if self.now >= acquiring.skip_until || !another_follows {
            return false;
        }

        acquiring.scheduled_attempts = attempts;
        acquiring.stage = Stage::Pausing(Pause { retry_at, ..pause });
        // A hint says that the key at a node may have gone, and each node counts once in a pause.
        // The next pause starts without hints, as it does after a real attempt.
        self.forget_hints();
        true
    }
}

/// Without this limit, a caller whose operation timeout is as long as its patience would leave out
/// no attempt.
const TIME_FOR_LAST_ATTEMPT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::command::{Intent, Reply};
    use crate::config::Config;
    use crate::id::NodeId;
    use crate::lease::{Event, Output};
    use crate::spec::LeaseSpec;
    use crate::token::Token;

    fn at(millis: u64) -> Instant {
        Instant::EPOCH.saturating_add(Duration::from_millis(millis))
    }

    fn paused(patience: Patience) -> LeaseMachine {
        let spec = LeaseSpec::new("key", ["node".into()], Config::default()).unwrap();
        let mut machine = LeaseMachine::new(spec, Token::from_bytes([7; 20]), 1);
        machine.acquire_after_pause(at(0), patience).unwrap();
        machine
    }

    /// Refuses each attempt, and returns their times.
    fn attempts(mut machine: LeaseMachine) -> Vec<Instant> {
        let mut times = Vec::new();
        loop {
            match machine.poll_output() {
                Output::Send(command) if matches!(command.intent, Intent::SetNxPx { .. }) => {
                    times.push(machine.now);
                    machine.handle_reply(machine.now, command.id, Ok(Reply::Nil));
                }
                Output::Event(Event::AcquireFailed(failure)) => {
                    assert!(failure.is_taken(), "{failure}");
                    return times;
                }
                Output::Wait(until) => machine.handle_timeout(until.unwrap()),
                Output::Send(_) | Output::Event(_) => {}
            }
        }
    }

    #[test]
    fn last_attempt_is_never_left_out() {
        for (patience, first, last) in [
            (Patience::Attempts(1), 0, 0),
            (Patience::Attempts(5), 800, 1_200),
            (Patience::Until(at(0)), 0, 0),
            (Patience::Until(at(100)), 75, 100),
            (Patience::Until(at(60_000)), 59_200, 60_000),
        ] {
            let mut machine = paused(patience);
            machine.skip_attempts_until(at(100_000));
            let times = attempts(machine);
            assert!(
                times[0] >= at(first) && times[times.len() - 1] <= at(last),
                "{patience:?}: {times:?}"
            );
        }
    }

    #[test]
    fn timer_that_fires_after_the_patience_causes_the_first_attempt() {
        let mut machine = paused(Patience::Until(at(1_000)));
        machine.handle_timeout(at(5_000));
        assert_eq!(attempts(machine), [at(5_000)]);
    }

    #[test]
    fn hint_causes_the_first_attempt_and_keeps_the_others() {
        let mut machine = paused(Patience::Attempts(3));
        machine.handle_hint(at(5), NodeId::new(0));
        let times = attempts(machine);
        assert_eq!((times.len(), times[0]), (3, at(5)));
    }
}
