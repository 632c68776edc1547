//! Finds out whether the server of a node replies in time, and reports that to users.
//!
//! The phase of the node cannot tell that: a frozen server accepts connections, so its node is up
//! again after each dial.

use std::sync::Arc;

use redlock_core::{Cause, Instant, Reply};

use super::outbox::{Outbox, Output};
use crate::request::{HealthEvent, HealthTracker, Incident};

/// What a node knows of the health of its server. Each event of the tracker becomes an output.
pub(crate) struct HealthReporter {
    tracker: Arc<HealthTracker>,
    /// The earliest timeout of the requests since the last reply. Their own timeouts do not serve
    /// for that: they begin again on a new connection, and so end after their callers have failed.
    reply_due: Option<Instant>,
    /// When the tracker's incident ends, if this node has seen the end of its last outage.
    incident_ends_at: Option<Instant>,
    /// The latest stalls of connections. They need not take the node down.
    stalls: Option<Incident>,
}

impl HealthReporter {
    pub(crate) fn new(tracker: Arc<HealthTracker>) -> Self {
        Self {
            tracker,
            reply_due: None,
            incident_ends_at: None,
            stalls: None,
        }
    }

    pub(crate) fn tracker(&self) -> &HealthTracker {
        &self.tracker
    }

    /// Notes that the server has to reply by `timeout`. `unanswered` counts the earlier requests.
    #[inline]
    pub(crate) fn expect_reply(&mut self, timeout: Instant, unanswered: usize) {
        let is_earliest = self.reply_due.is_none_or(|due| timeout < due);

        // If all earlier requests have ended without a reply, their timeouts do not count.
        if is_earliest || unanswered == 0 {
            self.reply_due = Some(timeout);
        }
    }

    /// Forgets when a reply is due, because one has come or the node stops.
    pub(crate) const fn expect_no_reply(&mut self) {
        self.reply_due = None;
    }

    pub(crate) const fn reply_due(&self) -> Option<Instant> {
        self.reply_due
    }

    pub(crate) const fn incident_ends_at(&self) -> Option<Instant> {
        self.incident_ends_at
    }

    /// Takes out the time at which a reply was due, if that has passed.
    pub(crate) fn take_overdue(&mut self, now: Instant) -> Option<Instant> {
        self.reply_due.take_if(|due| now >= *due)
    }

    #[inline]
    pub(crate) fn report_reply<S>(&mut self, now: Instant, reply: &Reply, out: &mut Outbox<S>) {
        if let Some(stalls) = &mut self.stalls {
            stalls.on_recovery(now);
        }

        if let Some(event) = self.tracker.on_reply(now, reply) {
            self.report(event, out);
        }
    }

    /// Reports the node as back if it has stayed back for long enough.
    pub(crate) fn report_end_of_incident<S>(&mut self, now: Instant, out: &mut Outbox<S>) {
        let is_due = self.incident_ends_at.take_if(|end| now >= *end).is_some();
        if is_due && let Some(event) = self.tracker.handle_timeout(now) {
            self.report(event, out);
        }
    }

    /// Ends the incident for whose end this node waits, and returns the event to log.
    pub(crate) fn end_incident_early(&mut self) -> Option<HealthEvent> {
        self.tracker
            .end_incident_early(self.incident_ends_at.take()?)
    }

    /// Reports that the connection of this generation has stalled.
    pub(crate) fn report_stall<S>(&mut self, now: Instant, generation: u64, out: &mut Outbox<S>) {
        self.stalls.take_if(|stalls| stalls.is_over(now));
        let is_repetition = self.stalls.is_some();

        let stalls = self.stalls.get_or_insert_with(|| Incident::new(now));
        stalls.on_failure();

        out.push(Output::Stalled {
            generation,
            is_repetition,
        });
    }

    pub(crate) fn report_connected<S>(&mut self, now: Instant, out: &mut Outbox<S>) {
        if let Some(event) = self.tracker.on_connected(now) {
            self.report(event, out);
        }
    }

    /// Reports the node as down. There is no event if it is down for the same cause already.
    pub(crate) fn report_down<S>(&self, now: Instant, cause: Cause, out: &mut Outbox<S>) {
        if let Some(event) = self.tracker.on_down(now, cause) {
            out.push(Output::Health(event));
        }
    }

    /// Reports the node as down, always with an event, so that each failed dial is logged.
    pub(crate) fn report_failure<S>(&self, now: Instant, cause: Cause, out: &mut Outbox<S>) {
        let event = self.tracker.on_down(now, cause.clone());
        out.push(Output::Health(
            event.unwrap_or(HealthEvent::StillDown(cause)),
        ));
    }

    fn report<S>(&mut self, event: HealthEvent, out: &mut Outbox<S>) {
        // An idle node gets no reply that would end the incident, so it needs a timeout.
        if let HealthEvent::Recovered(incident_ends_at) = event {
            self.incident_ends_at = Some(incident_ends_at);
            out.wake_at(incident_ends_at);
        }
        out.push(Output::Health(event));
    }
}

#[cfg(test)]
mod tests {
    use redlock_core::CauseKind;

    use super::*;
    use crate::redis::rules::testing::{at, outputs};

    #[test]
    fn reply_is_overdue_once_at_the_earliest_timeout_of_the_unanswered_requests() {
        let mut health = HealthReporter::new(Arc::default());
        health.expect_reply(at(5), 0);
        for (unanswered, timeout) in [20, 10, 30].into_iter().enumerate() {
            health.expect_reply(at(timeout), unanswered);
        }

        assert_eq!(health.take_overdue(at(9)), None);
        assert_eq!(health.take_overdue(at(10)), Some(at(10)));
        assert_eq!(health.take_overdue(at(10)), None);
    }

    #[test]
    fn same_cause_is_logged_again_only_for_a_failure() {
        let health = HealthReporter::new(Arc::default());
        let cause = || Cause::new(CauseKind::Unreachable);
        let out = &mut Outbox::new();
        health.report_down(at(0), cause(), out);
        health.report_down(at(1), cause(), out);
        health.report_failure(at(2), cause(), out);

        let events = [HealthEvent::Down(cause()), HealthEvent::StillDown(cause())];
        assert_eq!(outputs(out), events.map(Output::Health));
    }
}
