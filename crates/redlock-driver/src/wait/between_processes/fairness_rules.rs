//! Decides how a manager asks for a resource that it has just held.

#![expect(
    clippy::disallowed_types,
    reason = "each lease uses the map twice, and its hasher is fixed"
)]

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use foldhash::fast::FixedState;
use redlock_core::Instant;

use super::line::MAX_PLACES;
use crate::runtime::lock;

/// Remembers whether the last lease on a resource had to wait.
///
/// A caller that asks right after its own release would nearly always win, because the waiting
/// managers must first be notified. So if it had to wait the last time, it joins the line before it
/// asks. A manager that never had to wait knows of no others. It pauses from time to time so that
/// others can acquire the resource, and more rarely while none does.
///
/// Each resource has a series of its own, and so has each pool with a line. A series stays:
///
/// - while a lease is being acquired or held;
/// - for [`LINE_MEMORY`] after that if others are known to wait, for at least [`MAX_PLACES`]
///   resources;
/// - otherwise until its shard has got [`MIN_ADDED_PER_SWEEP`] new resources.
#[derive(Debug, Default)]
pub(crate) struct RecentLeases {
    /// Each has a lock of its own, because every lease comes here.
    shards: [Mutex<SeriesShard>; SHARDS],
}

#[derive(Debug, Default)]
struct SeriesShard {
    series: HashMap<SeriesId, Series, FixedState>,
    /// How many series were added since the last sweep.
    added: usize,
    /// How many series the last sweep had to keep.
    kept: usize,
}

/// Identifies the series of a resource by a hash of 64 bits, so that long names take no memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SeriesId(u64);

/// Leases of this manager on one resource that follow each other without a wait.
#[derive(Clone, Debug, Default)]
struct Series {
    /// How many leases have entered and not left.
    leases: u32,
    /// A lease has left since the last sweep.
    is_fresh: bool,
    /// When the first lease ended.
    since: Option<Instant>,
    /// When the last lease ended, until the next caller enters. An attempt without a wait may fail,
    /// and several leases of a pool can end together, so those callers leave it for the next ones.
    ended: Option<Instant>,
    /// How long the series had lasted when others last got a chance.
    yielded_after: Duration,
    contention: Option<Contention>,
    /// A lease has got the last free resource of its pool since others last got a chance.
    was_pool_full: bool,
}

/// How a manager has learnt of others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Contention {
    /// They wait in the line for this key.
    Line(Arc<str>),
    /// They wait in the line for this key, and a minority of the nodes is slow. So they may be in
    /// another region, and need longer than a whole lease to get back into the line.
    DistantLine(Arc<str>),
    /// It was refused, and there is no line.
    NoLine,
}

/// What a caller has seen of a pool before it got its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PoolLoad {
    /// It has not waited in the line, and other resources may be free.
    Open,
    /// It has not waited in the line, but all other resources have refused it.
    Full,
    /// It has waited in the line for its turn.
    Contended,
}

/// What a caller does before its first attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// It waits until it is the first in the line for this key.
    InLine(Arc<str>),
    /// It pauses as between two attempts, so that clients that poll can acquire the resource.
    AfterPause,
    /// It pauses for a moment, so that clients nearby that are woken can acquire the resource. It
    /// also checks whether distant ones wait in the line, for the next caller.
    AfterMoment,
}

/// The answer to a caller that wants to make an attempt without any wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Precedence {
    /// The manager knows of no other caller that should go first.
    Ours,
    /// Other callers should go first, in this manager or elsewhere.
    Others,
}

impl RecentLeases {
    /// Adds a lease to the series of a resource, until [`leave`](Self::leave). Also returns how its
    /// caller lets others go first, if it does. `retry_delay` is `None` if the caller has no time
    /// for that.
    ///
    /// `called_at` is when the caller began to wait. A caller that has waited for its permit
    /// continues the series, however late a busy runtime polls it.
    pub(crate) fn enter(
        &self,
        resource: &str,
        called_at: Instant,
        now: Instant,
        retry_delay: Option<Duration>,
    ) -> (SeriesId, Option<Start>) {
        let id = SeriesId::of(resource);
        let shard = &mut *self.shard(id);
        if shard.added >= shard.kept.max(MIN_ADDED_PER_SWEEP) {
            shard.sweep(now);
        }

        let series = shard.series.entry(id).or_insert_with(|| {
            shard.added += 1;
            Series::default()
        });
        series.leases += 1;

        let Some(retry_delay) = retry_delay else {
            return (id, None);
        };
        let start = series.on_caller(id, called_at, now, retry_delay);

        // This caller's lease follows the last one, so a later caller must not follow that too.
        series.ended = None;
        (id, start)
    }

