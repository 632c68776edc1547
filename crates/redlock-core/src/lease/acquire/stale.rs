//! Repeats an attempt that has failed because its connection turned out to be dead.

use super::attempt_report::AttemptFailure;
use crate::cause::CauseKind;
use crate::lease::machine::LeaseMachine;
use crate::lease::phase::{MIN_PAUSE, Phase};

impl LeaseMachine {
    /// Repeats the failed attempt within its own time, and with a new token because the old one
    /// may still arrive. Returns `false` if it has failed for another reason, has no time left, or
    /// was repeated before.
    pub(in crate::lease) fn repeat_if_stale(&mut self) -> bool {
        let is_stale = self.causes().any(|cause| cause.kind() == CauseKind::Stale);
        let end = self.end_of_attempt();
        let has_time = end.saturating_since(self.now) >= MIN_PAUSE;
        // If another client's keys alone prevent a quorum, a new connection changes nothing.
        let may_help = has_time && is_stale && !self.is_taken();

        let Phase::Acquiring(acquiring) = &mut self.phase else {
            return false;
        };
        if !may_help || acquiring.was_stale {
            return false;
        }

        acquiring.was_stale = true;
        // `send_acquires` may keep a report of the failed attempt, which needs its reason.
        acquiring.failure = AttemptFailure::NoQuorum;
        self.start_cleanup();
        self.send_acquires(Some(end));
        true
    }
}
