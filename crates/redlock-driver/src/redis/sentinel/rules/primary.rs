//! Decides from what the sentinels say which server is the primary, and which of its replies count.
//! Does no I/O.
//!
//! The *epoch* is Sentinel's `config-epoch`, which grows with each failover. The *term* is our own
//! count of failovers. A sentinel is *pending* until its first report or failure.
//!
//! The *verdict* names the primary, or says why there is none. The *roster* lists the sentinels. A
//! primary is *unusable* since a dial to it has failed. A report *covers* a reply of the primary if
//! it is recent enough to show that its sentinel has promoted no replica before that reply.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, Instant, Problem};

use super::query_plan::{self, ListDemand};
use super::replicas::ReplicaRule;
use super::roster::{Roster, Sentinel};
use super::schedule::{AT_ONCE, REPLY_MARGIN};
use super::{
    FailoverStage, KnownReplicas, Primary, SentinelQuery, SentinelReply, SentinelReport,
    SentinelVerdict, View, reset_advice,
};

/// Combines the reports of the sentinels of one primary.
///
/// - A reply of the primary counts if the reports of all sentinels [cover](super::schedule) it,
///   because only the sentinel that leads a failover knows of it. Without these reports, the
///   [replicas](super::replicas) must confirm it.
/// - The first verdict waits for a quorum of the sentinels, but no longer than
///   [`FIRST_REPORTS_TIMEOUT`] after the first report. If its primary or its sentinels then fail,
///   requests wait for the remaining first reports.
/// - The report with the highest epoch names the primary. The last report of a sentinel that fails
///   still counts, so an outdated sentinel cannot lead back to a former primary.
/// - If the epoch of a sentinel goes down, or it forgets the primary, an operator has set it up
///   again. The reports of sentinels that fail are dropped then, because their epochs cannot be
///   compared with the new ones.
/// - While a sentinel reports that it replaces the primary, the verdict is [`SentinelVerdict::Failover`].
///   If that sentinel fails, the others have [`AGREEMENT_TIMEOUT`] to name the new primary.
/// - If the primary cannot be reached and half of the sentinels that reply name another, that
///   counts as a failover too. After [`AGREEMENT_TIMEOUT`] the primary of the majority is used.
#[derive(Debug, Default)]
pub(crate) struct SentinelMachine {
    /// The name of the primary in the configuration of the sentinels.
    service: Arc<str>,
    roster: Roster,
    replica_rule: ReplicaRule,
    /// The last view has left out a replica.
    leaves_out_replica: bool,
    /// When a write has last waited for replicas that are late.
    late_replicas_at: Option<Instant>,
    /// How long the last connection took to open, without a login that was refused.
    open_time: Option<Duration>,
    /// From when the first verdict waits for no more reports.
    decide_at: Option<Instant>,
    /// The primary of the last verdict that had one, and its epoch when that term began.
    in_use: Option<Configuration>,
    /// The time of the latest reply of the primary that reports must cover.
    expected_at: Option<Instant>,
    /// The last verdict was [`SentinelVerdict::Failover`].
    is_failover: bool,
    term: u64,
}

/// A primary with its epoch.
#[derive(Debug)]
struct Configuration {
    primary: Primary,
    epoch: u64,
}

/// Orders reports by their fields, from the first to the last. The greatest names the primary.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReportRank {
    epoch: u64,
    votes: usize,
    is_usable: bool,
    is_in_use: bool,
}

/// Inputs.
impl SentinelMachine {
    /// Makes a machine for the addresses of a URL. Their indexes are their keys.
    pub(crate) fn new(service: &str, names: impl Iterator<Item = Arc<str>>) -> Self {
        Self {
            service: service.into(),
            roster: Roster::new(names),
            ..Self::default()
        }
    }

    /// Notes a new connection to a sentinel, whose first query was sent at `asked_at`.
    pub(crate) fn on_opened(&mut self, key: usize, asked_at: Instant, open_time: Duration) {
        self.open_time = Some(open_time);
        if let Some(sentinel) = self.roster.get_mut(key) {
            sentinel.schedule_mut().on_opened(asked_at);
        }
    }

