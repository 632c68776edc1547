//! Decides from what the sentinels say which server is the primary, and which of its replies count. Does no I/O.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, Instant, Problem};

use super::replicas::{Contact, Link, ListedReplica, ReplicaRule};
use super::roster::{Roster, Sentinel};
use super::schedule::{REPLY_MARGIN, vouched_until};
use super::{
    FailoverStage, Fallback, Listing, Primary, Query, SentinelReport, Verdict, View, reset_advice,
};

/// Combines the reports of the sentinels of one primary.
///
/// - A reply of the primary counts if the reports of all sentinels [vouch](super::schedule) for it, because only the sentinel
///   that leads a failover knows of it. Without these reports, the [replicas](super::replicas) must confirm it.
/// - The first verdict waits for a quorum of the sentinels, but no longer than [`FIRST_REPORTS`] after the first report. If its
///   primary or its sentinels then fail, requests wait for the remaining first reports.
/// - The report with the highest epoch names the primary. The last report of a sentinel that fails still counts, so an
///   outdated sentinel cannot lead back to a former primary.
/// - If the epoch of a sentinel goes down, or it forgets the primary, an operator has set it up again. The reports of
///   sentinels that fail are dropped then, because their epochs cannot be compared with the new ones.
/// - While a sentinel reports that it replaces the primary, the verdict is [`Verdict::Failover`]. If that sentinel fails, the
///   others have [`LONGEST_DOUBT`] to name the new primary.
/// - If the primary cannot be reached and half of the sentinels that reply name another, that counts as a failover too.
///   After [`LONGEST_DOUBT`] the primary of the majority is used.
#[derive(Debug)]
pub(crate) struct SentinelMachine {
    /// The name of the primary in the configuration of the sentinels.
    service: Arc<str>,
    pub(crate) roster: Roster,
    replica_rule: ReplicaRule,
    /// The last view has left out a replica.
    leaves_out_replica: bool,
    /// How long the last connection took to open, without a login that was refused.
    pub(crate) open_time: Option<Duration>,
    /// From when the first verdict waits for no more reports.
    decide_at: Option<Instant>,
    /// The primary of the last verdict that had one, and its epoch when that term began.
    primary: Option<(Primary, u64)>,
    /// The time of the latest reply of the primary that needs evidence.
    expected_at: Option<Instant>,
    is_failover: bool,
    term: u64,
}

/// Inputs.
impl SentinelMachine {
    /// Makes a machine for the addresses of a URL. Their places are their keys.
    pub(crate) fn new(service: &str, names: impl Iterator<Item = Arc<str>>) -> Self {
        let roster = Roster::new(names);
        Self {
            service: service.into(),
            roster,
            replica_rule: ReplicaRule::default(),
            leaves_out_replica: false,
            open_time: None,
            decide_at: None,
            primary: None,
            expected_at: None,
            is_failover: false,
            term: 0,
        }
    }

