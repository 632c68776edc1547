//! Checks each event against the requests and the replies, and the state of the machine against its events.

use redlock_core::{
    Event, Instant, LeaseMachine, LeaseState, LossReason, NotAcquiredReason, Patience,
};

use super::{Broadcast, Promises};
use crate::lease_events::meaning::Meaning;
use crate::lease_events::sent::SentLog;

impl Promises {
    pub(crate) fn event(&mut self, event: &Event, sent: &mut SentLog) {
        match event {
            Event::Acquired {
                valid_until,
                fencing,
                attempt,
            } => {
                assert!(
                    self.acquiring.take().is_some(),
                    "acquired without a request"
                );
                assert_eq!((self.valid_until, *attempt), (None, self.attempts));
                self.check_quorum(&self.attempt, sent);
                let (_, deleted_at) = self.tokens.last().expect("an attempt");
                assert_eq!(*deleted_at, 0, "acquired after its delete was sent");
                let longest = self.max_valid_until(&self.attempt);
                assert!(
                    self.now < longest,
                    "acquired at {:?}, after {longest:?}",
                    self.now
                );
                self.acquired_at = self.now;
                self.allow_top_up_if_late();
                self.extension = Broadcast::default();
                self.earlier_extensions.clear();
                self.begin_span();
                let capped = self.cap_hold(longest);
                assert!(
                    *valid_until <= capped,
                    "acquired until {valid_until:?}, not {capped:?}"
                );
                self.check_fencing(*fencing, sent);
                self.fencing = *fencing;
                self.valid_until = Some(*valid_until);
            }
            Event::AcquireFailed(failed) => {
                self.pause_until = None;
                let patience = self.acquiring.take().expect("failed without a request");
                if let Patience::Attempts(attempts) = patience {
                    assert!(
                        self.abandoned
                            || self.driver.may_leave_attempts()
                            || self.scheduled_attempts() == attempts.max(1),
                        "attempts are left"
                    );
                }
                // The last attempt of a wait, and a repetition, may be cut short. Then the reason is that of an earlier one.
                let may_be_earlier = self.has_disagreed
                    && (self.repeated_in_a_row > 0 || matches!(patience, Patience::Until(_)));
                if failed.reason == NotAcquiredReason::FencingDisagreement && !may_be_earlier {
                    self.check_disagreement(sent);
                }
                if failed.reason == NotAcquiredReason::Taken {
                    let refused = self.nodes_that_refused(sent);
                    assert!(
                        refused > self.nodes() - self.quorum(),
                        "taken at {refused} nodes"
                    );
                }
                assert_eq!(
                    failed.reason == NotAcquiredReason::Cancelled,
                    self.abandoned
                );
            }
            Event::AttemptFailed {
                attempt,
                retry_at,
                cause,
            } => {
                assert!(self.acquiring.is_some() && *attempt == self.attempts);
                let disagreed = cause.reason == NotAcquiredReason::FencingDisagreement;
                if disagreed {
                    self.has_disagreed = true;
                    self.check_disagreement(sent);
                }
                self.repeating = disagreed
                    && *retry_at == self.now
                    && self.attempt_pause.is_none_or(|planned| planned > self.now);
                if self.repeating {
                    return;
                }
                match self.attempt_pause.take() {
                    Some(planned) => {
                        assert_eq!(*retry_at, planned, "a hint has moved the next attempt");
                    }
                    None => assert!(*retry_at > self.now),
                }
                self.pause_until = Some(*retry_at);
                let yes = self
                    .attempt
                    .count(sent, |meaning| matches!(meaning, Meaning::Yes(_)));
                assert!(
                    disagreed
                        || yes < self.quorum()
                        || self.now >= self.max_valid_until(&self.attempt),
                    "given up too early"
                );
            }
            Event::Extended { valid_until } => {
                assert!(self.extending, "extended without a request");
                self.extending = false;
                self.check_quorum(&self.extension, sent);
                self.extended(*valid_until, self.max_valid_until(&self.extension));
            }
            Event::Renewed { valid_until } => {
                let is_top_up = self.driver.take_top_up();
                assert!(
                    self.settings.renews || is_top_up || self.restarts.allow_checks(),
                    "renewed although renewal is off"
                );
                self.extended(*valid_until, self.longest_granted(sent));
            }
            Event::ExtendFailed(_) => {
                assert!(self.extending, "extension failed without a request");
                assert!(
                    self.valid_until.is_some() || self.releasing,
                    "extension failed after the loss"
                );
                self.extending = false;
            }
            Event::RenewFailed { retry_at, .. } => {
                assert!(self.settings.renews && self.valid_until.is_some() && *retry_at > self.now);
            }
            Event::Lost { reason } => self.lost(*reason, sent),
            Event::Released(outcome) => {
                assert!(self.releasing, "released without a request");
                self.releasing = false;
                self.check_released(*outcome, sent);
                self.promise_span(*outcome, sent);
            }
            Event::ReleaseFailed(_) => {
                assert!(self.releasing, "release failed without a request");
                self.releasing = false;
            }
            other => panic!("unknown: {other:?}"),
        }
    }