    /// Removes a lease from its series. `ended` is `None` if it was never held.
    pub(crate) fn leave(&self, id: SeriesId, ended: Option<Instant>) {
        if let Some(series) = self.shard(id).series.get_mut(&id) {
            series.leases = series.leases.saturating_sub(1);
            series.is_fresh = true;
            if ended.is_some() {
                series.ended = ended;
            }
        }
    }

    /// Continues the series for a caller that makes one attempt without a wait.
    ///
    /// If it is time to let others go first, the series stays as it is, so that
    /// [`enter`](Self::enter) decides the same when the caller comes back to wait.
    pub(crate) fn try_continue_series(
        &self,
        resource: &str,
        now: Instant,
        retry_delay: Duration,
    ) -> Precedence {
        let id = SeriesId::of(resource);
        let mut shard = self.shard(id);
        let Some(series) = shard.series.get_mut(&id) else {
            return Precedence::Ours;
        };

        let mut continued = series.clone();
        let start = continued.on_caller(id, now, now, retry_delay);
        if start.is_some() {
            return Precedence::Others;
        }

        *series = continued;
        Precedence::Ours
    }

    /// Returns how a caller lets others go first, if it does, in the pool whose line has this name.
    /// The caller enters the series only with its lease.
    pub(crate) fn on_pool_caller(
        &self,
        line: &Arc<str>,
        now: Instant,
        retry_delay: Duration,
    ) -> Option<Start> {
        let id = SeriesId::of(line);
        let mut shard = self.shard(id);
        let series = shard.series.get_mut(&id)?;

        let start = series.on_caller(id, now, now, retry_delay);

        // A moment is too short for distant managers. If they may be waiting, the line tells.
        let is_time_to_yield = start == Some(Start::AfterMoment);
        if is_time_to_yield && mem::take(&mut series.was_pool_full) {
            return Some(Start::InLine(Arc::clone(line)));
        }
        start
    }

    /// Adds a lease to the series of the pool whose line has this name, until
    /// [`leave`](Self::leave).
    pub(crate) fn enter_pool(&self, line: &Arc<str>, now: Instant, load: PoolLoad) -> SeriesId {
        // The caller has let others go first before its search.
        let retry_delay = None;
        let (id, _) = self.enter(line, now, now, retry_delay);

        if let Some(series) = self.shard(id).series.get_mut(&id) {
            match load {
                PoolLoad::Open => {}
                PoolLoad::Full => series.was_pool_full = true,
                PoolLoad::Contended => series.restart(Some(Contention::Line(Arc::clone(line)))),
            }
        }
        id
    }

    pub(crate) fn on_contention(&self, id: SeriesId, contention: Contention) {
        if let Some(series) = self.shard(id).series.get_mut(&id) {
            series.restart(Some(contention));
        }
    }

    fn shard(&self, id: SeriesId) -> MutexGuard<'_, SeriesShard> {
        let top_bits = id.0 >> (u64::BITS - SHARDS.ilog2());
        lock(&self.shards[top_bits as usize])
    }
}

impl SeriesId {
    fn of(resource: &str) -> Self {
        Self(FixedState::default().hash_one(resource))
    }
}

impl SeriesShard {
    /// Removes the series that need not stay. The next sweep comes after as many new series as this
    /// one had to keep, so the cost for each lease is constant.
    #[cold]
    fn sweep(&mut self, now: Instant) {
        let mut in_use = 0;
        let mut contended = 0;
        self.series.retain(|_, series| {
            let is_fresh = mem::take(&mut series.is_fresh);
            if series.leases > 0 {
                in_use += 1;
                return true;
            }

            let is_recent = series
                .ended
                .is_some_and(|ended| now.saturating_since(ended) <= LINE_MEMORY);
            let others_wait = is_recent && series.contention.is_some();

            // The next caller must know that others wait. The limit bounds the memory for that.
            if others_wait && contended < MAX_PLACES {
                contended += 1;
                return true;
            }

            // If a lease has ended lately, and one has left since the last sweep, the series may be
            // between two leases. It stays until the next sweep.
            is_recent && is_fresh
        });

        self.added = 0;
        self.kept = in_use + contended;

        // This frees memory only after a burst, so that steady use allocates nothing.
        self.series
            .shrink_to(4 * self.series.len().max(MIN_ADDED_PER_SWEEP));
    }
}

