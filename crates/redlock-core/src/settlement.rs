//! Decides how one client acquires several locks, without a deadlock with clients that want the
//! same ones.
//!
//! Each of the locks is a *part*. A client is *in order* if it holds no part with a higher number
//! than one that it lacks.

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use crate::random::random_up_to;
use crate::time::Instant;

/// Decides how one client acquires several locks: all of them, or none.
///
/// 1. It makes one attempt for all parts at the same time. If each is free, that takes one round
///    trip.
/// 2. Otherwise it takes them in the order of their numbers. So all clients wait for the first
///    part, and the one that gets it finds the others free.
/// 3. While it holds parts, it waits for the next only for a pause. Then it releases everything,
///    and waits for the part that was missing. When it has that one, it asks for the others as in
///    step 2.
///
/// So no client waits for long while it holds something that another client wants. Of two clients
/// that hold what the other one wants, the one that has a part out of order gives up first. Clients
/// may also number the locks differently. That is slower: then the random length of the pauses
/// decides.
///
/// It has no clock and does no I/O. The caller carries out each [`SettlementStep`], and reports the
/// results. A caller that goes away releases its leases and cancels its acquires.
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
/// let step = settlement.acquired(until, 0);
/// assert!(matches!(step, SettlementStep::Acquire { parts, .. } if parts == [1]));
/// assert_eq!(settlement.acquired(until, 1), SettlementStep::Done);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Settlement {
    parts: Vec<Part>,
    /// How many parts are requested.
    requested: usize,
    /// Whether this is the first step.
    first: bool,
    /// Grows each time that the client has waited in vain with its parts in order.
    backoff: Duration,
    longest_pause: Duration,
    /// How long the pause of a client may become that waits in vain again and again.
    longest_hold: Duration,
    /// All clients are known to number these locks alike.
    has_common_order: bool,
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
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum SettlementStep {
    /// Wait for the next result.
    Wait,
    /// Start an acquire for each of these parts. They stop trying at `until`, but make at least one
    /// attempt.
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
    /// The time is over, and the part that was reported last is missing. Release all leases and
    /// cancel all acquires.
    Failed,
}

impl Settlement {
    /// Creates a settlement for this many parts, numbered from 0, that gives up at `end`.
    ///
    /// `longest_pause` is how long to wait for missing parts while others are held. A random 0 to
    /// 50 % is added. `seed` determines that, and should differ between clients.
    #[must_use]
    pub fn new(parts: usize, longest_pause: Duration, end: Instant, seed: u64) -> Self {
        Self {
            parts: vec![Part::Missing; parts],
            requested: 0,
            first: false,
            backoff: Duration::ZERO,
            longest_pause,
            longest_hold: longest_pause,
            has_common_order: false,
            end,
            until: end,
            seed,
        }
    }

