//! Starts and cancels the dials of a node, and says when one is late. A *dial* opens a connection.

use std::time::Duration;

use redlock_core::Instant;

use crate::redis::connect::{CONNECT_TIMEOUT, Progress};
use crate::redis::rules::outbox::{Outbox, Output};

/// The dial of a node.
///
/// At most one is planned or running. The task gets [`Output::Dial`] for each that starts, and
/// [`Output::CancelDial`] for each that is cancelled while it runs and that no other replaces.
pub(crate) struct Dialer {
    state: DialState,
    /// After how long a dial is late. It only grows, from [`CONNECT_TIMEOUT`].
    timeout: Duration,
    /// How far the last dial has come.
    progress: Progress,
    /// A request has come since the last dial began.
    has_new_request: bool,
    /// The running dial has a connection, and only waits for the reply to its query of the run.
    is_querying: bool,
}

#[derive(Clone, Copy)]
enum DialState {
    Idle,
    Planned(Instant),
    Running {
        /// When the dial began, or since when requests wait for it.
        since: Instant,
    },
}

/// Whether a dial starts when its time has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DialNeed {
    Always,
    /// Only if a request has come since the last dial began. So an unused node stops dialling.
    AfterRequest,
}

impl Dialer {
    pub(crate) fn new() -> Self {
        Self {
            state: DialState::Idle,
            timeout: CONNECT_TIMEOUT,
            progress: Progress::default(),
            has_new_request: false,
            is_querying: false,
        }
    }

    pub(crate) const fn on_request(&mut self) {
        self.has_new_request = true;
    }

    /// Sets the time of the next dial, which takes the place of a running one. A dial that is due
    /// starts at once, or is dropped if `need` demands a new request and none has come.
    pub(crate) fn dial_at<S>(
        &mut self,
        now: Instant,
        at: Instant,
        need: DialNeed,
        out: &mut Outbox<S>,
    ) {
        if now < at {
            self.cancel(out);
            self.state = DialState::Planned(at);
            out.wake_at(at);
        } else if need == DialNeed::Always || self.has_new_request {
            self.start(now, out);
        } else {
            self.cancel(out);
        }
    }

    fn start<S>(&mut self, now: Instant, out: &mut Outbox<S>) {
        self.state = DialState::Running { since: now };
        self.has_new_request = false;
        self.is_querying = false;
        self.progress = Progress::default();

        out.push(Output::Dial);
        out.wake_at(now.saturating_add(self.timeout));
    }

    /// Gives a running dial its whole timeout again, because requests begin to wait for it.
    pub(crate) fn restart_timeout<S>(&mut self, now: Instant, out: &mut Outbox<S>) {
        if let DialState::Running { since } = &mut self.state {
            *since = now;
            out.wake_at(now.saturating_add(self.timeout));
        }
    }

    /// Cancels the dial that is planned or running.
    pub(crate) fn cancel<S>(&mut self, out: &mut Outbox<S>) {
        if self.is_running() {
            out.push(Output::CancelDial);
        }
        self.state = DialState::Idle;
    }

    /// Notes that the dial has its result, or that the task has stopped.
    pub(crate) const fn on_ended(&mut self) {
        self.state = DialState::Idle;
    }

    /// Returns whether no dial is planned or running.
    pub(crate) const fn is_idle(&self) -> bool {
        matches!(self.state, DialState::Idle)
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.running_since().is_some()
    }

    pub(crate) const fn running_since(&self) -> Option<Instant> {
        match self.state {
            DialState::Running { since } => Some(since),
            _ => None,
        }
    }

    pub(crate) const fn planned_at(&self) -> Option<Instant> {
        match self.state {
            DialState::Planned(at) => Some(at),
            _ => None,
        }
    }

    /// Returns when the timeout of the running dial ends. The dial goes on after that.
    pub(crate) fn late_at(&self) -> Option<Instant> {
        // A connection without that query would be open, and calls would outlast a short stall on it.
        let timeout = if self.is_querying {
            self.timeout.max(MIN_QUERY_TIMEOUT)
        } else {
            self.timeout
        };
        Some(self.running_since()?.saturating_add(timeout))
    }

    /// Notes that the running dial has a connection, and asks the server about its run.
    pub(crate) const fn on_querying(&mut self) {
        self.is_querying = true;
    }

    /// Returns whether the running dial only waits for a reply of the server.
    pub(crate) const fn is_querying(&self) -> bool {
        self.is_querying && self.is_running()
    }

    /// Returns whether the server has not accepted the running dial in time.
    pub(crate) fn is_late(&self, now: Instant) -> bool {
        let is_overdue = self.late_at().is_some_and(|late_at| now >= late_at);

        // A dial that has begun no attempt is waiting for the sentinels, with a timeout of its own.
        is_overdue && self.progress.has_begun()
    }

    pub(crate) const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Lets dials take at least this long.
    #[inline]
    pub(crate) fn raise_timeout(&mut self, timeout: Duration) {
        self.timeout = self.timeout.max(timeout);
    }

    pub(crate) const fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Takes the record in which the task notes the steps of its dial.
    pub(crate) fn watch(&mut self, progress: Progress) {
        self.progress = progress;
    }
}

/// After about this time, three connections in a row would have been silent.
const MIN_QUERY_TIMEOUT: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::rules::testing::{at, outputs};

    #[test]
    fn planned_dial_cancels_a_running_one() {
        let mut dialer = Dialer::new();
        let out = &mut Outbox::new();
        dialer.dial_at(at(0), at(0), DialNeed::Always, out);
        dialer.dial_at(at(0), at(50), DialNeed::Always, out);
        assert_eq!(dialer.planned_at(), Some(at(50)));
        assert_eq!(out.timeout(), Some(at(50)));

        dialer.cancel(out);
        assert_eq!(outputs(out), [Output::Dial, Output::CancelDial]);
    }

    #[test]
    fn one_request_is_the_reason_for_one_dial() {
        let mut dialer = Dialer::new();
        let out = &mut Outbox::new();
        dialer.on_request();
        dialer.dial_at(at(0), at(0), DialNeed::AfterRequest, out);
        dialer.on_ended();
        dialer.dial_at(at(1), at(1), DialNeed::AfterRequest, out);

        assert!(dialer.is_idle());
        assert_eq!(outputs(out), [Output::Dial]);
    }

    #[test]
    fn longest_timeout_counts_from_when_requests_wait() {
        let mut dialer = Dialer::new();
        let out = &mut Outbox::<()>::new();
        dialer.raise_timeout(Duration::from_secs(3));
        dialer.raise_timeout(Duration::from_secs(2));
        dialer.dial_at(at(0), at(0), DialNeed::Always, out);
        dialer.restart_timeout(at(500), out);

        assert_eq!(dialer.late_at(), Some(at(3_500)));
        assert!(!dialer.is_late(at(3_500)), "it has begun no attempt");
    }
}
