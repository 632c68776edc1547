//! Pauses the attempts of a manager if even a few of them get late replies. No I/O.
//!
//! A server that many clients share may not manage one attempt of each within a timeout. Then no
//! window is small enough, and the clients must take turns.

use std::time::Duration;

use redlock_core::Instant;

/// The backoff after replies that have come after their timeouts.
///
/// A single stall causes no pause, and neither does a server that does not reply at all.
pub(super) struct LateBackoff {
    /// The late replies in a row, of which each attempt was sent after the previous reply.
    late_rounds: u32,
    /// When the last of them was read.
    read_at: Instant,
    /// How long it has taken.
    took: Duration,
    paused_until: Instant,
}

impl LateBackoff {
    pub(super) const fn new() -> Self {
        Self {
            late_rounds: 0,
            read_at: Instant::EPOCH,
            took: Duration::ZERO,
            paused_until: Instant::EPOCH,
        }
    }

    /// Returns until when an attempt with this timeout has to pause.
    #[inline]
    pub(super) fn paused_until(&self, now: Instant, timeout: Duration) -> Option<Instant> {
        let must_pause = now < self.paused_until && timeout <= self.took;
        must_pause.then_some(self.paused_until)
    }

    /// Notes a reply that has come within its timeout.
    #[inline]
    pub(super) fn on_timely_reply(&mut self) {
        self.late_rounds = 0;
    }

    /// Takes a late reply to an attempt. Returns the end of the pause that it begins, if any.
    pub(super) fn on_late_reply(
        &mut self,
        now: Instant,
        sent_at: Instant,
        random: u64,
    ) -> Option<Instant> {
        // This attempt has waited in the same backlog as the last one that was counted.
        if sent_at < self.read_at {
            return None;
        }

        if sent_at.saturating_since(self.read_at) > MAX_AGE {
            self.late_rounds = 0;
        }

        self.late_rounds = self.late_rounds.saturating_add(1);
        self.read_at = now;
        self.took = now.saturating_since(sent_at);
        if self.late_rounds == 1 {
            return None;
        }

        let shortest = self
            .took
            .saturating_mul(self.late_rounds)
            .min(MAX_PAUSE / 2);
        let jitter = shortest / 256 * u32::from(random as u8);
        self.paused_until = now.saturating_add(shortest + jitter);
        Some(self.paused_until)
    }
}

/// A manager may notice this much later that its server has caught up.
const MAX_PAUSE: Duration = Duration::from_secs(5);

/// An older late reply belongs to another stall.
const MAX_AGE: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(500);

    fn at(millis: u64) -> Instant {
        Instant::from_epoch(Duration::from_millis(millis))
    }

    #[test]
    fn single_stalls_cause_no_pause() {
        let mut backoff = LateBackoff::new();
        assert_eq!(backoff.on_late_reply(at(3_000), at(0), 0), None);
        assert_eq!(backoff.on_late_reply(at(3_001), at(1_000), 0), None);

        backoff.on_timely_reply();
        assert_eq!(backoff.on_late_reply(at(9_000), at(6_000), 0), None);
        assert_eq!(backoff.on_late_reply(at(63_000), at(60_000), 0), None);
    }

    #[test]
    fn pauses_grow_and_spare_attempts_that_have_enough_time() {
        let mut backoff = LateBackoff::new();
        let ends = [0, 1_000, 3_000].map(|sent| backoff.on_late_reply(at(sent + 600), at(sent), 0));
        assert_eq!(ends, [None, Some(at(2_800)), Some(at(5_400))]);

        assert_eq!(backoff.paused_until(at(5_399), TIMEOUT), Some(at(5_400)));
        assert_eq!(backoff.paused_until(at(5_399), 2 * TIMEOUT), None);
        assert_eq!(backoff.paused_until(at(5_400), TIMEOUT), None);
    }
}
