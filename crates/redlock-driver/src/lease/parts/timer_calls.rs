//! Remembers what a lease has asked of its timer, so that it does not ask at each input.

use redlock_core::Instant;

/// The calls that the timer owes to a lease.
///
/// Invariant: the deadline only moves to earlier instants, until the timer has called.
#[derive(Default)]
pub(crate) struct TimerCalls {
    /// When the timer calls at the latest.
    deadline: Option<Instant>,
    /// The timer was asked to call [`on_runtime`](crate::runtime::TimerTarget::on_runtime), and
    /// that call has not ended.
    awaits_runtime: bool,
}

impl TimerCalls {
    /// Notes that the lease needs a call by `next`. Returns the deadline to set, unless the timer
    /// calls in time already.
    #[inline]
    pub(crate) fn request_deadline(&mut self, next: Instant) -> Option<Instant> {
        if self.deadline.is_some_and(|deadline| deadline <= next) {
            return None;
        }

        self.deadline = Some(next);
        Some(next)
    }

    pub(crate) const fn on_deadline(&mut self) {
        self.deadline = None;
    }

    /// Notes that the lease needs a call within a task of the runtime. Returns whether the timer
    /// must be told.
    pub(crate) const fn request_runtime(&mut self) -> bool {
        !std::mem::replace(&mut self.awaits_runtime, true)
    }

    pub(crate) const fn on_runtime_done(&mut self) {
        self.awaits_runtime = false;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::EPOCH.saturating_add(Duration::from_secs(seconds))
    }

    #[test]
    fn later_deadline_is_set_only_after_the_call() {
        let mut calls = TimerCalls::default();
        let set = [5, 5, 9, 3].map(|seconds| calls.request_deadline(at(seconds)));
        assert_eq!(set, [Some(at(5)), None, None, Some(at(3))]);

        calls.on_deadline();
        assert_eq!(calls.request_deadline(at(9)), Some(at(9)));
    }

    #[test]
    fn runtime_is_requested_once_at_a_time() {
        let mut calls = TimerCalls::default();
        assert!(calls.request_runtime());
        assert!(!calls.request_runtime());

        calls.on_runtime_done();
        assert!(calls.request_runtime());
    }
}