impl Series {
    /// Takes the next caller, and returns how it lets others go first, if it does.
    ///
    /// A series restarts whenever others get a full chance. The `None` in those calls forgets the
    /// contention, which the next wait reports again if it lasts.
    fn on_caller(
        &mut self,
        id: SeriesId,
        called_at: Instant,
        now: Instant,
        retry_delay: Duration,
    ) -> Option<Start> {
        let last_end = self.ended;
        let follows_within =
            |gap| last_end.is_some_and(|end| called_at.saturating_since(end) <= gap);

        // Others have just waited in a line, so the caller goes behind them.
        if let Some(Contention::Line(key)) = &self.contention
            && follows_within(LINE_MEMORY)
        {
            let start = Start::InLine(Arc::clone(key));
            self.restart(None);
            return Some(start);
        }

        // An empty line does not show that distant managers have left, so the callers go through the
        // line for a while.
        if let Some(Contention::DistantLine(key)) = &self.contention
            && follows_within(LINE_MEMORY)
        {
            let start = Start::InLine(Arc::clone(key));
            let since = *self.since.get_or_insert(now);
            if now.saturating_since(since) >= LINE_MEMORY {
                self.restart(None);
            }
            return Some(start);
        }

        // After a gap, others have had their chance.
        if !follows_within(MAX_SERIES_GAP) {
            self.restart(None);
            return None;
        }

        let since = *self.since.get_or_insert(now);
        let lasted = now.saturating_since(since);

        // Others without a line ask only after each `retry_delay`, so they need a whole pause. They
        // get it once the series has lasted twice that long.
        let others_poll = matches!(self.contention, Some(Contention::NoLine));
        if others_poll && lasted / 2 > retry_delay {
            self.restart(None);
            return Some(Start::AfterPause);
        }

        // There may be others that this manager does not know of.
        if lasted.saturating_sub(self.yielded_after) >= self.yield_interval(id) {
            self.yielded_after = lasted;
            return Some(Start::AfterMoment);
        }
        None
    }

    /// Returns the time between two chances for others. It grows with the series.
    fn yield_interval(&self, id: SeriesId) -> Duration {
        // The first interval differs between resources, because the server would be idle if callers
        // that began together paused together. A pause takes up to 2 ms, so a shorter interval
        // would cost a lone caller over 2 % of its leases.
        let min_interval = Duration::from_micros(100_000 + id.0 % 100_000);
        self.yielded_after
            .saturating_mul(3)
            .clamp(min_interval, MAX_YIELD_INTERVAL)
    }

    fn restart(&mut self, contention: Option<Contention>) {
        self.since = None;
        self.yielded_after = Duration::ZERO;
        self.contention = contention;
        self.was_pool_full = false;
    }
}

const SHARDS: usize = 16;

/// The fewest new series between two sweeps of a shard.
const MIN_ADDED_PER_SWEEP: usize = 128;

/// A caller that asks this soon after a release continues the series.
const MAX_SERIES_GAP: Duration = Duration::from_millis(100);

/// For how long after a release the line is expected to be still there.
const LINE_MEMORY: Duration = Duration::from_secs(1);

