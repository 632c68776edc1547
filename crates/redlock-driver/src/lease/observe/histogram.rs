//! Measures how long callers wait for leases, and hold them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use redlock_core::{Event, Instant, NotAcquiredReason};

/// Counts durations in buckets from a millisecond to an hour.
///
/// ```
/// # fn example(stats: redlock_driver::Stats) {
/// println!("{} calls have waited {:?} in all", stats.waited.count(), stats.waited.sum());
/// for (bound, count) in stats.waited.buckets() {
///     println!("{count} of them at most {bound:?}");
/// }
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    /// The last is for durations above all bounds.
    counts: [u64; BOUNDS_MILLIS.len() + 1],
    sum: Duration,
}

impl Histogram {
    /// The number of durations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of all durations, each in whole microseconds.
    #[must_use]
    pub const fn sum(&self) -> Duration {
        self.sum
    }

    /// Iterates over ascending bounds, each with the number of all durations up to and including
    /// it, as Prometheus counts them. Longer durations are only in [`count`](Self::count). Another
    /// version may have other bounds.
    pub fn buckets(&self) -> impl Iterator<Item = (Duration, u64)> + use<> {
        BOUNDS_MILLIS
            .into_iter()
            .zip(self.counts)
            .scan(0, |total, (bound, count)| {
                *total += count;
                Some((Duration::from_millis(bound), *total))
            })
    }
}

const BOUNDS_MILLIS: [u64; 18] = [
    1, 2, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 30_000, 60_000, 300_000,
    900_000, 3_600_000,
];

#[derive(Debug, Default)]
pub(crate) struct AtomicHistogram {
    counts: [AtomicU64; BOUNDS_MILLIS.len() + 1],
    micros: AtomicU64,
}

impl AtomicHistogram {
    pub(crate) fn record(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_MILLIS
            .iter()
            .take_while(|bound| **bound * 1_000 < micros)
            .count();
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.micros.fetch_add(micros, Ordering::Relaxed);
    }

    pub(crate) fn snapshot(&self) -> Histogram {
        Histogram {
            counts: self
                .counts
                .each_ref()
                .map(|count| count.load(Ordering::Relaxed)),
            sum: Duration::from_micros(self.micros.load(Ordering::Relaxed)),
        }
    }
}

/// The times of the leases of a manager.
#[derive(Debug, Default)]
pub(crate) struct Times {
    pub(crate) waited: AtomicHistogram,
    pub(crate) held: AtomicHistogram,
}

/// Measures the times of one lease, with the readings of the clock that its machine gets anyway.
/// The default is stopped.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stopwatch {
    /// When the call began, and later when the lease was acquired. `None` when it has ended.
    since: Option<Instant>,
    /// False while the lease is one of several that a call tries, and the caller has not got it.
    is_counted: bool,
}

impl Stopwatch {
    /// Starts at `now`, or with the call that this lease is a part of.
    pub(crate) fn start(now: Instant, part_of: Option<Instant>) -> Self {
        Self {
            since: Some(part_of.unwrap_or(now)),
            is_counted: part_of.is_none(),
        }
    }

    pub(crate) const fn is_counted(self) -> bool {
        self.is_counted
    }

    pub(crate) const fn set_counted(&mut self) {
        self.is_counted = true;
    }

    pub(crate) const fn is_running(self) -> bool {
        self.since.is_some()
    }

    pub(crate) const fn since(self) -> Option<Instant> {
        self.since
    }

    pub(crate) fn elapsed(self, now: Instant) -> Duration {
        self.since
            .map_or(Duration::ZERO, |since| now.saturating_since(since))
    }

    /// Returns the time that ends with this event, and counts it.
    pub(crate) fn on_event(
        &mut self,
        now: Instant,
        event: &Event,
        times: &Times,
    ) -> Option<Duration> {
        match event {
            Event::Acquired { .. } => {
                let waited = self.stop(now, &times.waited)?;
                // From here on, it measures how long the lease is held.
                self.since = Some(now);
                Some(waited)
            }
            Event::AcquireFailed(failure) => {
                // A call that is dropped while it waits for its permit has no event. To be
                // consistent, no dropped call is counted.
                if failure.reason == NotAcquiredReason::Cancelled {
                    self.is_counted = false;
                }
                self.stop(now, &times.waited)
            }
            Event::Lost { .. } | Event::Released(_) | Event::ReleaseFailed(_) => {
                self.stop(now, &times.held)
            }
            // The other events, such as renewals, end neither the wait nor the lease.
            _ => None,
        }
    }

    /// Returns the time, and counts it, unless it has ended before.
    pub(crate) fn stop(&mut self, now: Instant, histogram: &AtomicHistogram) -> Option<Duration> {
        let time = now.saturating_since(self.since.take()?);
        if self.is_counted {
            histogram.record(time);
        }
        Some(time)
    }
}
