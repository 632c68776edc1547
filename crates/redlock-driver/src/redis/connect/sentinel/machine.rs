//! Decides from what the sentinels say which server is the primary, and whether it may be used. Does no I/O.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant};

/// Combines the reports and events of the sentinels of one primary.
///
/// - The first verdict waits for all sentinels, but no longer than [`FIRST_REPORTS`] after the first report. Only the
///   sentinel that leads a failover knows of it.
/// - The report with the highest epoch names the primary. The last report of a sentinel that fails still counts, so an
///   outdated sentinel cannot lead back to a former primary.
/// - If the epoch of a sentinel goes down, or it forgets the primary, an operator has set it up again. The reports of
///   sentinels that fail are dropped then, because their epochs cannot be compared with the new ones.
/// - While a sentinel replaces the primary, the verdict is [`Verdict::Failover`], for `longest_failover` at most.
/// - If the primary cannot be reached and most sentinels name another, that counts as a failover too. After
///   `longest_failover` their primary is used.
#[derive(Debug)]
pub(crate) struct SentinelMachine {
    sentinels: Vec<Sentinel>,
    longest_failover: Duration,
    /// From when the first verdict waits for no more reports.
    decide_at: Option<Instant>,
    /// The primary of the last verdict that had one.
    primary: Option<Primary>,
}

#[derive(Clone, Debug, Default)]
struct Sentinel {
    report: Option<Report>,
    /// Why its last query has failed.
    failure: Option<Cause>,
    /// How many reports and events it has given.
    version: u64,
    /// Since when it replaces the primary of its report.
    failover_since: Option<Instant>,
    /// Since when the primary of its report cannot be reached.
    unusable_since: Option<Instant>,
}

/// The reply of a sentinel to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) epoch: u64,
    pub(crate) primary: Primary,
    pub(crate) stage: Stage,
    /// How many sentinels it knows, with itself.
    pub(crate) sentinels: usize,
}

/// The address of a primary, as a sentinel gives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Primary {
    pub(crate) host: Arc<str>,
    pub(crate) port: u16,
}

/// How far a failover is that a sentinel leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    None,
    /// A replica may be promoted at any moment.
    Started,
    /// The report names the new primary, which the other replicas do not follow yet.
    Promoted,
}

/// What a node has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Wait for the first reports.
    Undecided,
    /// No sentinel replies. Open no connection, but keep the one that is open.
    NoSentinel,
    /// Count no reply of any server.
    Failover,
    Primary(Primary),
}

impl SentinelMachine {
    pub(crate) fn new(sentinels: usize, longest_failover: Duration) -> Self {
        Self {
            sentinels: vec![Sentinel::default(); sentinels],
            longest_failover,
            decide_at: None,
            primary: None,
        }
    }

    /// Returns the number to pass with the report of a query that begins at this moment.
    pub(crate) fn version(&self, index: usize) -> u64 {
        self.sentinels[index].version
    }

    /// Takes a report. Returns false and ignores it if an event or another report has come since its query began, because
    /// that may be newer.
    pub(crate) fn on_report(&mut self, now: Instant, index: usize, version: u64, report: Report) -> bool {
        let sentinel = &mut self.sentinels[index];
        if sentinel.version != version {
            return false;
        }
        let last = sentinel.report.as_ref();
        let is_reset = last.is_some_and(|last| report.epoch < last.epoch);
        if last.is_none_or(|last| last.primary != report.primary) {
            sentinel.unusable_since = None;
        }
        sentinel.failover_since =
            (report.stage == Stage::Started).then(|| sentinel.failover_since.unwrap_or(now));
        (sentinel.report, sentinel.failure, sentinel.version) = (Some(report), None, version + 1);
        self.decide_at.get_or_insert_with(|| now.saturating_add(FIRST_REPORTS));
        if is_reset {
            self.forget_failed();
        }
        true
    }

    /// Takes an event of a failover. It counts as the start of one until the next report says more.
    pub(crate) fn on_event(&mut self, now: Instant, index: usize) {
        let is_waited_for = self.is_recent(now, self.sentinels[index].failover_since);
        let sentinel = &mut self.sentinels[index];
        sentinel.version += 1;
        match &mut sentinel.report {
            // This is the leader's `+switch-master`. Its report has named the new primary already.
            Some(Report { stage: stage @ Stage::Promoted, .. }) => *stage = Stage::None,
            _ if is_waited_for => {}
            _ => sentinel.failover_since = Some(now),
        }
    }

    /// Notes that a sentinel could not be asked.
    pub(crate) fn on_failure(&mut self, index: usize, cause: Cause) {
        let sentinel = &mut self.sentinels[index];
        let is_unknown = cause.detail().is_some_and(|text| text.starts_with(UNKNOWN_SERVICE));
        sentinel.failure = Some(cause);
        if is_unknown && sentinel.report.is_some() {
            self.forget_failed();
        }
    }

    /// Notes whether a connection to the primary of the last verdict was opened.
    pub(crate) fn on_dialled(&mut self, now: Instant, is_open: bool) {
        for sentinel in self.sentinels.iter_mut().filter(|it| it.primary() == self.primary.as_ref()) {
            sentinel.unusable_since = (!is_open).then(|| sentinel.unusable_since.unwrap_or(now));
        }
    }

