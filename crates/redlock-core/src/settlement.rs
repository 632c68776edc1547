//! Decides how one client acquires several locks, without a deadlock with clients that want the same ones.

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::time::Instant;

/// Decides how one client acquires several locks: all of them, or none.
///
/// 1. It asks for all parts at the same time, and waits only for a moment. If each is free, that takes one round trip.
/// 2. If it got some of them, it keeps those, and waits for the others, but only for a short pause.
/// 3. Then it releases everything, and waits for the first of the missing parts. When it has that one, it asks for the
///    others as in step 2.
///
/// So no client waits for long while it holds something that another client wants. Each pause has a random length: of
/// two clients that hold what the other one wants, the first to give up leaves its parts to the other. This works
/// whatever the order in which clients number the locks. With the same order it is faster, because clients then wait
/// for the same part, and the one that gets it finds the others free.
///
/// It has no clock and does no I/O. The caller carries out each [`SettlementStep`], and reports the results. A caller
/// that goes away releases its leases and cancels its acquires.
///
/// ```
/// use core::time::Duration;
/// use redlock_core::{Instant, Settlement, SettlementStep};
///
/// let now = Instant::EPOCH;
/// let end = now.saturating_add(Duration::from_secs(5));
/// let mut settlement = Settlement::new(2, Duration::from_millis(200), end, 42);
/// let SettlementStep::Acquire { parts, until } = settlement.start(now) else { panic!() };
/// assert_eq!(parts, [0, 1]);
///
/// // Both are taken.
/// assert_eq!(settlement.refused(until, 1), SettlementStep::Wait);
/// assert_eq!(settlement.refused(until, 0), SettlementStep::StartOver { part: 0, until: end });
///
/// // Another client has released them.
/// assert!(matches!(settlement.acquired(until, 0), SettlementStep::Acquire { parts, .. } if parts == [1]));
/// assert_eq!(settlement.acquired(until, 1), SettlementStep::Done);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Settlement {
    parts: Vec<Part>,
    /// Whether this is the first step.
    first: bool,
    /// The next pause, without its random part.
    pause: Duration,
    longest_pause: Duration,
    end: Instant,
    /// When the current acquires stop trying.
    until: Instant,
    seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Part {
    Missing,
    /// An acquire is in progress.
    Requested,
    Held,
}

/// What the caller of a [`Settlement`] must do next.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[must_use = "the settlement does nothing by itself"]
pub enum SettlementStep {
    /// Wait for the next result.
    Wait,
    /// Start an acquire for each of these parts. They stop trying at `until`, but make at least one attempt.
    Acquire {
        /// The parts, in ascending order.
        parts: Vec<usize>,
        /// When to stop trying.
        until: Instant,
    },
    /// Release all leases and cancel all acquires. Then start an acquire for this part alone.
    StartOver {
        /// The part.
        part: usize,
        /// When to stop trying.
        until: Instant,
    },
    /// All parts are held. Check that each lease is still valid, and report those that are not with
    /// [`Settlement::lost`].
    Done,
    /// The time is over, and the part that was reported last is missing. Release all leases and cancel all acquires.
    Failed,
}

impl Settlement {
    /// Creates a settlement for this many parts, numbered from 0, that gives up at `end`.
    ///
    /// `longest_pause` is how long to wait for missing parts while others are held. The first pause is an eighth of it,
    /// and each one is a quarter longer than the one before. Short ones save time, and the growth makes sure that a
    /// pause soon exceeds the time in which another client can take over a lock. A random 0 to 50 % is added to each.
    /// `seed` determines that, and should differ between clients.
    #[must_use]
    pub fn new(parts: usize, longest_pause: Duration, end: Instant, seed: u64) -> Self {
        let (parts, pause) = (vec![Part::Missing; parts], longest_pause / 8);
        Self { parts, first: true, pause, longest_pause, end, until: end, seed }
    }

    /// Starts to acquire all parts.
    pub fn start(&mut self, now: Instant) -> SettlementStep {
        self.request_missing(now, self.longest_pause / 50)
    }

    /// Reports that a part was acquired.
    pub fn acquired(&mut self, now: Instant, part: usize) -> SettlementStep {
        self.set(part, Part::Held);
        self.next_step(now)
    }

