//! Decides when the task of a lease that waits is started and woken, and keeps what it has not seen
//! yet.

use redlock_core::LeaseState;

use crate::wait::{Start, Votes};

/// What the wait task of a lease has to learn.
///
/// Invariants: at most one task runs, and a lease that never has to wait gets none. The task takes
/// each entry once.
pub(crate) struct WaitInbox {
    task: WaitTaskState,
    /// How the lease lets others go first.
    start: Option<Start>,
    failed_attempt: Option<Votes>,
    /// The pause after a lost replica has refused an attempt, later than `failed_attempt`.
    has_met_pause: bool,
    /// The permit of the awaited resource has come.
    has_turn: bool,
    /// How many nodes the task watches.
    watched: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WaitTaskState {
    Stopped,
    /// It is to be started within a task of the runtime.
    Requested,
    Running,
}

impl WaitInbox {
    #[inline]
    pub(crate) const fn new(start: Option<Start>) -> Self {
        Self {
            task: WaitTaskState::Stopped,
            start,
            failed_attempt: None,
            has_met_pause: false,
            has_turn: false,
            watched: 0,
        }
    }

    #[inline]
    pub(crate) const fn start(&self) -> Option<&Start> {
        self.start.as_ref()
    }

    pub(crate) const fn take_start(&mut self) -> Option<Start> {
        self.start.take()
    }

    pub(crate) const fn on_attempt_failed(&mut self, votes: Votes) {
        self.failed_attempt = Some(votes);
        self.has_met_pause = false;
    }

    pub(crate) const fn on_paused(&mut self) {
        self.has_met_pause = true;
    }

    pub(crate) fn take_pause(&mut self) -> bool {
        std::mem::take(&mut self.has_met_pause)
    }

    pub(crate) const fn take_failed_attempt(&mut self) -> Option<Votes> {
        self.failed_attempt.take()
    }

    pub(crate) const fn on_turn(&mut self) {
        self.has_turn = true;
    }

    pub(crate) fn take_turn(&mut self) -> bool {
        std::mem::take(&mut self.has_turn)
    }

    pub(crate) const fn set_watched(&mut self, nodes: usize) {
        self.watched = nodes;
    }

    /// Requests the task if a lease in this state has to wait.
    #[inline]
    pub(crate) fn request_task_if_needed(&mut self, state: LeaseState) {
        let has_to_wait = self.failed_attempt.is_some() || self.start.is_some();
        if has_to_wait && state == LeaseState::Acquiring && self.task == WaitTaskState::Stopped {
            self.task = WaitTaskState::Requested;
        }
    }

    #[inline]
    pub(crate) fn is_task_requested(&self) -> bool {
        self.task == WaitTaskState::Requested
    }

    pub(crate) fn on_task_started(&mut self) {
        debug_assert!(self.is_task_requested());
        self.task = WaitTaskState::Running;
    }

    pub(crate) const fn on_task_stopped(&mut self) {
        self.task = WaitTaskState::Stopped;
    }

    /// Returns whether there is something new for a running task: a failed or paused attempt, the
    /// end of the lease, or a refusal that came after the end of its attempt. `to_watch` counts the
    /// nodes that have refused.
    ///
    /// When the lease is acquired, its caller wakes the task, so that leaving the line does not
    /// delay the caller.
    #[inline]
    pub(crate) fn must_wake_task(
        &self,
        state: LeaseState,
        to_watch: impl FnOnce() -> usize,
    ) -> bool {
        if self.task != WaitTaskState::Running {
            return false;
        }

        let has_ended = !matches!(state, LeaseState::Acquiring | LeaseState::Held);
        let has_new_attempt = self.failed_attempt.is_some() || self.has_met_pause;
        has_new_attempt || has_ended || to_watch() > self.watched
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running() -> WaitInbox {
        let mut inbox = WaitInbox::new(Some(Start::AfterPause));
        inbox.request_task_if_needed(LeaseState::Acquiring);
        assert!(inbox.is_task_requested());

        inbox.on_task_started();
        inbox
    }

    #[test]
    fn task_is_requested_only_for_a_wait_and_only_once() {
        for mut inbox in [WaitInbox::new(None), running()] {
            inbox.request_task_if_needed(LeaseState::Acquiring);
            assert!(!inbox.is_task_requested());
        }
    }

    #[test]
    fn running_task_is_woken_by_a_late_refusal_and_by_the_end() {
        let mut inbox = running();
        inbox.set_watched(2);
        assert!(!inbox.must_wake_task(LeaseState::Acquiring, || 2));
        assert!(inbox.must_wake_task(LeaseState::Acquiring, || 3));
        assert!(!inbox.must_wake_task(LeaseState::Held, || 0));
        assert!(inbox.must_wake_task(LeaseState::Idle, || 0));

        inbox.on_task_stopped();
        assert!(!inbox.must_wake_task(LeaseState::Idle, || 0));
    }
}
