//! Keeps a caller of several resources from starving. No clock and no I/O.
//!
//! Such a caller waits for one resource at a time, and blocks no other. If other callers use its
//! resources in turns, it would go back and forth for ever. So when it has to go back to a
//! resource, it *reserves* the one that it leaves: later callers of its manager wait, and it keeps
//! its place in the line of that resource.
//!
//! - A reservation lasts up to four times the caller's longest wait for the reserved resource, and
//!   a ttl at most. So a resource that is used for short times is reserved for short times, and the
//!   caller gets its turn at the resource with the shorter waits while it reserves the other.
//! - If a reserved resource is taken all the same, its holder has stayed. All reservations end, and
//!   the resource that the caller leaves stays free for others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redlock_core::Instant;

/// The reservations of one caller. Its resources are numbered in the order of their names.
#[derive(Debug, Default)]
pub(super) struct Reservation {
    /// The resource that the caller waits for, or has waited for last.
    awaited: Option<usize>,
    /// The longest wait for each resource that the caller has waited for.
    waits: BTreeMap<usize, Duration>,
    reserved: BTreeSet<usize>,
    /// The wait that was under way at the last call of [`update_end`](Self::update_end).
    timed: Option<TimedWait>,
    end: Option<Instant>,
}

#[derive(Debug)]
struct TimedWait {
    index: usize,
    since: Instant,
}

impl Reservation {
    pub(super) fn is_reserved(&self, index: usize) -> bool {
        self.reserved.contains(&index)
    }

    /// Notes that the caller has to wait for this resource.
    pub(super) fn wait_for(&mut self, index: usize) {
        let previous = self.awaited.replace(index);
        if previous == Some(index) {
            return;
        }

        let goes_back = self.waits.contains_key(&index);
        if self.is_reserved(index) {
            self.clear();
        } else if goes_back && let Some(previous) = previous {
            self.reserved.insert(previous);
        }
        self.waits.entry(index).or_default();
    }

    /// Sets and returns when the reservations must be [cleared](Self::clear). To be called after
    /// each move.
    pub(super) fn update_end(&mut self, now: Instant, ttl: Duration) -> Option<Instant> {
        let awaited = self.awaited?;
        self.time_wait(now, awaited);

        let duration = self.max_duration(awaited)?.min(ttl);
        let end = now.saturating_add(duration);
        if self.end.is_none_or(|known| end < known) {
            self.end = Some(end);
        }
        self.end
    }

    /// Records the length of the last wait if the caller has moved, and starts to time the next.
    fn time_wait(&mut self, now: Instant, awaited: usize) {
        if let Some(ended) = self.timed.take_if(|timed| timed.index != awaited) {
            let longest = self.waits.entry(ended.index).or_default();
            *longest = now.saturating_since(ended.since).max(*longest);
        }

        self.timed.get_or_insert(TimedWait {
            index: awaited,
            since: now,
        });
    }

    /// Returns how long the shortest reservation may last. `None` if there is none.
    fn max_duration(&self, awaited: usize) -> Option<Duration> {
        let reserved = self
            .waits
            .iter()
            .filter(|(index, _)| self.is_reserved(**index));

        // Callers of two managers may each reserve what the other waits for, and then one must give
        // way. Resources are sorted by name, so exactly one of them reserves a later resource than
        // it awaits. That one gets the short time, and the other the long one.
        let durations = reserved.map(|(&index, &wait)| {
            if index < awaited {
                wait.saturating_mul(4)
            } else {
                wait / 4
            }
        });
        durations.min()
    }

    pub(super) fn clear(&mut self) {
        self.reserved.clear();
        self.end = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Waits for each resource for that many milliseconds. Returns for how long each move reserves.
    fn spans(waits: &[(usize, u64)]) -> Vec<Option<u128>> {
        let mut reservation = Reservation::default();
        let mut now = Instant::EPOCH;
        let span = |(index, millis): &(usize, u64)| {
            reservation.wait_for(*index);
            let since = now;
            let end = reservation.update_end(now, Duration::from_secs(10));

            now = now.saturating_add(Duration::from_millis(*millis));
            if end.is_some_and(|end| end <= now) {
                reservation.clear();
            }
            end.map(|end| end.saturating_since(since).as_millis())
        };
        waits.iter().map(span).collect()
    }

    #[test]
    fn busy_resource_beside_a_long_holder_is_never_reserved() {
        let spans = spans(&[
            (0, 40),
            (1, 5_000),
            (0, 40),
            (1, 5_000),
            (0, 40),
            (1, 5_000),
        ]);
        assert_eq!(spans, [None, None, Some(1_250), None, Some(1_250), None]);
    }

    #[test]
    fn reservation_outlasts_an_equal_wait_but_no_ttl() {
        assert_eq!(
            spans(&[(0, 900), (1, 900), (0, 900), (1, 900)]),
            [None, None, Some(225), Some(3_600)]
        );
        assert_eq!(
            spans(&[(1, 60_000), (0, 60_000), (1, 0)]),
            [None, None, Some(10_000)]
        );
    }
}