    /// Reports that a part was not acquired in the given time.
    pub fn refused(&mut self, now: Instant, part: usize) -> SettlementStep {
        self.set(part, Part::Missing);
        if self.is_over(now) {
            return SettlementStep::Failed;
        }
        if self.first {
            return self.next_step(now);
        }
        self.pause = self.pause.saturating_add(self.pause / 4).min(self.longest_pause);
        self.start_over()
    }

    /// Reports that the lease of a part was lost before all were held.
    pub fn lost(&mut self, now: Instant, part: usize) -> SettlementStep {
        if now < self.until {
            self.set(part, Part::Requested);
            return SettlementStep::Acquire { parts: vec![part], until: self.until };
        }
        self.set(part, Part::Missing);
        if self.is_over(now) { SettlementStep::Failed } else { self.start_over() }
    }

    /// Whether no further acquire may start. An attempt may take longer than its acquire was to try.
    fn is_over(&self, now: Instant) -> bool {
        self.until.max(now) >= self.end
    }

    fn set(&mut self, part: usize, state: Part) {
        if let Some(part) = self.parts.get_mut(part) {
            *part = state;
        }
    }

    fn next_step(&mut self, now: Instant) -> SettlementStep {
        if self.parts.contains(&Part::Requested) {
            return SettlementStep::Wait;
        }
        self.first = false;
        if !self.parts.contains(&Part::Missing) {
            SettlementStep::Done
        } else if self.parts.contains(&Part::Held) {
            self.request_missing(now, self.pause)
        } else {
            self.start_over()
        }
    }

    /// Waits for the first part that is not held, and for nothing else.
    fn start_over(&mut self) -> SettlementStep {
        let part = self.parts.iter().position(|part| *part != Part::Held).unwrap_or_default();
        self.parts.fill(Part::Missing);
        self.set(part, Part::Requested);
        self.first = false;
        self.until = self.end;
        SettlementStep::StartOver { part, until: self.end }
    }

    fn request_missing(&mut self, now: Instant, pause: Duration) -> SettlementStep {
        let mut parts = Vec::new();
        for (index, part) in self.parts.iter_mut().enumerate().filter(|(_, part)| **part == Part::Missing) {
            *part = Part::Requested;
            parts.push(index);
        }
        // At most half of the time that is left, with the random part. So there is time to start over.
        let pause = pause.max(MIN_PAUSE).min(self.end.saturating_since(now) / 3);
        self.until = if pause < MIN_PAUSE { self.end } else { now.saturating_add(self.jittered(now, pause)) };
        SettlementStep::Acquire { parts, until: self.until }
    }

    /// Returns `pause` plus a uniform random 0 to 50 % of it.
    fn jittered(&self, now: Instant, pause: Duration) -> Duration {
        let half = u64::try_from(pause.as_nanos() / 2).unwrap_or(u64::MAX);
        let mut random = SmallRng::seed_from_u64(self.seed ^ now.since_epoch().as_nanos() as u64);
        pause.saturating_add(Duration::from_nanos(random.random_range(0..=half)))
    }
}

