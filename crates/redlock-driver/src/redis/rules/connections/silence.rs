//! Decides how long a connection may be silent before the node opens another one.
//!
//! A server that is behind replies late. If each late reply made each client dial and copy its
//! releases, the server would stay behind. So the limit follows the replies and backs off without
//! them, as TCP's retransmission timer does (RFC 6298).

use std::time::Duration;

use redlock_core::Instant;

use super::age::MAX_LIFETIME;
use crate::redis::connect::backoff;
use crate::redis::rules::jitter::Jitter;

/// How long a connection may be silent, however short the timeouts of its requests are.
///
/// It is about zero while the server replies promptly, and at most [`MAX_LIMIT`].
pub(crate) struct SilenceLimit {
    limit: Duration,
    /// When the limit is too old to say anything about the server.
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

impl SilenceLimit {
    pub(crate) fn new(is_tls: bool) -> Self {
        Self {
            limit: Duration::ZERO,
            expires_at: Instant::EPOCH,
            round_trip: MAX_ROUND_TRIP,
            handshake: is_tls.then_some(Duration::ZERO),
            replacements: 0,
            has_release: false,
            lease_ends_at: Instant::EPOCH,
        }
    }

    /// Returns the limit at this time.
    #[inline]
    pub(crate) fn at(&self, now: Instant) -> Duration {
        if self.is_server_silent() && now < self.lease_ends_at {
            self.limit.min(self.handshake.unwrap_or_default())
        } else if now < self.expires_at {
            self.limit
        } else {
            Duration::ZERO
        }
    }

    /// Returns the limit unless a new request asks for another connection. While the server is
    /// silent, the clean-up of failed attempts is not worth as many connections.
    pub(crate) fn without_new_request(&self, now: Instant) -> Duration {
        let can_wait = self.is_server_silent() && !self.has_release;
        let factor = if can_wait { 4 } else { 1 };
        (self.at(now) * factor).min(MAX_LIMIT)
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

    /// Takes the time of a dial that has succeeded.
    pub(crate) fn on_dialled(&mut self, now: Instant, took: Duration) {
        if let Some(handshake) = &mut self.handshake {
            *handshake = took;
            self.set(now, self.at(now).max(took));
        }
    }

    /// Gives the successor of a silent connection more time, because the server may be the cause.
    pub(crate) fn on_replaced(&mut self, now: Instant, jitter: &mut Jitter) {
        self.replacements = self.replacements.saturating_add(1);

        let pause = backoff::after_silence(self.replacements, jitter.draw());
        self.set(now, self.at(now).max(pause));
    }

    /// Takes the time of a reply on any connection. A prompt one halves the limit.
    #[inline]
    pub(crate) fn on_reply(&mut self, now: Instant, took: Duration) {
        self.round_trip = self.round_trip.min(took);
        let lateness = took - self.round_trip;

        let limit = lateness.saturating_mul(2).max(self.at(now) / 2);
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

    /// Notes the release of a lease that was held.
    pub(crate) const fn on_release(&mut self) {
        self.has_release = true;
    }

    /// Leaves a lease that is being renewed enough of its validity for a try on a new connection.
    pub(crate) fn on_renewal(&mut self, now: Instant, valid_until: Instant) {
        let validity_left = valid_until.saturating_since(now);
        self.limit = self.limit.min(validity_left / 2);

        if validity_left < NEAR_END {
            self.lease_ends_at = self.lease_ends_at.max(valid_until);
        }
    }

    #[inline]
    fn set(&mut self, now: Instant, limit: Duration) {
        self.limit = limit.min(MAX_LIMIT);
        self.expires_at = now.saturating_add(MAX_LIFETIME);
    }
}

/// A lease with less validity would not outlast two pauses of the backoff.
const NEAR_END: Duration = Duration::from_secs(4);

const MAX_LIMIT: Duration = Duration::from_secs(10);

/// If even the quickest reply takes longer, the rest counts as a backlog and not as distance.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::rules::testing::at;

    fn limits<const N: usize>(silence: &mut SilenceLimit, replies: [u64; N]) -> [u128; N] {
        replies.map(|took| {
            silence.on_reply(at(0), Duration::from_millis(took));
            silence.at(at(0)).as_millis()
        })
    }

    #[test]
    fn limit_follows_the_backlog_and_not_the_distance() {
        let silence = &mut SilenceLimit::new(false);

        let replies = [150, 1_150, 150, 60_000];
        assert_eq!(limits(silence, replies), [0, 2_000, 1_000, 10_000]);
        assert_eq!(silence.at(at(30_000)), Duration::ZERO);
    }

    #[test]
    fn time_of_a_dial_counts_only_with_tls() {
        for (is_tls, expected) in [(true, 700), (false, 0)] {
            let silence = &mut SilenceLimit::new(is_tls);
            silence.on_dialled(at(0), Duration::from_millis(700));

            assert_eq!(limits(silence, [1, 1]), [expected; 2]);
        }
    }

    #[test]
    fn backoff_is_cut_short_by_a_lease_near_its_end_and_ends_with_a_reply() {
        let mut silence = SilenceLimit::new(false);
        let jitter = &mut Jitter::new(0);
        silence.on_replaced(at(0), jitter);
        silence.on_replaced(at(0), jitter);
        assert!(silence.at(at(0)) >= Duration::from_secs(1));

        silence.on_renewal(at(0), at(600));
        silence.on_replaced(at(0), jitter);
        assert_eq!(silence.at(at(599)), Duration::ZERO);
        assert!(silence.at(at(600)) >= Duration::from_secs(1));

        silence.end_backoff();
        assert_eq!(silence.at(at(0)), Duration::ZERO);
    }
}
