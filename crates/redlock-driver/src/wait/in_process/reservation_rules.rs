//! Keeps a caller of several resources from starving. No clock and no I/O.
//!
//! Such a caller waits for one resource at a time, and blocks no other. If other callers use its resources in turns, it
//! would go back and forth for ever. So when it has to go back to a resource, it *reserves* the one that it leaves: later
//! callers of its manager wait, and it keeps its place in the line of that resource.
//!
//! - A reservation lasts up to four times the caller's longest wait for the reserved resource, and a ttl at most. So a
//!   resource that is used for short times is reserved for short times, and the caller gets its turn at the resource
//!   with the shorter waits while it reserves the other.
//! - If a reserved resource is taken all the same, its holder has stayed. All reservations end, and the resource that the
//!   caller leaves stays free for others.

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
    /// `awaited` at the last call of [`end`](Self::end), and since when.
    timed: Option<(usize, Instant)>,
    end: Option<Instant>,
}

impl Reservation {
    pub(super) fn is_reserved(&self, index: usize) -> bool {
        self.reserved.contains(&index)
    }

    /// Notes that the caller has to wait for this resource.
    pub(super) fn wait_for(&mut self, index: usize) {
        let left = self.awaited.replace(index);
        if left == Some(index) {
            return;
        }
        if self.is_reserved(index) {
            self.clear();
        } else if self.waits.contains_key(&index) {
            self.reserved.extend(left);
        }
        self.waits.entry(index).or_default();
    }

    /// Returns when the reservations must be [cleared](Self::clear). To be called after each move.
    pub(super) fn end(&mut self, now: Instant, ttl: Duration) -> Option<Instant> {
        let awaited = self.awaited?;
        if let Some((left, since)) = self.timed.take_if(|(timed, _)| *timed != awaited) {
            let longest = self.waits.entry(left).or_default();
            *longest = now.saturating_since(since).max(*longest);
        }
        self.timed.get_or_insert((awaited, now));
        // Callers of two managers may each reserve what the other waits for. One of them then waits for an earlier name
        // than it reserves, and must give way soon.
        let span = |(index, wait): (&usize, &Duration)| {
            self.is_reserved(*index).then(|| {
                if *index < awaited {
                    wait.saturating_mul(4)
                } else {
                    *wait / 4
                }
            })
        };
        let end = now.saturating_add(self.waits.iter().filter_map(span).min()?.min(ttl));
        self.end = Some(self.end.map_or(end, |earlier| earlier.min(end)));
        self.end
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
        let (mut reservation, mut now) = (Reservation::default(), Instant::EPOCH);
        let span = |(index, millis): &(usize, u64)| {
            reservation.wait_for(*index);
            let (since, end) = (now, reservation.end(now, Duration::from_secs(10)));
            now = now.saturating_add(Duration::from_millis(*millis));
            end.filter(|end| *end <= now)
                .inspect(|_| reservation.clear());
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
