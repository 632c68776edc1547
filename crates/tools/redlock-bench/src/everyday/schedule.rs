//! Decides when a program connects, calls and ends.

use std::ops::Range;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use tokio::time::{Instant, sleep_until};

#[derive(Clone, Copy)]
pub(super) struct Schedule {
    start: Instant,
    /// The share of an interval by which calls are shifted, so that not all programs call at once.
    phase: f64,
}

impl Schedule {
    pub(super) fn starting_now() -> Self {
        Self {
            start: Instant::now(),
            phase: 0.0,
        }
    }

    pub(super) const fn with_phase(self, phase: f64) -> Self {
        Self { phase, ..self }
    }

    /// Returns when the program connects: after the relays have started, and before any fault.
    pub(super) fn connect_at(self) -> Instant {
        self.start + WARM_UP.mul_f64(0.1 + 0.6 * self.phase)
    }

    /// Returns the time in which faults happen and calls begin.
    pub(super) fn span(self) -> Range<Instant> {
        let start = self.start + WARM_UP;
        start..start + LENGTH
    }

    /// Returns when the keys that are left are counted.
    pub(super) fn end(self) -> Instant {
        self.span().end + CLEAN_UP
    }

    /// Yields the number of each call when it is due. The times are fixed, so that a slow client
    /// meets as many faults as a quick one.
    pub(super) fn calls(self, interval: Duration) -> impl Stream<Item = u32> {
        let first = self.span().start + interval.mul_f64(self.phase);
        let count = LENGTH.div_duration_f64(interval) as u32;

        stream::iter(0..count).then(move |number| async move {
            sleep_until(first + interval * number).await;
            number
        })
    }
}

const WARM_UP: Duration = Duration::from_secs(3);
const LENGTH: Duration = Duration::from_secs(60);

/// Outlasts a renewed lease or a claim, so that the effects of the last fault show.
const CLEAN_UP: Duration = Duration::from_secs(12);