/// A shorter pause is shorter than a round trip.
const MIN_PAUSE: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::*;

    const LONGEST: Duration = Duration::from_millis(200);

    fn at(millis: u64) -> Instant {
        Instant::from_epoch(Duration::from_millis(millis))
    }

    fn until(step: SettlementStep) -> Instant {
        match step {
            SettlementStep::Acquire { until, .. } | SettlementStep::StartOver { until, .. } => until,
            SettlementStep::Wait | SettlementStep::Done | SettlementStep::Failed => panic!("{step:?}"),
        }
    }

    #[test]
    fn failure_after_the_end_starts_no_further_acquire() {
        let end = Instant::from_epoch(Duration::from_millis(100));
        let mut settlement = Settlement::new(1, Duration::from_millis(200), end, 1);
        assert!(
            matches!(settlement.start(Instant::EPOCH), SettlementStep::Acquire { until, .. } if until < end)
        );
        assert_eq!(settlement.clone().refused(end, 0), SettlementStep::Failed);
        assert_eq!(settlement.acquired(end, 0), SettlementStep::Done);
        assert_eq!(settlement.lost(end, 0), SettlementStep::Failed);
    }

    #[test]
    fn pauses_grow_and_have_a_random_part() {
        let mut first = Vec::new();
        for seed in 0..100 {
            let mut settlement = Settlement::new(2, LONGEST, at(1_000_000), seed);
            assert!(until(settlement.start(at(0))) <= at(6), "it does not wait for several parts");
            assert_eq!(settlement.refused(at(0), 0), SettlementStep::Wait);
            let mut step = settlement.acquired(at(0), 1);
            let mut pauses = Vec::new();
            for missing in (0..20).map(|round| round % 2) {
                pauses.push(until(step).since_epoch());
                let start_over = SettlementStep::StartOver { part: missing, until: at(1_000_000) };
                assert_eq!(settlement.refused(at(0), missing), start_over);
                step = settlement.acquired(at(0), missing);
            }
            assert!(pauses[0] >= LONGEST / 8 && pauses[0] <= LONGEST * 3 / 16, "{pauses:?}");
            assert!(pauses[19] >= LONGEST && pauses[19] <= LONGEST * 3 / 2, "{pauses:?}");
            first.push(pauses[0]);
        }
        first.sort_unstable();
        first.dedup();
        assert!(first.len() > 90, "clients have different pauses");
    }

    #[test]
    fn client_without_a_lease_waits_for_one_part() {
        let mut settlement = Settlement::new(3, LONGEST, at(1_000), 1);
        let _ = settlement.start(at(0));
        assert_eq!(settlement.refused(at(1), 2), SettlementStep::Wait);
        assert_eq!(settlement.refused(at(1), 0), SettlementStep::Wait);
        assert_eq!(settlement.refused(at(1), 1), SettlementStep::StartOver { part: 0, until: at(1_000) });
    }

    #[test]
    fn short_time_is_enough_to_start_over() {
        let mut settlement = Settlement::new(2, LONGEST, at(30), 1);
        assert!(until(settlement.start(at(0))) <= at(6));
        assert_eq!(settlement.acquired(at(1), 1), SettlementStep::Wait);
        let pause_end = until(settlement.refused(at(3), 0));
        assert!(pause_end >= at(12) && pause_end <= at(17));
        assert_eq!(settlement.refused(pause_end, 0), SettlementStep::StartOver { part: 0, until: at(30) });
        assert_eq!(until(settlement.acquired(at(29), 0)), at(30), "no time is left for another pause");
        assert_eq!(settlement.refused(at(30), 1), SettlementStep::Failed);
    }

    #[test]
    fn without_time_there_is_one_attempt() {
        let mut settlement = Settlement::new(3, LONGEST, at(5), 1);
        assert_eq!(settlement.start(at(5)), SettlementStep::Acquire { parts: vec![0, 1, 2], until: at(5) });
        assert_eq!(settlement.acquired(at(6), 2), SettlementStep::Wait);
        assert_eq!(settlement.refused(at(6), 0), SettlementStep::Failed);
    }

    #[test]
    fn zero_pause_does_not_hold_leases_for_ever() {
        let mut settlement = Settlement::new(2, Duration::ZERO, Instant::from_epoch(Duration::MAX), 1);
        assert!(until(settlement.start(at(0))) <= at(2));
        assert_eq!(settlement.acquired(at(0), 0), SettlementStep::Wait);
        assert!(until(settlement.refused(at(0), 1)) <= at(2));
    }

    #[test]
    fn lost_part_is_acquired_again_while_there_is_time() {
        let mut settlement = Settlement::new(2, LONGEST, at(1_000), 1);
        let pause_end = until(settlement.start(at(0)));
        assert_eq!(settlement.acquired(at(1), 0), SettlementStep::Wait);
        assert_eq!(settlement.acquired(at(2), 1), SettlementStep::Done);
        assert_eq!(settlement.lost(at(3), 0), SettlementStep::Acquire { parts: vec![0], until: pause_end });
        assert_eq!(settlement.acquired(pause_end, 0), SettlementStep::Done);
        assert_eq!(settlement.lost(pause_end, 1), SettlementStep::StartOver { part: 1, until: at(1_000) });
    }
}