    /// Returns the verdict. Call it after each input, and at [`next_timeout`](Self::next_timeout).
    pub(crate) fn decide(&mut self, now: Instant) -> Verdict {
        let is_asking = self.sentinels.iter().any(|it| it.version == 0 && it.failure.is_none());
        if is_asking && self.primary.is_none() && self.decide_at.is_none_or(|at| now < at) {
            return Verdict::Undecided;
        }
        let Some((latest, mut primary)) = self.latest() else { return Verdict::NoSentinel };
        let is_majority =
            |other: &&Primary| *other != primary && 2 * self.votes(other) > self.known_sentinels();
        let majority = self.sentinels.iter().filter_map(Sentinel::primary).find(is_majority);
        if let (Some(since), Some(majority)) = (latest.unusable_since, majority) {
            if self.is_recent(now, Some(since)) {
                return Verdict::Failover;
            }
            primary = majority;
        }
        if self.replacing(primary).any(|it| self.is_recent(now, it.failover_since)) {
            return Verdict::Failover;
        }
        if self.sentinels.iter().all(|it| !it.replies()) {
            return Verdict::NoSentinel;
        }
        Verdict::Primary(self.primary.insert(primary.clone()).clone())
    }

    /// Returns when the verdict may change without an input.
    pub(crate) fn next_timeout(&self, now: Instant) -> Option<Instant> {
        let starts = self.sentinels.iter().flat_map(|it| [it.failover_since, it.unusable_since]).flatten();
        let ends = starts.map(|since| since.saturating_add(self.longest_failover));
        ends.chain(self.decide_at).filter(|at| now < *at).min()
    }

    /// Whether a sentinel says that it replaces the primary, however long ago it began.
    pub(crate) fn is_replacing_primary(&self) -> bool {
        self.primary.as_ref().is_some_and(|primary| self.replacing(primary).next().is_some())
    }

    /// Whether the primary is new, and a sentinel still makes the replicas follow it.
    pub(crate) fn is_reconfiguring_replicas(&self) -> bool {
        let reports = self.sentinels.iter().filter(|it| it.replies()).filter_map(|it| it.report.as_ref());
        reports.filter(|it| it.stage == Stage::Promoted).any(|it| Some(&it.primary) == self.primary.as_ref())
    }

    /// Whether a sentinel is to be asked often, because it may name another primary soon and send no event for that.
    pub(crate) fn expects_change(&self, now: Instant, index: usize, is_subscribed: bool) -> bool {
        let sentinel = &self.sentinels[index];
        self.is_recent(now, sentinel.failover_since) || (!is_subscribed && sentinel.unusable_since.is_some())
    }

    /// Returns how many sentinels there are, also those that are not asked.
    pub(crate) fn known_sentinels(&self) -> usize {
        let known = self.sentinels.iter().filter_map(|it| Some(it.report.as_ref()?.sentinels));
        known.fold(self.sentinels.len(), usize::max)
    }

    /// Returns for each sentinel why it has not named a primary.
    pub(crate) fn failures(&self) -> impl Iterator<Item = Cause> {
        let silent = || Cause::with_detail(CauseKind::Unreachable, "no answer in time");
        self.sentinels.iter().map(move |it| it.failure.clone().unwrap_or_else(silent))
    }

    /// Returns the sentinel with the latest configuration, and its primary. Among equals the first in the list wins.
    fn latest(&self) -> Option<(&Sentinel, &Primary)> {
        let reports = self.sentinels.iter().rev().filter_map(|it| Some((it, it.report.as_ref()?)));
        let latest = reports.max_by_key(|(sentinel, Report { epoch, primary, .. })| {
            (
                *epoch,
                self.votes(primary),
                sentinel.unusable_since.is_none(),
                self.primary.as_ref() == Some(primary),
            )
        });
        latest.map(|(sentinel, report)| (sentinel, &report.primary))
    }

    /// Counts the sentinels that reply and name this primary.
    fn votes(&self, primary: &Primary) -> usize {
        self.sentinels.iter().filter(|it| it.replies() && it.primary() == Some(primary)).count()
    }

    /// Returns the sentinels that replace this primary. One with an older epoch and another address replaces a former one.
    fn replacing(&self, primary: &Primary) -> impl Iterator<Item = &Sentinel> {
        let reports = self.sentinels.iter().filter_map(|it| it.report.as_ref());
        let epoch = reports.filter(|it| it.primary == *primary).map(|it| it.epoch).max();
        let is_outdated = move |report: &Report| report.primary != *primary && Some(report.epoch) < epoch;
        self.sentinels
            .iter()
            .filter(move |it| it.failover_since.is_some() && !it.report.as_ref().is_some_and(is_outdated))
    }

    fn is_recent(&self, now: Instant, since: Option<Instant>) -> bool {
        since.is_some_and(|since| now.saturating_since(since) < self.longest_failover)
    }

    fn forget_failed(&mut self) {
        self.sentinels.iter_mut().filter(|it| it.failure.is_some()).for_each(|it| it.report = None);
    }
}

impl Sentinel {
    fn primary(&self) -> Option<&Primary> {
        self.report.as_ref().map(|report| &report.primary)
    }

    const fn replies(&self) -> bool {
        self.report.is_some() && self.failure.is_none()
    }
}

/// Returns the cause for a request that a failover has ended.
pub(crate) fn failover_cause(kind: CauseKind) -> Cause {
    Cause::with_detail(kind, "a failover is under way")
}

/// The beginning of the cause if a sentinel does not monitor the primary.
pub(super) const UNKNOWN_SERVICE: &str = "knows no primary called";

/// How long the first verdict waits for more reports: half of the default operation timeout, so that a silent sentinel
/// does not fail the first attempt.
const FIRST_REPORTS: Duration = Duration::from_millis(250);
