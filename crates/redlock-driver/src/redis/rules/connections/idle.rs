//! Decides which requests are written on a connection that was idle, before it has replied. A device
//! on the way may have dropped it without closing it.
//!
//! Requests that can go on with another connection are written at once: acquires, reads, and the
//! releases whose result no caller needs.
//!
//! Other requests wait for the reply to a *ping*, a command that changes nothing. A second release
//! could not tell whether the lease was lost, an extension with an unknown result would limit the
//! ttl of all later ones, and a take-over or a script of a queue would find its own work done.

use redlock_core::{Cause, Instant};

use crate::redis::connect::CONNECT_TIMEOUT;
use crate::redis::rules::pipeline::{Entry, Pipeline};
use crate::request::{Request, Role};

/// The test of an idle connection. It sends one ping at most. It fails only if the dial has failed
/// and the connection has had [`CONNECT_TIMEOUT`] to reply.
#[derive(Debug, PartialEq)]
pub(crate) struct IdleTest {
    ends_at: Instant,
    dial_failure: Option<Cause>,
    has_ping: bool,
    /// When the dial would have begun, while it is put off because no caller waits for the test.
    postponed_dial: Option<Instant>,
}

impl IdleTest {
    pub(crate) const fn new(now: Instant) -> Self {
        Self {
            ends_at: now.saturating_add(CONNECT_TIMEOUT),
            dial_failure: None,
            has_ping: false,
            postponed_dial: None,
        }
    }

    /// Notes that the dial which was planned for this time is put off.
    pub(crate) const fn on_dial_postponed(&mut self, planned_at: Instant) {
        self.postponed_dial = Some(planned_at);
    }

    /// Returns that time, once.
    pub(crate) const fn take_postponed_dial(&mut self) -> Option<Instant> {
        self.postponed_dial.take()
    }

    /// Queues a ping if this request must not be written before the end of the test. `is_urgent`
    /// is true for the release of a dropped lease or of a failed attempt.
    pub(crate) fn on_request<S>(
        &mut self,
        request: &Request,
        is_urgent: bool,
        connection: &mut Pipeline<S>,
    ) {
        let may_go_untested = match request.role {
            Role::Acquire => request.is_plain_acquire(),
            Role::Release => is_urgent,
            Role::Extend => false,
            Role::Other => request.is_read(),
        };

        if !may_go_untested && !self.has_ping {
            self.has_ping = true;
            connection.push(Entry::ping_for(request));
        }
    }

    /// Returns whether a ping was sent. From then on, all requests wait for the end of the test.
    pub(crate) const fn has_ping(&self) -> bool {
        self.has_ping
    }

    /// Returns until when the connection may still reply if the dial fails.
    pub(crate) const fn ends_at(&self) -> Instant {
        self.ends_at
    }

    pub(crate) fn on_dial_failed(&mut self, cause: Cause) {
        self.dial_failure = Some(cause);
    }

    /// Returns when the test fails without a reply, or `None` unless the dial has failed.
    pub(crate) fn fails_at(&self) -> Option<Instant> {
        self.dial_failure.is_some().then_some(self.ends_at)
    }

    /// Returns why the test has failed, if it has.
    pub(crate) fn failure(&self, now: Instant) -> Option<Cause> {
        if now < self.ends_at {
            return None;
        }
        self.dial_failure.clone()
    }
}

#[cfg(test)]
mod tests {
    use redlock_core::CauseKind;

    use super::*;
    use crate::redis::rules::testing::{at, connection};
    use crate::redis::testing::{delete, extend, set};

    #[test]
    fn requests_that_cannot_go_on_elsewhere_share_one_ping() {
        let repair = Request {
            is_repair: true,
            ..set(1, 1)
        };
        for (request, is_urgent, pings) in [
            (set(1, 1), false, 0),
            (delete(1, 1), true, 0),
            (delete(1, 1), false, 1),
            (extend(1, 1), true, 1),
            (repair, false, 1),
        ] {
            let mut test = IdleTest::new(at(0));
            let mut connection = connection();
            test.on_request(&request, is_urgent, &mut connection);
            test.on_request(&request, is_urgent, &mut connection);

            assert_eq!(connection.len(), pings, "{request:?}");
            assert_eq!(test.has_ping(), pings == 1);
        }
    }

    #[test]
    fn fails_only_at_its_end_and_after_a_failed_dial() {
        let mut test = IdleTest::new(at(0));
        assert_eq!(test.failure(at(1_000)), None);

        let cause = Cause::new(CauseKind::Unreachable);
        test.on_dial_failed(cause.clone());
        assert_eq!(test.failure(at(999)), None);
        assert_eq!(test.failure(at(1_000)), Some(cause));
    }
}