    fn extended(&mut self, valid_until: Instant, granted: Instant) {
        let end = self.valid_until.expect("a lease to extend");
        assert!(self.now < end, "extended after its end");
        let longest = self.cap_hold(granted).max(end);
        assert!(
            valid_until <= longest,
            "extended until {valid_until:?}, not {longest:?}"
        );
        assert!(
            valid_until > self.now,
            "extended until {valid_until:?}, at {:?}",
            self.now
        );
        self.valid_until = Some(valid_until);
    }

    fn lost(&mut self, reason: LossReason, sent: &SentLog) {
        let end = self.valid_until.take().expect("a lease to lose");
        let config = self.settings.spec.config();
        match reason {
            LossReason::Expired => {
                assert!(self.now >= end, "expired at {:?}, not {end:?}", self.now);
            }
            LossReason::MaxHold => assert!(self.now >= end && config.max_hold().is_some()),
            LossReason::RenewalFailed => {
                assert!(self.settings.renews && self.settings.renew_attempts.is_some());
            }
            LossReason::Refused => {
                let without = self.nodes_that(sent, |meaning| {
                    matches!(meaning, Meaning::No | Meaning::NotExecuted)
                });
                assert!(
                    without > self.nodes() - self.quorum(),
                    "refused by {without} nodes"
                );
            }
            LossReason::Closed => assert!(self.abandoned, "closed, but not abandoned"),
            other => panic!("unknown: {other:?}"),
        }
    }

    /// Checks after each input that the state of the machine agrees with its events.
    pub(crate) fn end_input(&mut self, machine: &LeaseMachine) {
        let state = machine.state();
        self.hint_pause = None;
        assert!(
            self.hinted_attempts <= self.hints,
            "more attempts than hints"
        );
        if let Some(Patience::Attempts(attempts)) = self.acquiring {
            assert!(
                self.scheduled_attempts() <= attempts.max(1),
                "more attempts than were asked for"
            );
        }
        assert_eq!(
            state == LeaseState::Acquiring,
            self.acquiring.is_some(),
            "{state:?}"
        );
        assert_eq!(state == LeaseState::Releasing, self.releasing, "{state:?}");
        assert_eq!(
            state == LeaseState::Held,
            self.valid_until.is_some(),
            "{state:?}"
        );
        assert!(
            !self.extending || state == LeaseState::Held,
            "an open extension without a lease"
        );
        for broadcast in [&self.attempt, &self.extension] {
            assert!(
                broadcast.ids.is_empty() || broadcast.ids.len() == self.nodes(),
                "not every node was sent the command"
            );
        }
        let end = machine.valid_until();
        assert!(end <= self.valid_until, "{end:?} is later than reported");
        assert!(
            end.is_none_or(|end| self.now < end),
            "expired, but not reported as lost"
        );
        assert_eq!(
            machine.fencing_token(),
            self.fencing.filter(|_| end.is_some())
        );
        self.valid_until = end;
    }
}