    /// Takes the reply to a query that was sent at `asked_at`, unless that to a later one has come.
    pub(crate) fn on_report(
        &mut self,
        now: Instant,
        key: usize,
        asked_at: Instant,
        (mut report, listing): (SentinelReport, Option<Listing>),
    ) {
        let id = listing.as_ref().and_then(|listing| listing.id.as_ref());
        // A load balancer may lead to a sentinel that is known under another address. The wait for its primary goes on.
        let is_same = |it: &&Sentinel| {
            id.is_some() && it.id.as_ref() == id && it.primary() == Some(&report.primary)
        };
        let unusable_since = self
            .roster
            .sentinels
            .iter()
            .filter(is_same)
            .find_map(|it| it.unusable_since);
        let Some(sentinel) = self.roster.get_mut(key) else {
            return;
        };
        let is_other = id
            .zip(sentinel.id.as_ref())
            .is_some_and(|(new, old)| new != old);
        let former = is_other.then(|| sentinel.clone());
        if is_other {
            sentinel.report = None;
            sentinel.was_reset = false;
        }
        let replicas = report.replicas.take().map(|list| (asked_at, list));
        let has_changed = sentinel.failure.take().is_some() || listing.is_some();
        if let Some(listing) = listing {
            sentinel.id = listing.id.clone().or_else(|| sentinel.id.take());
            sentinel.listing = Some((asked_at, listing));
        }
        if sentinel
            .report
            .as_ref()
            .is_none_or(|(last, _)| *last <= asked_at)
        {
            sentinel.round_trip = now.saturating_since(asked_at).min(LONGEST_ROUND_TRIP);
            let last = sentinel
                .report
                .replace((asked_at, report.clone()))
                .map(|(_, last)| last);
            if last
                .as_ref()
                .is_none_or(|last| last.primary != report.primary)
            {
                sentinel.unusable_since = unusable_since;
            }
            let has_same_replicas = |last: &SentinelReport| {
                (&last.primary, last.replica_count) == (&report.primary, report.replica_count)
            };
            let is_valid = |(_, list): &(_, Result<_, _>)| {
                list.is_err() || last.as_ref().is_some_and(has_same_replicas)
            };
            sentinel.replicas = replicas.or_else(|| sentinel.replicas.take().filter(is_valid));
            if sentinel.replicas.is_none() {
                sentinel.schedule.ask_at(now);
            }
            if let Some(last) = last {
                sentinel.was_reset |= report.sentinels < last.sentinels;
                self.compare_epochs(&last, &report);
            }
        }
        self.roster.forget_removed();
        self.decide_at
            .get_or_insert_with(|| now.saturating_add(FIRST_REPORTS));
        if has_changed {
            self.roster.update(former.as_ref());
            // Replies of the primary may wait already, and no query to a sentinel that is new or back covers them.
            if let Some(at) = self.expected_at {
                self.cover(now, at.min(now));
                self.cover(now, at);
            }
        }
    }

    /// Notes that a sentinel could not be asked.
    pub(crate) fn on_failure(&mut self, key: usize, cause: Cause) {
        let Some(sentinel) = self.roster.get_mut(key) else {
            return;
        };
        let is_unknown = cause.problem() == Problem::UnknownService;
        sentinel.failure = Some(cause);
        if is_unknown && sentinel.report.is_some() {
            self.forget_failed();
        }
        self.roster.update(None);
    }

    /// Notes whether a connection to this primary was opened.
    pub(crate) fn on_dialled(&mut self, now: Instant, primary: &Primary, is_open: bool) {
        for sentinel in self
            .roster
            .sentinels
            .iter_mut()
            .filter(|it| it.primary() == Some(primary))
        {
            sentinel.unusable_since = (!is_open).then(|| sentinel.unusable_since.unwrap_or(now));
        }
    }

    /// Notes that the primary has this replica online.
    pub(crate) fn on_replica_online(&mut self, name: &str) {
        self.replica_rule.on_online(name);
    }

    /// Plans the queries for a reply of the primary that was read at this time, or is expected then.
    pub(crate) fn cover(&mut self, now: Instant, reply_at: Instant) {
        self.expected_at = self.expected_at.max(Some(reply_at));
        let asked = self
            .roster
            .sentinels
            .iter_mut()
            .filter(|it| it.failure.is_none());
        asked.for_each(|it| it.schedule.cover(now, reply_at));
    }

    fn compare_epochs(&mut self, last: &SentinelReport, report: &SentinelReport) {
        if report.epoch < last.epoch {
            self.forget_failed();
        }
        // Between the two reports, one failover has left this primary and another has returned to it.
        if let Some((primary, epoch)) = &mut self.primary
            && [&last.primary, &report.primary] == [&*primary; 2]
            && (*epoch..report.epoch).contains(&last.epoch)
        {
            (*epoch, self.term) = (report.epoch, self.term + 1);
        }
    }

    fn forget_failed(&mut self) {
        self.roster
            .sentinels
            .iter_mut()
            .filter(|it| it.failure.is_some())
            .for_each(|it| it.report = None);
    }
}

