//! Decides how long a node waits for a late reply before it opens another connection.
//!
//! A server that is busy with TLS handshakes replies late. If each late reply caused a handshake,
//! it would stay busy.

use std::time::Duration;

use redlock_core::Instant;

use super::age::MAX_LIFETIME;
use crate::redis::connect::backoff;

/// The delay of a dial while a reply is late: as long as the server has lately taken for a dial, or
/// twice as long as for a reply. It is zero without TLS, and at most [`backoff::BACKGROUND`].
#[derive(Default)]
pub(crate) struct DialDelay {
    is_tls: bool,
    longest: Option<MeasuredDelay>,
}

struct MeasuredDelay {
    delay: Duration,
    expires_at: Instant,
}

impl DialDelay {
    pub(crate) const fn new(is_tls: bool) -> Self {
        Self {
            is_tls,
            longest: None,
        }
    }

    pub(crate) fn on_dialled(&mut self, now: Instant, took: Duration) {
        if self.is_tls {
            self.raise(now, took);
        }
    }

    #[inline]
    pub(crate) fn on_reply(&mut self, now: Instant, took: Duration) {
        if self.is_tls {
            self.raise(now, took.saturating_mul(2));
        }
    }

    /// Returns the delay at this time.
    pub(crate) fn at(&self, now: Instant) -> Duration {
        match &self.longest {
            Some(longest) if now < longest.expires_at => longest.delay,
            _ => Duration::ZERO,
        }
    }

    fn raise(&mut self, now: Instant, delay: Duration) {
        let delay = delay.min(backoff::BACKGROUND);
        if delay >= self.at(now) {
            let expires_at = now.saturating_add(MAX_LIFETIME);
            self.longest = Some(MeasuredDelay { delay, expires_at });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::rules::testing::at;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn longest_delay_counts_for_one_lifetime() {
        let mut delay = DialDelay::new(true);
        delay.on_reply(at(0), SECOND);
        delay.on_dialled(at(1), SECOND);

        assert_eq!(delay.at(at(29_999)), 2 * SECOND);
        assert_eq!(delay.at(at(30_000)), Duration::ZERO);
    }

    #[test]
    fn delay_is_bounded_and_needs_tls() {
        for (is_tls, expected) in [(true, backoff::BACKGROUND), (false, Duration::ZERO)] {
            let mut delay = DialDelay::new(is_tls);
            delay.on_dialled(at(0), 60 * SECOND);
            delay.on_reply(at(0), SECOND);
            assert_eq!(delay.at(at(0)), expected);
        }
    }
}