    /// Lets the pause grow up to `longest_hold`, so that clients that want only one of the locks do
    /// not starve this one. It grows slowly unless all clients number the locks alike, because a
    /// deadlock lasts as long. Not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn growing(self, longest_hold: Duration, has_common_order: bool) -> Self {
        Self {
            longest_hold,
            has_common_order,
            ..self
        }
    }

    /// Starts to acquire all parts.
    pub fn start(&mut self, now: Instant) -> SettlementStep {
        self.first = true;
        self.request_missing(usize::MAX, now.min(self.end))
    }

    /// Takes the first step again, after the caller has given up all parts. For `redlock-driver`, and
    /// not part of the API.
    #[doc(hidden)]
    pub fn restart(&mut self, now: Instant) {
        self.parts.fill(Part::Missing);
        self.requested = 0;
        let _ = self.start(now);
    }

    /// Starts with step 2, for a client that knows of contention. Not part of the API.
    #[doc(hidden)]
    pub fn start_in_order(&mut self) -> SettlementStep {
        self.start_over()
    }

    /// Returns when to start the acquire of a [`SettlementStep::StartOver`]. Not part of the API.
    ///
    /// If clients number the locks differently, each lock has a line of its own, and a part that is
    /// given up goes to the next in its line. So clients that fail again and again stay away, until
    /// few enough are left.
    #[doc(hidden)]
    #[must_use]
    pub fn resume_at(&self, now: Instant) -> Instant {
        let longest = self
            .backoff
            .saturating_sub(self.longest_pause)
            .min(self.end.saturating_since(now) / 3);
        if self.has_common_order {
            now
        } else {
            now.saturating_add(self.random_up_to(now, longest))
        }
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
            // The first step asks for all parts at once. What follows depends on all its results.
            return self.next_step(now);
        }

        // The client has held parts in order, and waited in vain for the next. Next time it holds
        // them for longer.
        if self.is_in_order() && self.parts.contains(&Part::Held) {
            let pause = self.longest_pause;
            self.backoff = self
                .backoff
                .saturating_mul(4)
                .clamp(pause / 4, pause.saturating_mul(64));
        }
        self.start_over()
    }

    /// Reports that the lease of a part was lost before all were held.
    pub fn lost(&mut self, now: Instant, part: usize) -> SettlementStep {
        // While the current acquires still try, the lost part joins them.
        if now < self.until {
            self.set(part, Part::Requested);
            return SettlementStep::Acquire {
                parts: vec![part],
                until: self.until,
            };
        }

        self.set(part, Part::Missing);
        if self.is_over(now) {
            SettlementStep::Failed
        } else {
            self.start_over()
        }
    }

    /// Whether no further acquire may start. An attempt may take longer than its acquire was to
    /// try.
    fn is_over(&self, now: Instant) -> bool {
        self.until.max(now) >= self.end
    }

    fn set(&mut self, part: usize, state: Part) {
        if let Some(part) = self.parts.get_mut(part) {
            self.requested -= usize::from(*part == Part::Requested);
            self.requested += usize::from(state == Part::Requested);
            *part = state;
        }
    }

    /// Whether no part is held behind one that is not.
    fn is_in_order(&self) -> bool {
        self.parts.is_sorted_by_key(|part| *part != Part::Held)
    }

    /// Decides how to go on once all requested parts have their result.
    fn next_step(&mut self, now: Instant) -> SettlementStep {
        if self.requested > 0 {
            return SettlementStep::Wait;
        }

        let first = core::mem::take(&mut self.first);
        if !self.parts.contains(&Part::Missing) {
            return SettlementStep::Done;
        }
        if !self.parts.contains(&Part::Held) {
            return self.start_over();
        }

        // The wait for a missing part must leave time to start over. So the pause is at most a
        // third of the time that is left, or half of it with the jitter. If that is too short for a
        // round trip, this wait is the last, and gets all the time.
        let left = self.end.saturating_since(now);
        let max_pause = left / 3;
        let until = if max_pause < MIN_PAUSE {
            self.end
        } else {
            let pause = self.pause_while_holding(first).min(max_pause);
            let jitter = self.random_up_to(now, pause / 2);
            now.saturating_add(pause + jitter)
        };

        // Asking for one part after the other keeps the order, but takes a round trip for each.
        // With little time or many parts, that could outlast `end` or the ttl of the held parts, so
        // all missing parts are requested together.
        let one_by_one = left > self.longest_pause && self.parts.len() <= MAX_ONE_BY_ONE;
        let max_parts = if one_by_one { 1 } else { usize::MAX };
        self.request_missing(max_parts, until)
    }

    /// Returns how long to keep the held parts while waiting for a missing one.
    fn pause_while_holding(&self, after_first_step: bool) -> Duration {
        if self.is_in_order() {
            // Clients with a common order cannot deadlock, so their pause may grow much faster.
            let grown = if self.has_common_order {
                self.backoff.saturating_mul(8)
            } else {
                self.backoff / 8
            };
            grown
                .min(self.longest_hold)
                .max(self.longest_pause)
                .max(MIN_PAUSE)
        } else if after_first_step && !self.has_common_order {
            // The other client may be out of order too, by its own numbers. If both gave up at
            // once, neither would win.
            self.longest_pause / 8
        } else {
            // A part is held behind a missing one, so a long wait could block a client that keeps
            // the order. While `backoff` is small, the pause is zero and allows one attempt. It
            // grows when the settlement has to start over again and again: then the held part is
            // seldom free, and is worth keeping for longer.
            self.backoff
                .saturating_sub(self.longest_pause / 4)
                .min(self.longest_pause / 2)
        }
    }

    /// Returns the step that gives up all parts, and waits only for the first that was not held.
    fn start_over(&mut self) -> SettlementStep {
        let part = self
            .parts
            .iter()
            .position(|part| *part != Part::Held)
            .unwrap_or_default();

        self.parts.fill(Part::Missing);
        self.requested = 0;
        self.set(part, Part::Requested);
        self.first = false;
        self.until = self.end;
        SettlementStep::StartOver {
            part,
            until: self.end,
        }
    }

    /// Requests the first missing parts, this many at most.
    fn request_missing(&mut self, most: usize, until: Instant) -> SettlementStep {
        let missing = (0..self.parts.len()).filter(|part| self.parts[*part] == Part::Missing);
        let parts: Vec<_> = missing.take(most).collect();
        parts
            .iter()
            .for_each(|part| self.set(*part, Part::Requested));
        self.until = until;
        SettlementStep::Acquire { parts, until }
    }

    /// Returns a uniform random duration from zero to `span`.
    fn random_up_to(&self, now: Instant, span: Duration) -> Duration {
        random_up_to(span, self.seed ^ now.since_epoch().as_nanos() as u64)
    }
}