/// Outputs.
impl SentinelMachine {
    /// Returns what nodes are to know. Call it after each input, and at [`next_timeout`](Self::next_timeout).
    pub(crate) fn view(&mut self, now: Instant) -> View {
        let verdict = self.decide(now);
        let is_failover = verdict == Verdict::Failover;
        self.term += u64::from(!mem::replace(&mut self.is_failover, is_failover) && is_failover);
        let fallback = self.update_fallback();
        let counted = || {
            self.roster
                .sentinels
                .iter()
                .filter(|it| it.failure.is_none())
        };
        let vouched = counted()
            .map(|it| {
                it.report
                    .as_ref()
                    .map(|(asked_at, _)| vouched_until(*asked_at))
            })
            .min();
        let primary = self.primary.as_ref().map(|(primary, _)| primary);
        let agreeing = || {
            counted()
                .filter_map(|it| it.report.as_ref())
                .filter(|it| Some(&it.1.primary) == primary)
        };
        let promoted_for = |(at, report): &(_, SentinelReport)| {
            Some(report.promoted_for? + now.saturating_since(*at))
        };
        let until = |it: &Sentinel| {
            Some(vouched_until(
                it.report.as_ref().filter(|_| self.vouches(it))?.0,
            ))
        };
        View {
            is_complete: self.is_complete(),
            service: Arc::clone(&self.service),
            fallback,
            sentinels: self
                .roster
                .sentinels
                .iter()
                .map(|it| (Arc::clone(&it.name), until(it)))
                .collect(),
            term: self.term,
            vouched_until: vouched.unwrap_or(Some(now)).filter(|_| !is_failover),
            is_reconfiguring: agreeing().any(|(_, report)| report.stage == FailoverStage::Promoted),
            // After a restart, a sentinel reports the time since that restart. So the longest time is used.
            promoted_for: agreeing().filter_map(promoted_for).max(),
            reply_time: counted().map(|it| it.round_trip).min().unwrap_or_default() + REPLY_MARGIN,
            open_time: self.open_time.unwrap_or_default(),
            verdict,
        }
    }

    /// Returns when the verdict may change without an input.
    pub(crate) fn next_timeout(&self, now: Instant) -> Option<Instant> {
        let failed_leaders = self
            .roster
            .sentinels
            .iter()
            .filter(|it| it.failure.is_some())
            .filter_map(started_at);
        let starts = self
            .roster
            .sentinels
            .iter()
            .filter_map(|it| it.unusable_since)
            .chain(failed_leaders);
        starts
            .map(|since| since.saturating_add(LONGEST_DOUBT))
            .chain(self.decide_at)
            .filter(|at| now < *at)
            .min()
    }

    /// Returns when a sentinel is to be asked next. It is asked often while it may name another primary soon, and send no
    /// event for that.
    pub(crate) fn next_query(&self, key: usize, is_subscribed: bool) -> Option<Instant> {
        let sentinel = self.roster.get(key)?;
        let expects_change =
            started_at(sentinel).is_some() || (!is_subscribed && sentinel.unusable_since.is_some());
        Some(
            sentinel
                .schedule
                .next(if expects_change && sentinel.replies() {
                    SHORT_INTERVAL
                } else {
                    INTERVAL
                }),
        )
    }

    /// Notes that a query is being sent, and returns what it asks for.
    pub(crate) fn begin_query(&mut self, now: Instant, key: usize) -> Query {
        self.roster
            .get_mut(key)
            .into_iter()
            .for_each(|it| it.schedule.on_asked(now));
        let query = |it| Query {
            listed: self.listed(now, it),
            has_replicas: self.needs_replicas(now, it),
        };
        self.roster.get(key).map_or(Query::ALL, query)
    }