/// The longest time for which a series goes on without a chance for others.
const MAX_YIELD_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    const RETRY_DELAY: Option<Duration> = Some(Duration::from_millis(200));

    fn at(millis: u64) -> Instant {
        Instant::EPOCH.saturating_add(Duration::from_millis(millis))
    }

    /// Ends a lease at each of these milliseconds, and returns the starts of callers that come
    /// `idle` later.
    fn starts(
        contention: Option<Contention>,
        ends: std::ops::Range<u64>,
        idle: u64,
    ) -> Vec<(u64, Start)> {
        let recent = RecentLeases::default();
        let (id, _) = recent.enter("a", at(0), at(0), None);
        contention
            .into_iter()
            .for_each(|contention| recent.on_contention(id, contention));
        let start = |end| {
            recent.leave(id, Some(at(end)));
            Some((
                end,
                recent
                    .enter("a", at(end + idle), at(end + idle), RETRY_DELAY)
                    .1?,
            ))
        };
        ends.filter_map(start).collect()
    }

    /// Begins and ends a lease on each of `count` names, all at the same instant.
    fn use_names(
        recent: &RecentLeases,
        prefix: &str,
        count: usize,
        contention: Option<&Contention>,
    ) {
        for number in 0..count {
            let (id, _) = recent.enter(&format!("{prefix}:{number}"), at(0), at(0), RETRY_DELAY);
            contention
                .into_iter()
                .for_each(|contention| recent.on_contention(id, contention.clone()));
            recent.leave(id, Some(at(0)));
        }
    }

    fn capacity(recent: &RecentLeases) -> usize {
        recent
            .shards
            .iter()
            .map(|shard| lock(shard).series.capacity())
            .sum()
    }

    #[test]
    fn callers_go_through_a_distant_line_for_a_second() {
        let starts = starts(Some(Contention::DistantLine("a".into())), 0..2_000, 0);
        let is_in_line = |(_, start): &&(u64, Start)| matches!(start, Start::InLine(_));

        let in_line = starts.iter().filter(is_in_line).map(|(end, _)| *end);
        assert!(in_line.eq(0..=1_000));
    }

    #[test]
    fn million_other_names_erase_no_line_and_take_bounded_memory() {
        let recent = RecentLeases::default();
        let line = Contention::Line("b".into());
        use_names(&recent, "released", MAX_PLACES, Some(&line));
        let (held, _) = recent.enter("held", at(0), at(0), RETRY_DELAY);
        recent.on_contention(held, line);
        use_names(&recent, "other", 1_000_000, None);
        assert!(capacity(&recent) < 16_000, "{}", capacity(&recent));
        recent.leave(held, Some(at(0)));
        for name in (0..MAX_PLACES)
            .map(|number| format!("released:{number}"))
            .chain(["held".to_owned()])
        {
            assert_eq!(
                recent.enter(&name, at(900), at(900), RETRY_DELAY).1,
                Some(Start::InLine("b".into())),
                "{name}"
            );
        }
    }

    #[test]
    fn contended_names_take_bounded_memory() {
        let recent = RecentLeases::default();
        use_names(&recent, "contended", 200_000, Some(&Contention::NoLine));
        assert!(capacity(&recent) < 120_000, "{}", capacity(&recent));
    }

    #[test]
    fn contended_pools_take_bounded_memory() {
        let recent = RecentLeases::default();
        for number in 0..100_000 {
            let line = format!("pool:{number}").into();
            let id = recent.enter_pool(&line, at(number), PoolLoad::Contended);
            recent.leave(id, Some(at(number)));
        }
        assert!(capacity(&recent) < 16_000, "{}", capacity(&recent));
    }

    #[test]
    fn caller_of_a_pool_begins_in_line_only_soon_after_a_wait() {
        let line = Arc::from("pool");
        for (idle, expected) in [
            (1_000, Some(Start::InLine(Arc::clone(&line)))),
            (1_001, None),
        ] {
            let recent = RecentLeases::default();
            let id = recent.enter_pool(&line, at(0), PoolLoad::Contended);
            recent.leave(id, Some(at(60_000)));

            let start = recent.on_pool_caller(&line, at(60_000 + idle), RETRY_DELAY.unwrap());
            assert_eq!(start, expected);
        }
    }

    #[test]
    fn manager_that_has_waited_joins_once_and_only_soon_after() {
        let line = || Some(Contention::Line("b".into()));
        assert_eq!(starts(line(), 0..5, 0), [(0, Start::InLine("b".into()))]);
        assert_eq!(starts(line(), 0..5, 1_001), []);
    }

    #[test]
    fn waiting_caller_continues_the_series_however_late_it_is_polled() {
        let recent = RecentLeases::default();
        let starts = [0, 2_000, 4_000].map(|millis| {
            let (id, start) = recent.enter("a", at(0), at(millis), RETRY_DELAY);
            recent.leave(id, Some(at(millis + 1)));
            start
        });
        assert_eq!(starts, [None, None, Some(Start::AfterMoment)]);
    }

    #[test]
    fn lone_manager_gives_a_chance_each_second() {
        let all = starts(None, 0..10_000, 0);
        assert!((11..=12).contains(&all.len()), "{all:?}");
        assert!((100..=200).contains(&all[0].0), "{all:?}");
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
