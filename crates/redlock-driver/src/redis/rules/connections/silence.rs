//! Decides when a connection is so silent that the node opens another one.
//!
//! Silence does not show whether the connection is dead or the server slow. So the node keeps the
//! old connection, and the first reply on either decides. It dials once a reply has been missing for
//! the timeout of its request. If the connection was idle, a part of that timeout is enough.
//!
//! A server that is behind replies late. If each late reply made each client dial, the server would
//! stay behind. So there is also a *limit*, for which any connection may be silent. It follows the
//! recent replies and backs off without them, as TCP's retransmission timer does (RFC 6298).

use std::time::Duration;

use redlock_core::Instant;

use super::age::MAX_LIFETIME;
use super::set::ConnectionSet;
use crate::redis::connect::backoff;
use crate::redis::rules::jitter::Jitter;
use crate::redis::rules::pipeline::Pipeline;
use crate::request::{LeaseStage, Request, Role};

/// What a node knows of the silence of its server.
#[derive(Default)]
pub(crate) struct SilenceTimer {
    /// From when the current connection counts as idle. It never gets earlier.
    idle_at: Instant,
    /// Takes the place of `idle_at` while the connection carries only key checks.
    idle_despite_checks_at: Option<Instant>,
    /// About zero while the server replies promptly, and at most [`MAX_LIMIT`].
    limit: Duration,
    /// When the limit is too old to say anything about a server that replies.
    expires_at: Instant,
    /// The time of the quickest reply. Only the rest of a reply's time shows a backlog.
    round_trip: Duration,
    /// With TLS, how long the last dial has taken. Handshakes are what makes such a server late.
    handshake: Option<Duration>,
    /// How many silent connections were replaced since the last reply on the current one.
    replacements: u32,
    /// A lease was released since then, for which other clients may be waiting.
    has_release: bool,
    /// When a lease ends that was renewed since then, and has no time for the backoff.
    lease_ends_at: Instant,
}

/// When a new request makes the node open another connection.
#[derive(Debug, PartialEq)]
pub(crate) enum DialTime {
    /// The current one has been silent for long enough.
    Now,
    /// The current one was idle, and has this long for a reply.
    AfterTest(Duration),
    /// Not before the request has timed out.
    AfterTimeout,
}

/// Decisions.
impl SilenceTimer {
    pub(crate) fn new(is_tls: bool) -> Self {
        Self {
            round_trip: MAX_ROUND_TRIP,
            handshake: is_tls.then_some(Duration::ZERO),
            ..Self::default()
        }
    }

    /// Returns when to dial for a new request, if the current connection does not reply.
    #[inline]
    pub(crate) fn dial_time<S>(
        &self,
        now: Instant,
        connection: &Pipeline<S>,
        request: &Request,
        lease: LeaseStage,
    ) -> DialTime {
        let is_idle = now >= self.idle_from() && connection.len() == 0;
        if !is_idle && !self.is_server_silent() {
            return DialTime::AfterTimeout;
        }

        let time_left = request.deadline.saturating_since(now);
        if is_idle {
            // If the limit allows no dial before the deadline, a ping would only double the wait.
            let limit = self.recent_limit(now);
            return if limit < time_left || time_left.is_zero() {
                DialTime::AfterTest((time_left / 4).min(MAX_TEST_TIME).max(limit))
            } else {
                DialTime::AfterTimeout
            };
        }

        let is_cleanup = request.role == Role::Release && lease == LeaseStage::NotAcquired;
        let has_run_out = |since| now.saturating_since(since) >= self.limit(now).max(time_left);
        if !is_cleanup && connection.silent_since().is_some_and(has_run_out) {
            DialTime::Now
        } else {
            DialTime::AfterTimeout
        }
    }

    /// Returns how long the current connection may be silent although a request has timed out.
    pub(crate) fn limit_after_timeout<S>(
        &self,
        now: Instant,
        connections: &ConnectionSet<S>,
    ) -> Duration {
        // While the server is silent, the clean-up of failed attempts is worth fewer connections.
        let can_wait =
            self.is_server_silent() && !self.has_release && !connections.has_open_attempt(now);
        if !can_wait {
            return self.limit(now);
        }

        // An attempt with a longer timeout keeps that. If the next connection replied first at the
        // end of a stall, the attempt would begin again while the server is still behind.
        let mut limit = self.limit(now) * 4;
        if !self.is_urgent(now) {
            limit = limit.max(connections.attempt_timeout(now));
        }
        limit.min(MAX_LIMIT)
    }