    /// Whether a sentinel is to list the replicas. That one of them is left out holds only for as long as a report does.
    fn needs_replicas(&self, now: Instant, sentinel: &Sentinel) -> bool {
        let Some((listed_at, list)) = &sentinel.replicas else {
            return true;
        };
        let round_trips = || {
            self.roster
                .sentinels
                .iter()
                .filter(|it| it.failure.is_none())
                .map(|it| it.round_trip)
        };
        let are_all_prompt = self.is_complete()
            && !self.roster.sentinels.iter().any(Sentinel::is_pending)
            && round_trips().max() <= round_trips().min().map(|least| least + REPLY_MARGIN);
        let Ok(list) = list else {
            return false;
        };

        let is_healthy = |replica: &ListedReplica| {
            let has_link = matches!(replica.link, Link::Up { .. } | Link::Unknown);
            has_link && replica.contact == Contact::Replies
        };
        let may_leave_out = self.leaves_out_replica || !list.iter().all(is_healthy);

        // While all sentinels are prompt, no reply needs the list. It is kept recent for the case
        // that they all fail.
        let max_age = match (are_all_prompt, may_leave_out) {
            (false, true) => Duration::ZERO,
            (false, false) | (true, true) => INTERVAL,
            (true, false) => IDLE_LIST_INTERVAL,
        };
        now.saturating_since(*listed_at) >= max_age
    }

    /// Passes the lists of replicas to their rule, and returns what replaces a missing sentinel.
    fn update_fallback(&mut self) -> Fallback {
        let primary = self.primary.as_ref().map(|(primary, _)| primary);
        let Some(reports) = primary.and_then(|it| self.roster.replica_reports(it)) else {
            return match self.roster.refusal() {
                Some(_) => Fallback::Forbidden,
                None => Fallback::Unknown,
            };
        };

        let candidates = self.replica_rule.update(&reports);
        self.leaves_out_replica = candidates.leaves_out_any();
        Fallback::Replicas(candidates)
    }

    /// Returns a warning if stale entries of sentinels would let the next failure stop all calls.
    pub(crate) fn stale_entries_warning(&self) -> Option<String> {
        if !self.roster.has_too_many_stale_entries() {
            return None;
        }
        Some(format!(
            "with so many sentinels down, all calls can fail when one more sentinel and a replica \
             are down: {}",
            reset_advice(&self.service)
        ))
    }

    /// Whether each sentinel vouches, or has yet to give its first report.
    fn is_complete(&self) -> bool {
        let (all, needed) = (
            &self.roster.sentinels,
            self.roster.known().max(self.roster.quorum()),
        );
        let pending = all.iter().filter(|it| it.is_pending()).count();
        self.roster.replying() + pending >= needed
            && all.iter().all(|it| self.vouches(it) || !it.replies())
    }

    /// Whether a sentinel replies, and has neither replaced the primary in use nor begun a failover.
    fn vouches(&self, sentinel: &Sentinel) -> bool {
        let reports = sentinel
            .report()
            .filter(|it| sentinel.replies() && it.stage != FailoverStage::Started);
        reports
            .zip(self.primary.as_ref())
            .is_some_and(|(it, (primary, epoch))| it.primary == *primary || it.epoch < *epoch)
    }

    /// Returns how many sentinels this one has listed, with itself, or `None` if it is to list them in any case: one that
    /// fails may be back at another address.
    fn listed(&self, now: Instant, sentinel: &Sentinel) -> Option<usize> {
        let has_failures = self.roster.sentinels.iter().any(|it| it.failure.is_some());
        match sentinel.listing.as_ref()? {
            (at, Listing { peers: Ok(_), .. })
                if has_failures && now.saturating_since(*at) >= INTERVAL =>
            {
                None
            }
            (
                _,
                Listing {
                    peers: Ok(peers), ..
                },
            ) => Some(peers.len() + 1),
            _ => Some(sentinel.report()?.sentinels),
        }
    }

    /// Returns the primary that most sentinels name, if that is not this one.
    pub(crate) fn majority_against(&self, primary: &Primary) -> Option<&Primary> {
        let is_majority =
            |other: &&Primary| *other != primary && 2 * self.votes(other) > self.roster.known();
        self.roster
            .sentinels
            .iter()
            .filter_map(Sentinel::primary)
            .find(is_majority)
    }