    /// Notes that a sentinel has published an event, which makes a query to it due.
    pub(crate) fn on_event(&mut self, key: usize) {
        if let Some(sentinel) = self.roster.get_mut(key) {
            sentinel.schedule_mut().ask_at(AT_ONCE);
        }
    }

    /// Notes that a query is being sent, and returns what it asks for.
    pub(crate) fn begin_query(&mut self, now: Instant, key: usize) -> SentinelQuery {
        if let Some(sentinel) = self.roster.get_mut(key) {
            sentinel.schedule_mut().on_asked(now);
        }

        match self.roster.get(key) {
            Some(sentinel) => SentinelQuery {
                peers: query_plan::peer_query(now, &self.roster, sentinel),
                has_replicas: query_plan::needs_replicas(now, sentinel, self.list_demand(now)),
            },
            None => SentinelQuery::ALL,
        }
    }

    /// Takes the reply to a query that was sent at `asked_at`, unless that to a later one has come.
    pub(crate) fn on_report(
        &mut self,
        now: Instant,
        key: usize,
        asked_at: Instant,
        reply: SentinelReply,
    ) {
        let reported = Configuration {
            primary: reply.report.primary.clone(),
            epoch: reply.report.epoch,
        };
        let Some(effect) = self.roster.on_reply(now, key, asked_at, reply) else {
            return;
        };

        if let Some(last) = &effect.replaced_report {
            self.compare_epochs(last, &reported);
        }
        self.roster.forget_removed();

        let decide_at = now.saturating_add(FIRST_REPORTS_TIMEOUT);
        self.decide_at.get_or_insert(decide_at);

        // The sentinel is back or has listed its peers, so there may be further sentinels to ask.
        if effect.affects_roster {
            self.roster.update(effect.former.as_ref());
            self.cover_waiting_replies(now);
        }
    }

    /// Notes that a sentinel could not be asked.
    pub(crate) fn on_failure(&mut self, key: usize, cause: Cause) {
        let Some(sentinel) = self.roster.get_mut(key) else {
            return;
        };

        let has_forgotten_primary =
            cause.problem() == Problem::UnknownService && sentinel.report().is_some();
        sentinel.on_failure(cause);

        // An operator is setting up the sentinels again, so their epochs begin anew.
        if has_forgotten_primary {
            self.roster.forget_failed();
        }

        // Unlike a reply, a failure cannot show that an address has led to another sentinel before.
        self.roster.update(None);
    }

    /// Notes whether a connection to this primary was opened.
    pub(crate) fn on_dialled(&mut self, now: Instant, primary: &Primary, is_open: bool) {
        self.roster.on_dialled(now, primary, is_open);
    }

    /// Notes that the primary has this replica online.
    pub(crate) fn on_replica_online(&mut self, name: &str) {
        self.replica_rule.on_online(name);
    }

    /// Notes that writes wait for late replicas, until the sentinels rule these out.
    pub(crate) const fn on_late_replicas(&mut self, now: Instant) {
        self.late_replicas_at = Some(now);
    }

    /// Plans the queries for a reply of the primary that was read at this time, or is expected
    /// then.
    pub(crate) fn cover(&mut self, now: Instant, reply_at: Instant) {
        self.expected_at = self.expected_at.max(Some(reply_at));
        self.roster.cover(now, reply_at);
    }

    /// Decides on the primary, and returns what nodes are to know. Call it after each input, and at
    /// [`next_timeout`](Self::next_timeout).
    pub(crate) fn update_view(&mut self, now: Instant) -> View {
        let verdict = self.decide(now);
        self.adopt(&verdict);
        let replicas = self.update_replicas();

        // After a restart, a sentinel reports the time since that restart. So the longest time is
        // used.
        let promoted_for = self.agreeing().filter_map(|it| it.promoted_for(now)).max();

        View {
            service: Arc::clone(&self.service),
            verdict,
            term: self.term,
            covered_until: self.all_cover_until(now),
            is_complete: self.is_complete(),
            replicas,
            sentinels: self.each_covers_until(),
            is_reconfiguring: self.agreeing().any(Sentinel::is_reconfiguring),
            promoted_for,
            reply_time: self.roster.min_round_trip() + REPLY_MARGIN,
            open_time: self.open_time.unwrap_or_default(),
        }
    }