/// The most parts that are acquired one after the other. With more, all that are missing are
/// requested together.
const MAX_ONE_BY_ONE: usize = 8;

/// A shorter pause is shorter than a round trip.
const MIN_PAUSE: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use core::assert_matches;

    use super::*;

    const LONGEST: Duration = Duration::from_millis(200);

    fn at(millis: u64) -> Instant {
        Instant::from_epoch(Duration::from_millis(millis))
    }

    fn until(step: SettlementStep) -> Instant {
        match step {
            SettlementStep::Acquire { until, .. } | SettlementStep::StartOver { until, .. } => {
                until
            }
            SettlementStep::Wait | SettlementStep::Done | SettlementStep::Failed => {
                panic!("{step:?}")
            }
        }
    }

    #[test]
    fn failure_after_the_end_starts_no_further_acquire() {
        let end = Instant::from_epoch(Duration::from_millis(100));
        let mut settlement = Settlement::new(1, Duration::from_millis(200), end, 1);
        assert_matches!(
            settlement.start(Instant::EPOCH),
            SettlementStep::Acquire { until, .. } if until < end
        );
        assert_eq!(settlement.clone().refused(end, 0), SettlementStep::Failed);
        assert_eq!(settlement.acquired(end, 0), SettlementStep::Done);
        assert_eq!(settlement.lost(end, 0), SettlementStep::Failed);
    }

    #[test]
    fn client_with_a_part_out_of_order_gives_up_first() {
        let mut pauses = Vec::new();
        for seed in 0..100 {
            let [in_order, out_of_order] = [0, 1].map(|held| {
                let mut settlement = Settlement::new(2, LONGEST, at(1_000_000), seed);
                assert_eq!(
                    until(settlement.start(at(0))),
                    at(0),
                    "it does not wait for several parts"
                );
                assert_eq!(settlement.acquired(at(2), held), SettlementStep::Wait);
                until(settlement.refused(at(2), 1 - held))
            });
            assert!(
                (at(27)..=at(40)).contains(&out_of_order)
                    && (at(202)..=at(302)).contains(&in_order)
            );
            pauses.push(in_order);
        }
        pauses.sort_unstable();
        pauses.dedup();
        assert!(pauses.len() > 90, "clients have different pauses");
    }

    #[test]
    fn contended_parts_are_acquired_one_after_the_other() {
        let mut settlement = Settlement::new(3, LONGEST, at(1_000), 1);
        assert_eq!(
            settlement.start_in_order(),
            SettlementStep::StartOver {
                part: 0,
                until: at(1_000)
            }
        );
        assert_eq!(settlement.resume_at(at(0)), at(0));
        for part in 0..2 {
            let step = settlement.acquired(at(1), part);
            assert_matches!(step, SettlementStep::Acquire { parts, .. } if parts == [part + 1]);
        }
        assert_eq!(settlement.acquired(at(1), 2), SettlementStep::Done);
    }

    #[test]
    fn client_without_a_lease_waits_for_one_part() {
        let mut settlement = Settlement::new(3, LONGEST, at(1_000), 1);
        let _ = settlement.start(at(0));
        assert_eq!(settlement.refused(at(1), 2), SettlementStep::Wait);
        assert_eq!(settlement.refused(at(1), 0), SettlementStep::Wait);
        assert_eq!(
            settlement.refused(at(1), 1),
            SettlementStep::StartOver {
                part: 0,
                until: at(1_000)
            }
        );
    }

    #[test]
    fn short_time_is_enough_to_start_over() {
        let mut settlement = Settlement::new(2, LONGEST, at(30), 1);
        assert!(until(settlement.start(at(0))) <= at(6));
        assert_eq!(settlement.acquired(at(1), 1), SettlementStep::Wait);
        let pause_end = until(settlement.refused(at(3), 0));
        assert!(pause_end >= at(12));
        assert!(pause_end <= at(17));
        assert_eq!(
            settlement.refused(pause_end, 0),
            SettlementStep::StartOver {
                part: 0,
                until: at(30)
            }
        );
        assert_eq!(
            until(settlement.acquired(at(29), 0)),
            at(30),
            "no time is left for another pause"
        );
        assert_eq!(settlement.refused(at(30), 1), SettlementStep::Failed);
    }

    #[test]
    fn without_time_there_is_one_attempt() {
        let mut settlement = Settlement::new(3, LONGEST, at(5), 1);
        assert_eq!(
            settlement.start(at(5)),
            SettlementStep::Acquire {
                parts: vec![0, 1, 2],
                until: at(5)
            }
        );
        assert_eq!(settlement.acquired(at(6), 2), SettlementStep::Wait);
        assert_eq!(settlement.refused(at(6), 0), SettlementStep::Failed);
    }

    #[test]
    fn zero_pause_does_not_hold_leases_for_ever() {
        let mut settlement =
            Settlement::new(2, Duration::ZERO, Instant::from_epoch(Duration::MAX), 1);
        assert!(until(settlement.start(at(0))) <= at(2));
        assert_eq!(settlement.acquired(at(0), 0), SettlementStep::Wait);
        assert!(until(settlement.refused(at(0), 1)) <= at(2));
    }

    #[test]
    fn lost_part_is_acquired_again_while_there_is_time() {
        let mut settlement = Settlement::new(2, LONGEST, at(1_000), 1);
        let _ = settlement.start_in_order();
        let pause_end = until(settlement.acquired(at(1), 0));
        assert_eq!(settlement.acquired(at(2), 1), SettlementStep::Done);
        assert_eq!(
            settlement.lost(at(3), 0),
            SettlementStep::Acquire {
                parts: vec![0],
                until: pause_end
            }
        );
        assert_eq!(settlement.acquired(pause_end, 0), SettlementStep::Done);
        assert_eq!(
            settlement.lost(pause_end, 1),
            SettlementStep::StartOver {
                part: 1,
                until: at(1_000)
            }
        );
    }
}