    /// Returns whether the current connection has been idle for a whole lifetime.
    pub(crate) fn is_unused(&self, now: Instant) -> bool {
        now >= self.idle_at.saturating_add(MAX_LIFETIME)
    }

    /// Returns whether a new connection has owed its first reply for so long that the last one was
    /// probably silent because of the server.
    pub(crate) fn shows_backlog(&self, unanswered_for: Duration) -> bool {
        self.is_server_silent() && unanswered_for >= 2 * self.round_trip
    }

    /// Returns whether the replacement of a silent connection has been replaced too.
    pub(crate) const fn is_repeated(&self) -> bool {
        self.replacements > 1
    }

    /// Returns whether the current connection has replaced a silent one, and has not replied yet.
    pub(crate) const fn is_server_silent(&self) -> bool {
        self.replacements > 0
    }

    /// Returns the limit, which does not expire while new connections are silent too.
    #[inline]
    fn limit(&self, now: Instant) -> Duration {
        let backs_off = self.is_server_silent() && !self.is_urgent(now) && !self.is_unused(now);
        if backs_off {
            self.limit
        } else {
            self.recent_limit(now)
        }
    }

    #[inline]
    fn recent_limit(&self, now: Instant) -> Duration {
        if now < self.expires_at && !self.is_urgent(now) {
            return self.limit;
        }

        match self.handshake {
            Some(handshake) if !self.is_unused(now) => self.limit.min(handshake),
            Some(_) | None => Duration::ZERO,
        }
    }

    /// Returns whether a lease has no time for the backoff.
    #[inline]
    fn is_urgent(&self, now: Instant) -> bool {
        self.is_server_silent() && now < self.lease_ends_at
    }
}

/// Inputs.
impl SilenceTimer {
    /// Notes how urgent a new request makes a working connection.
    #[inline]
    pub(crate) fn on_request(&mut self, now: Instant, request: &Request, lease: LeaseStage) {
        match lease {
            LeaseStage::Held(until) => self.on_renewal(now, until),
            LeaseStage::Other if request.role == Role::Release => self.has_release = true,
            LeaseStage::NotAcquired | LeaseStage::Other => {}
        }
    }

    /// Notes a use of the current connection.
    #[inline]
    pub(crate) fn on_use(&mut self, now: Instant) {
        self.idle_at = self.idle_at.max(now.saturating_add(MAX_IDLE));
    }

    /// Returns from when the current connection needs a test.
    #[inline]
    pub(crate) fn idle_from(&self) -> Instant {
        self.idle_despite_checks_at.unwrap_or(self.idle_at)
    }

    /// Notes a key check, before which the connection was idle from this time on.
    ///
    /// A check puts that off only for renewals. A caller's release or extension would fail if the
    /// connection has been dropped since the last check, so these still get a test.
    pub(crate) const fn on_key_check(&mut self, idle_from: Instant) {
        self.idle_despite_checks_at = Some(idle_from);
    }

    /// Lets the last check count as a use of the current connection.
    #[inline]
    pub(crate) const fn count_checks_as_use(&mut self) {
        self.idle_despite_checks_at = None;
    }

    /// Takes the time of a dial that has succeeded.
    pub(crate) fn on_dialled(&mut self, now: Instant, took: Duration) {
        self.idle_despite_checks_at = None;
        if let Some(handshake) = &mut self.handshake {
            *handshake = took;
            self.set(now, self.limit(now).max(took));
        }
    }

    /// Gives the replacement of a silent connection more time, because the server may be the cause.
    pub(crate) fn on_replaced(&mut self, now: Instant, jitter: &mut Jitter) {
        self.replacements = self.replacements.saturating_add(1);

        let pause = backoff::after_silence(self.replacements, jitter.draw());
        self.set(now, self.limit(now).max(pause));
    }

    /// Takes the time of a reply on any connection. A prompt one halves the limit.
    #[inline]
    pub(crate) fn on_reply(&mut self, now: Instant, took: Duration) {
        self.round_trip = self.round_trip.min(took);
        let lateness = took - self.round_trip;

        let limit = lateness.saturating_mul(2).max(self.limit(now) / 2);
        self.set(now, limit.max(self.handshake.unwrap_or_default()));
    }

