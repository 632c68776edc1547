//! Keeps what is known of the sentinel at one address. Does no I/O.
//!
//! A sentinel's *report* is its reply to `SENTINEL MASTER`. Its *listing* has its own id and its
//! *peers*, the other sentinels that it knows.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant};

use crate::redis::sentinel::rules::replicas::SentinelList;
use crate::redis::sentinel::rules::schedule::{Schedule, covered_until};
use crate::redis::sentinel::rules::{
    FailoverStage, Listing, Peer, Primary, ReplicaList, SentinelReply, SentinelReport,
};

/// What is known of the sentinel at one address.
///
/// It is *pending* until its first report or failure. From then on, it *replies* or has *failed*.
/// A sentinel that has failed keeps what it said last.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sentinel {
    /// Its index in the URL, or a higher number that is used once.
    key: usize,
    /// Its `host:port`.
    name: Arc<str>,
    /// The entry in which another sentinel has named it. `None` for an address of the URL.
    discovered_as: Option<Peer>,
    /// Its `SENTINEL MYID`, or the id that another sentinel lists for its address.
    id: Option<Arc<str>>,
    report: Option<Queried<SentinelReport>>,
    listing: Option<Queried<Listing>>,
    /// The replicas of the primary in its report.
    replicas: Option<Queried<ReplicaList>>,
    /// Its list of sentinels has become shorter under the same id, as after `SENTINEL RESET`.
    was_reset: bool,
    /// Why it cannot be asked.
    failure: Option<Cause>,
    /// Since when the primary of its report cannot be reached.
    unusable_since: Option<Instant>,
    /// How long its last report took.
    round_trip: Duration,
    schedule: Schedule,
}

/// A part of a reply, with the time at which its query was sent.
#[derive(Clone, Debug)]
pub(crate) struct Queried<T> {
    pub(crate) asked_at: Instant,
    pub(crate) value: T,
}

/// What a reply has changed.
pub(crate) struct ReplyEffect {
    /// The sentinel to which the address led before, if it leads to another one.
    pub(crate) former: Option<Sentinel>,
    /// The report of the same sentinel that the reply has replaced.
    pub(crate) replaced_report: Option<SentinelReport>,
    /// The sentinel is back after a failure, or has listed its peers.
    pub(crate) affects_roster: bool,
}

/// Inputs.
impl Sentinel {
    /// Makes a pending sentinel for an address of the URL.
    pub(super) fn new(key: usize, name: Arc<str>) -> Self {
        Self {
            key,
            name,
            ..Self::default()
        }
    }

    /// Makes a pending sentinel for an address that another sentinel names.
    pub(super) fn discovered(key: usize, peer: &Peer) -> Self {
        Self {
            discovered_as: Some(peer.clone()),
            id: Some(Arc::clone(&peer.id)),
            ..Self::new(key, peer.name())
        }
    }

    /// Copies what is known of the same sentinel under another address. If it has failed there,
    /// calls do not wait for it a second time.
    pub(super) fn copy_state_from(&mut self, known: &Self) {
        self.report.clone_from(&known.report);
        self.replicas.clone_from(&known.replicas);
        self.failure.clone_from(&known.failure);
        self.unusable_since = known.unusable_since;
    }

    /// Stores the reply to a query that was sent at `asked_at`. Its report is ignored if that of a
    /// later query has come.
    ///
    /// `unusable_since` is taken over if the primary of the reply is new for this address.
    pub(super) fn on_reply(
        &mut self,
        now: Instant,
        asked_at: Instant,
        reply: SentinelReply,
        unusable_since: Option<Instant>,
    ) -> ReplyEffect {
        let mut effect = ReplyEffect {
            former: None,
            replaced_report: None,
            affects_roster: self.has_failed() || reply.listing.is_some(),
        };

        // Behind a load balancer, each connection may lead to another sentinel.
        let ids = reply.id().zip(self.id());
        let is_other_sentinel = ids.is_some_and(|(new, old)| new != old);
        if is_other_sentinel {
            effect.former = Some(self.clone());
            self.report = None;
            self.was_reset = false;
        }

        self.failure = None;
        if let Some(listing) = reply.listing {
            self.store_listing(asked_at, listing);
        }

        let has_later_report = self
            .report
            .as_ref()
            .is_some_and(|last| last.asked_at > asked_at);
        if has_later_report {
            return effect;
        }

        if !self.names(&reply.report.primary) {
            self.unusable_since = unusable_since;
        }
        effect.replaced_report = self.replace_report(now, asked_at, reply.report);
        effect
    }

