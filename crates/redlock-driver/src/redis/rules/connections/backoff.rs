//! Counts the failures of a node, and decides how long it pauses before the next dial.

use std::time::Duration;

use redlock_core::{ErrorClass, Reply, ServerError};

use crate::redis::connect::backoff;
use crate::redis::rules::jitter::Jitter;
use crate::redis::rules::outbox::{Outbox, Output};
use crate::redis::rules::pipeline::Mode;
use crate::request::Request;

/// The failures of a node in a row.
///
/// A dial that succeeds resets neither count: a frozen server and a replica accept connections too.
#[derive(Default)]
pub(crate) struct DialBackoff {
    /// Failed dials, and connections without any reply, since the last reply.
    failures: u32,
    /// Dials because of an error reply, since the last reply that shows its cause to be gone.
    redials: u32,
    /// The class of the error that has caused the last of them.
    redial_cause: Option<ErrorClass>,
}

impl DialBackoff {
    /// Counts a failed dial, or a connection that has ended without any reply.
    pub(crate) const fn on_failure(&mut self) {
        self.failures = self.failures.saturating_add(1);
    }

    /// Takes a reply on the current connection.
    #[inline]
    pub(crate) fn on_reply(&mut self, request: &Request, reply: &Reply) {
        self.forget_failures();

        // A replica replies to a read as a primary does.
        if self.redial_cause == Some(ErrorClass::Replica) && !request.is_write() {
            return;
        }

        // 0 does not count, because a replica replies it too when a script finds nothing to write.
        let is_from_primary = matches!(
            reply,
            Reply::Ok | Reply::Nil | Reply::Text(_) | Reply::Int(1..)
        );
        if is_from_primary {
            self.redials = 0;
        }
    }

    pub(crate) const fn forget_failures(&mut self) {
        self.failures = 0;
    }

    /// Makes the pauses of a node that is down as short as after its first failure.
    pub(crate) const fn shorten_pauses(&mut self) {
        self.failures = 1;
    }

    /// Draws the pause before the next dial of a node that is down.
    pub(crate) fn draw_pause(&self, jitter: &mut Jitter) -> Duration {
        jitter.draw_pause(self.failures, backoff::NEEDED)
    }

    /// Counts a redial if this error shows that the server is a replica or wants a login. Returns
    /// the pause before that dial, or `None` if another connection would not help.
    pub(crate) fn plan_redial<S>(
        &mut self,
        error: &ServerError,
        jitter: &mut Jitter,
        out: &mut Outbox<S>,
    ) -> Option<Duration> {
        let class = ErrorClass::of(error.code());
        if !matches!(class, ErrorClass::Replica | ErrorClass::NoLogin) {
            return None;
        }

        let pause = jitter.draw_pause(self.redials, backoff::NEEDED);
        self.redials = self.redials.saturating_add(1);
        self.redial_cause = Some(class);
        out.push(Output::Redial {
            class,
            count: self.redials,
        });
        Some(pause)
    }

    /// Returns how a new connection groups its requests.
    pub(crate) const fn mode(&self) -> Mode {
        if self.has_failed() {
            Mode::OneUntilReply
        } else {
            Mode::Batches
        }
    }

    /// Returns whether there was a failure since the last reply.
    pub(crate) const fn has_failed(&self) -> bool {
        self.failures > 0
    }

    pub(crate) const fn has_failed_repeatedly(&self) -> bool {
        self.failures > 1
    }

    /// Returns whether the server has caused a redial, and has taken no write since.
    pub(crate) const fn refuses_writes(&self) -> bool {
        self.redials > 0
    }
}

#[cfg(test)]
mod tests {
    use redlock_core::Instant;

    use super::*;

    fn read() -> Request {
        Request::read("a".into(), Instant::EPOCH)
    }

    fn write() -> Request {
        read().to_delete()
    }

    fn redial(backoff: &mut DialBackoff, code: &str) -> Option<Duration> {
        let error = ServerError::new(code, "");
        backoff.plan_redial(&error, &mut Jitter::new(0), &mut Outbox::<()>::new())
    }

    #[test]
    fn connections_take_one_request_from_a_failure_to_the_next_reply() {
        let mut backoff = DialBackoff::default();
        backoff.on_failure();
        assert_eq!(backoff.mode(), Mode::OneUntilReply);

        backoff.on_reply(&write(), &Reply::Int(0));
        assert_eq!(backoff.mode(), Mode::Batches);
    }

    #[test]
    fn replica_and_missing_login_cause_redials_of_which_the_first_has_no_pause() {
        let backoff = &mut DialBackoff::default();

        assert_eq!(redial(backoff, "LOADING"), None);
        assert_eq!(redial(backoff, "READONLY"), Some(Duration::ZERO));
        assert!(!redial(backoff, "NOAUTH").unwrap().is_zero());
    }

    #[test]
    fn reply_to_a_read_shows_a_login_but_no_primary() {
        for (code, still_refuses) in [("READONLY", true), ("NOAUTH", false)] {
            let backoff = &mut DialBackoff::default();
            redial(backoff, code);

            backoff.on_reply(&read(), &Reply::Nil);
            backoff.on_reply(
                &Request::time_left("a".into(), Instant::EPOCH),
                &Reply::Int(9),
            );
            assert_eq!(backoff.refuses_writes(), still_refuses, "{code}");
        }
    }

    #[test]
    fn zero_does_not_show_that_the_server_takes_writes() {
        let backoff = &mut DialBackoff::default();
        redial(backoff, "READONLY");

        backoff.on_reply(&write(), &Reply::Int(0));
        assert!(backoff.refuses_writes());
        backoff.on_reply(&write(), &Reply::Int(1));
        assert!(!backoff.refuses_writes());
    }
}
