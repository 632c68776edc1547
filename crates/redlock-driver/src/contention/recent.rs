//! Decides how a manager asks for a resource that it has just held.

use std::hash::BuildHasher as _;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use foldhash::fast::FixedState;
use redlock_core::Instant;

use crate::runtime::lock;

/// Remembers whether the last lease on a resource had to wait.
///
/// A caller that asks right after its own release would nearly always win, because the waiting managers must first be
/// notified. So if it had to wait the last time, it joins the line before it asks. A manager that never had to wait knows
/// of no others. It gives them a chance from time to time, and more rarely if none takes it.
///
/// It covers up to [`SLOTS`] resources. The others are asked for at once.
#[derive(Debug, Default)]
pub(crate) struct RecentLeases {
    /// Allocated when the first slot is needed. Each slot has a lock of its own, because every lease comes here.
    slots: OnceLock<Box<[Mutex<Series>]>>,
}

/// Leases of this manager on one resource that follow each other without a wait.
#[derive(Clone, Debug, Default)]
struct Series {
    /// The hash of the resource.
    resource: u64,
    /// When the first lease ended.
    since: Option<Instant>,
    /// When the last lease ended, until the next caller comes.
    ended: Option<Instant>,
    /// How long the series had lasted when others last got a chance.
    yielded: Duration,
    contention: Option<Contention>,
}

/// How a manager has learnt of others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Contention {
    /// They wait in the line for this key.
    Line(Arc<str>),
    /// It was refused, and there is no line.
    NoLine,
}

/// What a caller does before its first attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// It waits until it is the first in the line for this key.
    InLine(Arc<str>),
    /// It pauses as between two attempts, so that clients that poll can acquire the resource.
    AfterPause,
    /// It pauses for a moment, so that clients nearby that are woken can acquire the resource. It also looks whether
    /// distant ones wait in the line, for the next caller.
    AfterMoment,
}

impl RecentLeases {
    /// Returns `None` if a caller is to ask at once.
    pub(crate) fn start(&self, resource: &str, now: Instant, retry_delay: Duration) -> Option<Start> {
        self.with(resource, |series| series.start(now, retry_delay))?
    }

    /// Whether [`start`](Self::start) would let others go first. If not, the caller makes an attempt that does not wait,
    /// which continues the series.
    pub(crate) fn would_wait(&self, resource: &str, now: Instant, retry_delay: Duration) -> bool {
        let would_wait = |series: &mut Series| {
            let mut next = series.clone();
            let would_wait = next.start(now, retry_delay).is_some();
            if !would_wait {
                *series = Series { ended: series.ended, ..next };
            }
            would_wait
        };
        self.with(resource, would_wait).unwrap_or(false)
    }

    pub(crate) fn on_contention(&self, resource: &str, contention: Contention) {
        self.with(resource, |series| series.restart(Some(contention)));
    }

    /// Notes that a lease that was held has ended.
    pub(crate) fn on_end(&self, resource: &str, now: Instant) {
        self.with(resource, |series| series.ended = Some(now));
    }

    /// Calls `act` with the series of a resource, which replaces that of another resource in the same slot.
    fn with<T>(&self, resource: &str, act: impl FnOnce(&mut Series) -> T) -> Option<T> {
        let resource = FixedState::default().hash_one(resource);
        let slots = self.slots.get_or_init(|| (0..SLOTS).map(|_| Mutex::default()).collect());
        let mut series = lock(slots.get((resource >> (u64::BITS - SLOTS.ilog2())) as usize)?);
        if series.resource != resource {
            *series = Series { resource, ..Series::default() };
        }
        Some(act(&mut series))
    }
}

impl Series {
    fn start(&mut self, now: Instant, retry_delay: Duration) -> Option<Start> {
        let idle = self.ended.take().map_or(Duration::MAX, |ended| now.saturating_since(ended));
        let lasted = now.saturating_since(*self.since.get_or_insert(now));
        let start = match &self.contention {
            Some(Contention::Line(key)) if idle <= LINE_MEMORY => Some(Start::InLine(Arc::clone(key))),
            _ if idle > RECENT => None,
            Some(Contention::NoLine) if lasted / 2 > retry_delay => Some(Start::AfterPause),
            _ => return self.give_chance(lasted),
        };
        self.restart(None);
        start
    }

    fn give_chance(&mut self, lasted: Duration) -> Option<Start> {
        // The first interval differs between resources, because the server would be idle if callers that began together
        // paused together. A pause takes up to 2 ms, so a shorter interval would cost a lone caller over 2 % of its leases.
        let shortest = Duration::from_micros(100_000 + self.resource % 100_000);
        let interval = self.yielded.saturating_mul(3).clamp(shortest, LONGEST_INTERVAL);
        (lasted.saturating_sub(self.yielded) >= interval).then(|| {
            self.yielded = lasted;
            Start::AfterMoment
        })
    }

    fn restart(&mut self, contention: Option<Contention>) {
        (self.since, self.yielded, self.contention) = (None, Duration::ZERO, contention);
    }
}

const SLOTS: usize = 256;

/// A caller that asks this soon after a release continues the series.
const RECENT: Duration = Duration::from_millis(100);

/// For how long after a release the line is expected to be still there.
const LINE_MEMORY: Duration = Duration::from_secs(1);

/// The longest time for which a series goes on without a chance for others.
const LONGEST_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// Ends a lease at each of these milliseconds, and returns the starts of callers that come `idle` later.
    fn starts(contention: Option<Contention>, ends: std::ops::Range<u64>, idle: u64) -> Vec<(u64, Start)> {
        let (recent, at) =
            (RecentLeases::default(), |ms| Instant::EPOCH.saturating_add(Duration::from_millis(ms)));
        contention.into_iter().for_each(|contention| recent.on_contention("a", contention));
        let start = |end| {
            recent.on_end("a", at(end));
            Some((end, recent.start("a", at(end + idle), Duration::from_millis(200))?))
        };
        ends.filter_map(start).collect()
    }

    #[test]
    fn manager_that_has_waited_joins_once_and_only_soon_after() {
        let line = || Some(Contention::Line("b".into()));
        assert_eq!(starts(line(), 0..5, 0), [(0, Start::InLine("b".into()))]);
        assert_eq!(starts(line(), 0..5, 1_001), []);
    }

    #[test]
    fn lone_manager_gives_a_chance_each_second() {
        let all = starts(None, 0..10_000, 0);
        assert!((11..=12).contains(&all.len()) && (100..=200).contains(&all[0].0), "{all:?}");
        assert!(all.iter().all(|(_, start)| *start == Start::AfterMoment));
        assert_eq!(starts(None, 0..10_000, 101), []);
    }

    #[test]
    fn manager_without_a_line_pauses_once() {
        let mut all = starts(Some(Contention::NoLine), 0..10_000, 0);
        all.retain(|(_, start)| *start == Start::AfterPause);
        assert_eq!(all, [(401, Start::AfterPause)]);
    }
}