    fn store_listing(&mut self, asked_at: Instant, listing: Listing) {
        if let Some(id) = &listing.id {
            self.id = Some(Arc::clone(id));
        }
        self.listing = Some(Queried {
            asked_at,
            value: listing,
        });
    }

    /// Stores a report with its list of replicas, and returns the report before it.
    fn replace_report(
        &mut self,
        now: Instant,
        asked_at: Instant,
        mut report: SentinelReport,
    ) -> Option<SentinelReport> {
        self.round_trip = now.saturating_since(asked_at).min(MAX_ROUND_TRIP);

        if let Some(list) = report.replicas.take() {
            self.replicas = Some(Queried {
                asked_at,
                value: list,
            });
        } else if !self.has_replica_list_for(&report) {
            // The next query asks for the list.
            self.replicas = None;
            self.schedule.ask_at(now);
        }

        let knows_fewer_sentinels = self
            .report()
            .is_some_and(|last| report.sentinels < last.sentinels);
        if knows_fewer_sentinels {
            self.was_reset = true;
        }

        let replaced = self.report.replace(Queried {
            asked_at,
            value: report,
        });
        replaced.map(|last| last.value)
    }

    /// Returns whether the stored list of replicas, or its refusal, also holds for a new report.
    fn has_replica_list_for(&self, report: &SentinelReport) -> bool {
        let Some(list) = &self.replicas else {
            return false;
        };
        if list.value.is_err() {
            return true;
        }

        self.report().is_some_and(|last| {
            last.primary == report.primary && last.replica_count == report.replica_count
        })
    }

    /// Takes what another sentinel lists for this address.
    pub(super) fn on_listed_as(&mut self, peer: &Peer) {
        if self.id.is_none() {
            self.id = Some(Arc::clone(&peer.id));
        }

        if peer.is_down && self.is_pending() {
            let reason = "another sentinel reports it as down";
            self.on_failure(Cause::described(CauseKind::Unreachable, reason));
        }
    }

    pub(crate) fn on_failure(&mut self, cause: Cause) {
        self.failure = Some(cause);
    }

    /// Notes whether a connection to the primary of its report was opened.
    pub(super) const fn on_primary_dialled(&mut self, now: Instant, is_open: bool) {
        if is_open {
            self.unusable_since = None;
        } else if self.unusable_since.is_none() {
            self.unusable_since = Some(now);
        }
    }

    pub(super) fn forget_report(&mut self) {
        self.report = None;
    }

    pub(super) fn forget_replicas(&mut self) {
        self.replicas = None;
    }

    pub(crate) const fn schedule_mut(&mut self) -> &mut Schedule {
        &mut self.schedule
    }
}

/// Its address and its state.
impl Sentinel {
    pub(crate) const fn key(&self) -> usize {
        self.key
    }

    pub(crate) const fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub(super) const fn id(&self) -> Option<&Arc<str>> {
        self.id.as_ref()
    }

    pub(crate) const fn discovered_as(&self) -> Option<&Peer> {
        self.discovered_as.as_ref()
    }

    pub(super) const fn is_in_url(&self) -> bool {
        self.discovered_as.is_none()
    }

    pub(crate) const fn is_pending(&self) -> bool {
        self.report.is_none() && self.failure.is_none()
    }

    pub(crate) const fn replies(&self) -> bool {
        self.report.is_some() && self.failure.is_none()
    }

    pub(crate) const fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    pub(super) const fn failure(&self) -> Option<&Cause> {
        self.failure.as_ref()
    }

