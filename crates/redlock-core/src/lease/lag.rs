//! Measures how late the driver is with the timers of a held lease, to explain a loss. No decision
//! depends on it.

use core::time::Duration;

use super::phase::Phase;
use crate::config::Renewal;
use crate::error::LossReason;
use crate::lease::LeaseMachine;
use crate::time::Instant;

impl LeaseMachine {
    /// Returns for how long timers were overdue between the last grant and a loss, if that is long
    /// enough to have caused it. For `redlock-driver`, and not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn lag_before_loss(&self, reason: LossReason) -> Option<Duration> {
        let config = self.spec.config();
        let harmful = match reason {
            _ if config.renewal() == Renewal::Off => return None,
            LossReason::Expired => config.ttl().as_duration() / 5,
            LossReason::RenewalFailed => self.spec.operation_timeout(),
            _ => return None,
        };

        (self.lag.0 >= harmful).then_some(self.lag.0)
    }

    /// Adds for how long a timer has been overdue between the last input and one at `now`.
    pub(super) fn measure_lag(&mut self, now: Instant) {
        if let Phase::Held(held) = &self.phase
            && let Some(due) = self.next_wake()
        {
            // A delay after the end of the lease has not caused that end.
            let overdue = now.min(held.end()).saturating_since(due.max(self.now));
            self.lag.0 = self.lag.0.saturating_add(overdue);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Reply;
    use crate::config::Config;
    use crate::id::CommandId;
    use crate::lease::Patience;
    use crate::spec::LeaseSpec;
    use crate::token::Token;

    fn at(seconds: u64) -> Instant {
        Instant::from_epoch(Duration::from_secs(seconds))
    }

    fn held() -> LeaseMachine {
        let config = Config::builder().auto_renew(Renewal::ThirdOfTtl);
        let spec = LeaseSpec::new("lock", ["node".into()], config.build().unwrap()).unwrap();
        let mut machine = LeaseMachine::new(spec, Token::from_bytes([7; Token::LEN]), 1);
        machine.acquire(at(0), Patience::Attempts(1)).unwrap();
        machine.handle_reply(at(0), CommandId::new(0), Ok(Reply::Ok));
        machine
    }

    #[test]
    fn late_timers_explain_an_expiry() {
        let mut machine = held();
        machine.handle_timeout(at(20));
        machine.handle_timeout(at(90));

        let lag = Duration::from_millis(10_000 + 9_198);
        assert_eq!(machine.lag_before_loss(LossReason::Expired), Some(lag));
        assert_eq!(machine.lag_before_loss(LossReason::Refused), None);
    }

    #[test]
    fn lag_before_the_last_grant_does_not_explain_a_silent_node() {
        let mut machine = held();
        machine.handle_timeout(at(20));
        machine.handle_reply(at(20), CommandId::new(1), Ok(Reply::Int(1)));
        while let Some((due, _)) = machine.next_timeout() {
            machine.handle_timeout(due);
        }

        assert_eq!(machine.lag_before_loss(LossReason::Expired), None);
    }
}