    fn decide(&mut self, now: Instant) -> Verdict {
        let is_recent = |since| now.saturating_since(since) < LONGEST_DOUBT;
        let is_asking = self.roster.sentinels.iter().any(Sentinel::is_pending);
        let has_quorum = || self.roster.replying() >= self.roster.quorum().max(2);
        if is_asking
            && self.primary.is_none()
            && !has_quorum()
            && self.decide_at.is_none_or(|at| now < at)
        {
            return Verdict::Undecided;
        }
        let Some((latest, mut primary)) = self.latest() else {
            return Verdict::NoSentinel;
        };
        if let Some(since) = latest.unusable_since {
            if is_recent(since) && self.roster.replying() >= (2 * self.votes(primary)).max(1) {
                return Verdict::Failover;
            }
            primary = self.majority_against(primary).unwrap_or(primary);
        }
        let reports = self.roster.sentinels.iter().filter_map(Sentinel::report);
        let epoch = reports
            .filter(|it| it.primary == *primary)
            .map(|it| it.epoch)
            .max()
            .unwrap_or(0);
        // A sentinel with an older epoch and another address replaces a former primary.
        let replaces = |it: &Sentinel| {
            started_at(it).is_some_and(|at| it.replies() || is_recent(at))
                && it
                    .report()
                    .is_some_and(|report| report.primary == *primary || report.epoch >= epoch)
        };
        if self.roster.sentinels.iter().any(replaces) {
            return Verdict::Failover;
        }
        let has_reports = self.roster.sentinels.iter().any(Sentinel::replies);
        if is_asking && (!has_reports || latest.unusable_since.is_some_and(is_recent)) {
            return Verdict::Undecided;
        }
        if !has_reports {
            return Verdict::NoSentinel;
        }
        let primary = primary.clone();
        match &mut self.primary {
            Some((last, known)) if *last == primary => *known = epoch.min(*known),
            last => {
                self.term += u64::from(last.replace((primary.clone(), epoch)).is_some());
            }
        }
        Verdict::Primary(primary)
    }

    /// Returns the sentinel with the latest configuration, and its primary. Among equals the first in the list wins.
    fn latest(&self) -> Option<(&Sentinel, &Primary)> {
        let reports = self
            .roster
            .sentinels
            .iter()
            .rev()
            .filter_map(|it| Some((it, it.report()?)));
        let latest = reports.max_by_key(|(sentinel, SentinelReport { epoch, primary, .. })| {
            let is_in_use = self
                .primary
                .as_ref()
                .is_some_and(|(used, _)| used == primary);
            (
                *epoch,
                self.votes(primary),
                sentinel.unusable_since.is_none(),
                is_in_use,
            )
        });
        latest.map(|(sentinel, report)| (sentinel, &report.primary))
    }

    /// Counts the sentinels that reply and name this primary.
    fn votes(&self, primary: &Primary) -> usize {
        self.roster.count(|it| it.primary() == Some(primary))
    }
}

/// Returns when a sentinel was last asked, if it has reported then that it replaces its primary.
fn started_at(sentinel: &Sentinel) -> Option<Instant> {
    sentinel
        .report
        .as_ref()
        .filter(|(_, report)| report.stage == FailoverStage::Started)
        .map(|(at, _)| *at)
}

/// How often a sentinel is asked while there are no calls. Not every change has an event.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

/// How often a sentinel lists its replicas while all is healthy. It asks them as often itself.
const IDLE_LIST_INTERVAL: Duration = Duration::from_secs(10);

/// How often a sentinel is asked while it is expected to name another primary.
const SHORT_INTERVAL: Duration = Duration::from_millis(100);

/// How long the first verdict waits for more reports. A request to a former primary would fail with an unknown result.
pub(crate) const FIRST_REPORTS: Duration = Duration::from_millis(100);

/// How long requests wait for sentinels that disagree, or whose leader has failed. They spread a new primary in two seconds.
const LONGEST_DOUBT: Duration = Duration::from_secs(5);

/// A report that has taken longer shows a pause of the client or the sentinel, and not their distance.
const LONGEST_ROUND_TRIP: Duration = Duration::from_secs(1);

#[cfg(test)]
#[path = "primary_tests.rs"]
mod tests;