    /// Ends the backoff, because the connection in use has replied or the server is replaced.
    #[inline]
    pub(crate) const fn end_backoff(&mut self) {
        self.has_release = false;
        self.lease_ends_at = Instant::EPOCH;
        if self.is_server_silent() {
            self.replacements = 0;
            self.limit = Duration::ZERO;
        }
    }

    /// Leaves a lease that is being renewed enough of its validity for a try on a new connection.
    fn on_renewal(&mut self, now: Instant, valid_until: Instant) {
        let validity_left = valid_until.saturating_since(now);
        self.limit = self.limit.min(validity_left / 2);

        if validity_left < NEAR_END {
            self.lease_ends_at = self.lease_ends_at.max(valid_until);
        }
    }

    #[inline]
    fn set(&mut self, now: Instant, limit: Duration) {
        self.limit = limit.min(MAX_LIMIT);

        // Until then a dropped connection can fail a call. But if clients that seldom call forgot a
        // backlog of seconds at once, their dials would bring it back.
        self.expires_at = now.saturating_add((2 * self.limit).min(MAX_LIMIT));
    }
}

/// How long a connection may be idle without a test. Load balancers, firewalls and NAT drop
/// connections that carry nothing: most after minutes, some after seconds.
const MAX_IDLE: Duration = Duration::from_secs(1);

/// How long the first reply after an idle time may take. A round trip to most servers is shorter.
const MAX_TEST_TIME: Duration = Duration::from_millis(100);

/// A lease with less validity would not outlast two pauses of the backoff.
const NEAR_END: Duration = Duration::from_secs(4);

const MAX_LIMIT: Duration = Duration::from_secs(10);

/// If even the quickest reply takes longer, the rest counts as a backlog and not as distance.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::rules::testing::{at, connection};
    use crate::redis::testing::set;

    fn limits<const N: usize>(silence: &mut SilenceTimer, replies: [u64; N]) -> [u128; N] {
        replies.map(|took| {
            silence.on_reply(at(0), Duration::from_millis(took));
            silence.limit(at(0)).as_millis()
        })
    }

    #[test]
    fn limit_follows_the_backlog_and_not_the_distance() {
        let silence = &mut SilenceTimer::new(false);

        let replies = [150, 1_150, 150, 60_000];
        assert_eq!(limits(silence, replies), [0, 2_000, 1_000, 10_000]);
        assert_eq!(silence.limit(at(10_000)), Duration::ZERO);
    }

    #[test]
    fn connection_is_tested_a_second_after_its_latest_use() {
        let mut silence = SilenceTimer::new(false);
        silence.on_use(at(500));
        silence.on_use(at(400));

        let request = set(1, 2_000);
        let dial_time =
            |now| silence.dial_time(at(now), &connection(), &request, LeaseStage::Other);
        assert_eq!(dial_time(1_499), DialTime::AfterTimeout);
        assert_eq!(dial_time(1_500), DialTime::AfterTest(MAX_TEST_TIME));
        assert!(!silence.is_unused(at(31_499)));
        assert!(silence.is_unused(at(31_500)));
    }

    #[test]
    fn time_of_a_dial_counts_only_with_tls() {
        for (is_tls, expected) in [(true, 700), (false, 0)] {
            let silence = &mut SilenceTimer::new(is_tls);
            silence.on_dialled(at(0), Duration::from_millis(700));

            assert_eq!(limits(silence, [1, 1]), [expected; 2]);
        }
    }

    #[test]
    fn backoff_is_cut_short_by_a_lease_near_its_end_and_ends_with_a_reply() {
        let mut silence = SilenceTimer::new(false);
        let jitter = &mut Jitter::new(0);
        silence.on_replaced(at(0), jitter);
        silence.on_replaced(at(0), jitter);
        assert!(silence.limit(at(0)) >= Duration::from_secs(1));

        silence.on_renewal(at(0), at(600));
        silence.on_replaced(at(0), jitter);
        assert_eq!(silence.limit(at(599)), Duration::ZERO);
        assert!(silence.limit(at(600)) >= Duration::from_secs(1));

        silence.end_backoff();
        assert_eq!(silence.limit(at(0)), Duration::ZERO);
    }
}