    /// Plans queries to the sentinels that are new or back, for the calls that began without them.
    fn cover_waiting_replies(&mut self, now: Instant) {
        let Some(expected_at) = self.expected_at else {
            return;
        };

        let last_read_at = expected_at.min(now);
        self.roster.cover(now, last_read_at);
        self.roster.cover(now, expected_at);
    }

    /// Acts on a change of the epoch between two reports of one sentinel.
    fn compare_epochs(&mut self, last: &SentinelReport, reported: &Configuration) {
        // The sentinel was set up again. Epochs from before that cannot be compared with new ones.
        if reported.epoch < last.epoch {
            self.roster.forget_failed();
        }

        let Some(in_use) = &mut self.in_use else {
            return;
        };
        let has_same_primary = last.primary == in_use.primary && reported.primary == in_use.primary;
        // An outdated sentinel also gets a higher epoch when it merely catches up.
        let was_up_to_date = last.epoch >= in_use.epoch;
        let has_higher_epoch = reported.epoch > last.epoch;

        // Between the two reports, one failover has left this primary and another has returned to
        // it.
        if has_same_primary && was_up_to_date && has_higher_epoch {
            in_use.epoch = reported.epoch;
            self.term += 1;
        }
    }

    /// Stores a verdict. A new term begins with a failover, and with each change of the primary.
    fn adopt(&mut self, verdict: &SentinelVerdict) {
        let is_failover = *verdict == SentinelVerdict::Failover;
        if is_failover && !self.is_failover {
            self.term += 1;
        }
        self.is_failover = is_failover;

        let SentinelVerdict::Primary(primary) = verdict else {
            return;
        };
        let epoch = self.highest_epoch(primary);

        if let Some(in_use) = &mut self.in_use {
            if in_use.primary == *primary {
                // A lower epoch is taken over: the sentinels were set up again. A higher one is
                // left to `compare_epochs`, which begins a new term if it shows a missed failover.
                in_use.epoch = in_use.epoch.min(epoch);
                return;
            }
            self.term += 1;
        }
        self.in_use = Some(Configuration {
            primary: primary.clone(),
            epoch,
        });
    }

    /// Passes the lists of replicas to their rule, and returns what replaces a missing sentinel.
    fn update_replicas(&mut self) -> KnownReplicas {
        let in_use = self.in_use.as_ref();
        let Some(reports) = in_use.and_then(|it| self.roster.replica_reports(&it.primary)) else {
            return match self.roster.refusal() {
                Some(_) => KnownReplicas::Forbidden,
                None => KnownReplicas::Unknown,
            };
        };

        let candidates = self.replica_rule.update(&reports);
        self.leaves_out_replica = candidates.leaves_out_any();
        KnownReplicas::Listed(candidates)
    }
}

/// Outputs.
impl SentinelMachine {
    pub(crate) const fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Returns how long the last connection to any sentinel took to open.
    pub(crate) const fn open_time(&self) -> Option<Duration> {
        self.open_time
    }

    /// Returns when the verdict may change without an input.
    pub(crate) fn next_timeout(&self, now: Instant) -> Option<Instant> {
        let unusable_primaries = self.roster.iter().filter_map(Sentinel::unusable_since);
        let failed = self.roster.iter().filter(|it| it.has_failed());
        let failed_leaders = failed.filter_map(Sentinel::failover_reported_at);
        let ends_of_waits = unusable_primaries
            .chain(failed_leaders)
            .map(|since| since.saturating_add(AGREEMENT_TIMEOUT));

        let deadlines = ends_of_waits.chain(self.decide_at);
        deadlines.filter(|at| now < *at).min()
    }