    pub(super) const fn was_reset(&self) -> bool {
        self.was_reset
    }

    /// Returns since when the primary of its report cannot be reached.
    pub(crate) const fn unusable_since(&self) -> Option<Instant> {
        self.unusable_since
    }

    pub(crate) const fn round_trip(&self) -> Duration {
        self.round_trip
    }

    pub(crate) const fn schedule(&self) -> &Schedule {
        &self.schedule
    }
}

/// What it has said.
impl Sentinel {
    pub(crate) fn report(&self) -> Option<&SentinelReport> {
        self.report.as_ref().map(|report| &report.value)
    }

    pub(crate) fn primary(&self) -> Option<&Primary> {
        self.report().map(|report| &report.primary)
    }

    /// Returns whether its last report names this primary.
    pub(crate) fn names(&self, primary: &Primary) -> bool {
        self.primary() == Some(primary)
    }

    /// Returns until when its last report is recent enough to cover replies of the primary.
    pub(crate) fn covers_until(&self) -> Option<Instant> {
        let report = self.report.as_ref()?;
        Some(covered_until(report.asked_at))
    }

    /// Returns when it was last asked, if it has reported then that it replaces its primary.
    pub(crate) fn failover_reported_at(&self) -> Option<Instant> {
        let report = self.report.as_ref()?;
        (report.value.stage == FailoverStage::Started).then_some(report.asked_at)
    }

    /// Returns whether it still makes the replicas follow the primary that it has promoted.
    pub(crate) fn is_reconfiguring(&self) -> bool {
        self.report()
            .is_some_and(|report| report.stage == FailoverStage::Promoted)
    }

    /// Returns how long ago a failover has promoted its primary.
    pub(crate) fn promoted_for(&self, now: Instant) -> Option<Duration> {
        let report = self.report.as_ref()?;
        let report_age = now.saturating_since(report.asked_at);
        Some(report.value.promoted_for? + report_age)
    }

    pub(crate) const fn replicas(&self) -> Option<&Queried<ReplicaList>> {
        self.replicas.as_ref()
    }

    /// Returns its last list of the replicas of this primary.
    pub(super) fn replicas_of(&self, primary: &Primary) -> Option<SentinelList<'_>> {
        if !self.names(primary) {
            return None;
        }

        let list = self.replicas.as_ref()?;
        Some(SentinelList {
            asked_at: list.asked_at,
            replicas: list.value.as_deref().ok()?,
            heard_peers: self.peers_heard(list.asked_at),
        })
    }

    pub(crate) const fn listing(&self) -> Option<&Queried<Listing>> {
        self.listing.as_ref()
    }

    /// Returns why it has not listed its peers.
    pub(super) fn listing_failure(&self) -> Option<&Cause> {
        self.listing()?.value.peers.as_ref().err()
    }

    pub(super) fn peers(&self) -> &[Peer] {
        match &self.listing {
            Some(listing) => listing.value.peers.as_deref().unwrap_or_default(),
            None => &[],
        }
    }

    pub(super) fn peers_down(&self) -> usize {
        self.peers().iter().filter(|peer| peer.is_down).count()
    }

    /// Counts the peers that have replied to it within [`MAX_PEER_SILENCE`] before this time.
    fn peers_heard(&self, at: Instant) -> usize {
        let Some(listing) = &self.listing else {
            return 0;
        };

        let list_age = at.saturating_since(listing.asked_at);
        self.peers()
            .iter()
            .filter(|peer| !peer.is_down)
            .filter_map(|peer| peer.silence)
            .filter(|silence| *silence + list_age <= MAX_PEER_SILENCE)
            .count()
    }
}

/// Sentinels ping each other every second, and their lists are up to a second old. A replica counts
/// as silent only after twice this time, so in a partition the peers are missed first.
const MAX_PEER_SILENCE: Duration = Duration::from_secs(3);

/// A report that has taken longer shows a pause of the client or the sentinel, and not their
/// distance.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);