    /// Returns when a sentinel is to be asked next.
    pub(crate) fn next_query(&self, key: usize, is_subscribed: bool) -> Option<Instant> {
        let sentinel = self.roster.get(key)?;
        let interval = query_plan::interval(sentinel, is_subscribed);
        Some(sentinel.schedule().next(interval))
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

    /// Returns the primary that most sentinels name, if that is not this one.
    pub(crate) fn majority_against(&self, primary: &Primary) -> Option<&Primary> {
        self.roster
            .iter()
            .filter_map(Sentinel::primary)
            .filter(|other| *other != primary)
            .find(|other| 2 * self.votes(other) > self.roster.known())
    }

    fn list_demand(&self, now: Instant) -> ListDemand {
        let all_reply = self.is_complete() && !self.roster.has_pending();
        let has_late_replicas = self.late_replicas_at.is_some_and(|at| is_recent(now, at));
        ListDemand {
            are_all_prompt: all_reply && query_plan::have_similar_round_trips(&self.roster),
            leaves_out_replica: self.leaves_out_replica || has_late_replicas,
        }
    }
}

/// Which replies count.
impl SentinelMachine {
    /// Returns until when the reports of all sentinels that have not failed cover replies.
    fn all_cover_until(&self, now: Instant) -> Option<Instant> {
        if self.is_failover || self.roster.has_pending() {
            return None;
        }

        // If all sentinels have failed, there is no report to wait for.
        let ends = self.roster.not_failed().filter_map(Sentinel::covers_until);
        Some(ends.min().unwrap_or(now))
    }

    /// Returns the address of each sentinel, and until when its report covers replies.
    fn each_covers_until(&self) -> Vec<(Arc<str>, Option<Instant>)> {
        let entry = |sentinel: &Sentinel| {
            let rules_out_failover = self.rules_out_failover(sentinel);
            let until = sentinel.covers_until().filter(|_| rules_out_failover);
            (Arc::clone(sentinel.name()), until)
        };
        self.roster.iter().map(entry).collect()
    }

    /// Returns whether each sentinel of the deployment rules out a failover, or is pending.
    fn is_complete(&self) -> bool {
        let needed = self.roster.known().max(self.roster.quorum());
        let pending = self.roster.iter().filter(|it| it.is_pending()).count();
        if self.roster.replying() + pending < needed {
            return false;
        }

        let mut replying = self.roster.iter().filter(|it| it.replies());
        replying.all(|it| self.rules_out_failover(it))
    }

    /// Returns whether a sentinel replies, and has neither replaced the primary in use nor begun a
    /// failover.
    fn rules_out_failover(&self, sentinel: &Sentinel) -> bool {
        let Some(in_use) = &self.in_use else {
            return false;
        };
        let Some(report) = sentinel.report() else {
            return false;
        };
        if sentinel.has_failed() || report.stage == FailoverStage::Started {
            return false;
        }

        // With a lower epoch, another address is that of a former primary.
        let is_outdated = report.epoch < in_use.epoch;
        report.primary == in_use.primary || is_outdated
    }

    /// Returns the sentinels that reply and name the primary in use.
    fn agreeing(&self) -> impl Iterator<Item = &Sentinel> {
        self.roster
            .not_failed()
            .filter(|it| it.primary().is_some_and(|named| self.is_in_use(named)))
    }
}

/// Which server is the primary.
impl SentinelMachine {
    /// Returns the verdict that follows from the reports, by the rules of [`SentinelMachine`].
    fn decide(&self, now: Instant) -> SentinelVerdict {
        if self.awaits_first_reports(now) {
            return SentinelVerdict::Undecided;
        }
        let Some((latest, mut primary)) = self.latest() else {
            return SentinelVerdict::NoSentinel;
        };

        // If the primary cannot be reached and other sentinels name another, they first get time to
        // agree. After that, the majority wins over the highest epoch.
        let unusable_since = latest.unusable_since();
        let is_newly_unusable = unusable_since.is_some_and(|since| is_recent(now, since));
        if is_newly_unusable && self.is_disputed(primary) {
            return SentinelVerdict::Failover;
        }
        if unusable_since.is_some()
            && let Some(other) = self.majority_against(primary)
        {
            primary = other;
        }

        if self.is_being_replaced(now, primary) {
            return SentinelVerdict::Failover;
        }

        // A sentinel that is pending may yet name a primary that can be used.
        let has_replying = self.roster.has_replying();
        let needs_more_reports = !has_replying || is_newly_unusable;
        if needs_more_reports && self.roster.has_pending() {
            return SentinelVerdict::Undecided;
        }

        if has_replying {
            SentinelVerdict::Primary(primary.clone())
        } else {
            SentinelVerdict::NoSentinel
        }
    }

    /// Returns whether the first verdict still waits for a quorum, of at least two sentinels.
    fn awaits_first_reports(&self, now: Instant) -> bool {
        if self.in_use.is_some() || !self.roster.has_pending() {
            return false;
        }

        let has_quorum = self.roster.replying() >= self.roster.quorum().max(2);
        let has_timed_out = self.decide_at.is_some_and(|at| now >= at);
        !has_quorum && !has_timed_out
    }

    /// Returns whether at least half of the sentinels that reply name another primary.
    fn is_disputed(&self, primary: &Primary) -> bool {
        let replying = self.roster.replying();
        replying > 0 && 2 * self.votes(primary) <= replying
    }

    /// Returns whether a sentinel leads a failover of this primary.
    fn is_being_replaced(&self, now: Instant, primary: &Primary) -> bool {
        let epoch = self.highest_epoch(primary);

        // A leader that we cannot ask may go on with its failover.
        let is_leader = |sentinel: &&Sentinel| match sentinel.failover_reported_at() {
            Some(reported_at) => sentinel.replies() || is_recent(now, reported_at),
            None => false,
        };

        // A leader with a lower epoch and another address replaces a former primary.
        self.roster
            .iter()
            .filter(is_leader)
            .filter_map(Sentinel::report)
            .any(|report| report.primary == *primary || report.epoch >= epoch)
    }

    /// Returns the sentinel with the latest configuration, and its primary. Among equals the first
    /// in the list wins.
    fn latest(&self) -> Option<(&Sentinel, &Primary)> {
        let reports = self.roster.iter().filter_map(|it| Some((it, it.report()?)));

        // `max_by_key` returns the last among equals.
        let (sentinel, report) = reports.rev().max_by_key(|(sentinel, report)| ReportRank {
            epoch: report.epoch,
            votes: self.votes(&report.primary),
            is_usable: sentinel.unusable_since().is_none(),
            is_in_use: self.is_in_use(&report.primary),
        })?;
        Some((sentinel, &report.primary))
    }

    /// Returns the highest epoch of the reports that name this primary.
    fn highest_epoch(&self, primary: &Primary) -> u64 {
        self.roster
            .iter()
            .filter_map(Sentinel::report)
            .filter(|report| report.primary == *primary)
            .map(|report| report.epoch)
            .fold(0, u64::max)
    }

    /// Counts the sentinels that reply and name this primary.
    fn votes(&self, primary: &Primary) -> usize {
        self.roster.count(|it| it.names(primary))
    }

    fn is_in_use(&self, primary: &Primary) -> bool {
        self.in_use
            .as_ref()
            .is_some_and(|it| it.primary == *primary)
    }
}

/// Returns whether the sentinels still have time to agree, after something that happened at
/// `since`.
fn is_recent(now: Instant, since: Instant) -> bool {
    now.saturating_since(since) < AGREEMENT_TIMEOUT
}

/// How long the first verdict waits for more reports. A request to a former primary would fail with
/// an unknown result.
pub(crate) const FIRST_REPORTS_TIMEOUT: Duration = Duration::from_millis(100);

/// How long requests wait for sentinels that disagree, or whose leader has failed. They spread a
/// new primary in two seconds.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
#[path = "primary_tests.rs"]
mod tests;
