//! Keeps the list of the sentinels that are followed: those of the URL, and those that these name. Does no I/O.

use std::cmp;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant, Party};

use super::replicas::{Electorate, Reports, SentinelList};
use super::schedule::Schedule;
use super::{FailoverStage, Listing, Peer, Primary, ReplicaList, SentinelReport};

/// The sentinels that are followed.
///
/// - An address of the URL is followed for ever. It may be that of a load balancer, and so lead to another sentinel with
///   each connection.
/// - A sentinel that another one names is followed unless an address of the URL leads to it. It is dropped when it fails and
///   no other one names it. So `SENTINEL RESET`, which empties a list for two seconds, drops none that works.
/// - A sentinel that another one reports as down counts as failed until its first report, so no call waits for it.
#[derive(Debug)]
pub(crate) struct Roster {
    /// Those of the URL come first.
    pub(crate) sentinels: Vec<Sentinel>,
    next_key: usize,
}

/// What is known of the sentinel at one address.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sentinel {
    /// Its place in the URL, or a higher number that is used once.
    pub(crate) key: usize,
    pub(crate) name: Arc<str>,
    /// Set if its address is not from the URL.
    pub(crate) found: Option<Peer>,
    /// Its `SENTINEL MYID`, or the id that another sentinel lists for its address.
    pub(crate) id: Option<Arc<str>>,
    /// Its last report, with the time at which the query was sent.
    pub(crate) report: Option<(Instant, SentinelReport)>,
    /// The other sentinels that it knows, with the time at which the query was sent.
    pub(crate) listing: Option<(Instant, Listing)>,
    /// The replicas of the primary in its report, with the time at which the query was sent.
    pub(crate) replicas: Option<(Instant, ReplicaList)>,
    /// Its list of sentinels has become shorter under the same id, as after `SENTINEL RESET`.
    pub(crate) was_reset: bool,
    /// Why it cannot be asked.
    pub(crate) failure: Option<Cause>,
    /// Since when the primary of its report cannot be reached.
    pub(crate) unusable_since: Option<Instant>,
    /// How long its last report took.
    pub(crate) round_trip: Duration,
    pub(crate) schedule: Schedule,
}

impl Roster {
    pub(crate) fn new(names: impl Iterator<Item = Arc<str>>) -> Self {
        let sentinels: Vec<_> = names
            .enumerate()
            .map(|(key, name)| Sentinel {
                key,
                name,
                ..Sentinel::default()
            })
            .collect();
        Self {
            next_key: sentinels.len(),
            sentinels,
        }
    }

    /// Whether a reply is from this deployment: it has the id of a known sentinel, or names the primary that one names.
    pub(crate) fn recognises(&self, (report, listing): &(SentinelReport, Option<Listing>)) -> bool {
        let id = listing.as_ref().and_then(|listing| listing.id.as_ref());
        self.sentinels.iter().any(|it| {
            (id.is_some() && it.id.as_ref() == id) || it.primary() == Some(&report.primary)
        })
    }

    pub(crate) fn get(&self, key: usize) -> Option<&Sentinel> {
        self.sentinels.iter().find(|it| it.key == key)
    }

    pub(crate) fn get_mut(&mut self, key: usize) -> Option<&mut Sentinel> {
        self.sentinels.iter_mut().find(|it| it.key == key)
    }

    /// Adds and drops sentinels after a listing or a failure. `former` is what was known of a sentinel to which an address of
    /// the URL does not lead any more.
    pub(crate) fn update(&mut self, former: Option<&Sentinel>) {
        let replying = || self.sentinels.iter().filter(|it| it.replies());
        if replying().next().is_none() {
            return;
        }
        let listed: Vec<Peer> = replying().flat_map(Sentinel::peers).cloned().collect();
        let in_url: Vec<_> = replying()
            .filter(|it| it.found.is_none())
            .filter_map(|it| it.id.clone())
            .collect();
        self.sentinels.retain(|it| {
            it.found.is_none()
                || (it.id.as_ref().is_none_or(|id| !in_url.contains(id))
                    && (it.failure.is_none() || listed.iter().any(|peer| peer.name() == it.name)))
        });
        for peer in &listed {
            let (name, id) = (peer.name(), Some(Arc::clone(&peer.id)));
            let has_address = |it: &Sentinel| it.name == name;
            if self.sentinels.len() >= MOST_SENTINELS
                || self
                    .sentinels
                    .iter()
                    .any(|it| has_address(it) || (it.id == id && it.failure.is_none()))
            {
                continue;
            }
            // A sentinel that was followed under another address keeps its report. If it has failed, calls do not wait
            // for it a second time.
            let known = former
                .into_iter()
                .chain(&self.sentinels)
                .find(|it| it.id == id);
            let Sentinel {
                report,
                replicas,
                failure,
                unusable_since,
                ..
            } = known.cloned().unwrap_or_default();
            let (key, found) = (self.next_key, Some(peer.clone()));
            let new = Sentinel {
                key,
                name,
                found,
                id,
                ..Sentinel::default()
            };
            self.sentinels.push(Sentinel {
                report,
                replicas,
                failure,
                unusable_since,
                ..new
            });
            self.next_key += 1;
        }
        let names: Vec<_> = listed.iter().map(|peer| (peer.name(), peer)).collect();
        for sentinel in &mut self.sentinels {
            let Some((_, peer)) = names.iter().find(|(name, _)| *name == sentinel.name) else {
                continue;
            };
            sentinel.id.get_or_insert_with(|| Arc::clone(&peer.id));
            if peer.is_down && sentinel.is_pending() {
                sentinel.failure = Some(Cause::described(
                    CauseKind::Unreachable,
                    "another sentinel reports it as down",
                ));
            }
        }
    }

    /// Whether an address of the URL has neither given a report nor failed.
    pub(crate) fn is_asking_url(&self) -> bool {
        self.sentinels
            .iter()
            .any(|it| it.found.is_none() && it.is_pending())
    }

    /// Whether fewer sentinels reply than there are. `None` while the first report of one is awaited, and before any report.
    pub(crate) fn lacks_sentinels(&self) -> Option<bool> {
        let is_known = self.sentinels.iter().any(|it| it.report.is_some());
        (is_known && !self.sentinels.iter().any(Sentinel::is_pending))
            .then(|| self.replying() < self.known())
    }

    /// Says which sentinels cannot be asked, and why.
    pub(crate) fn missing(&self) -> Option<Cause> {
        if self.lacks_sentinels() != Some(true) {
            return None;
        }
        let failed = self
            .sentinels
            .iter()
            .filter_map(|it| Some((Arc::clone(&it.name), it.failure.clone()?)));
        let mut reasons: Vec<_> = failed
            .map(|(name, it)| format!("sentinel {name}: {}", it.brief()))
            .collect();
        if self.sentinels.len() < self.known() {
            let refusal = self
                .sentinels
                .iter()
                .find_map(|it| it.listing.as_ref()?.1.peers.as_ref().err());
            let refusal = refusal.map_or_else(String::new, |it| {
                format!(", and SENTINEL SENTINELS fails: {}", it.brief())
            });
            reasons.push(format!(
                "the address names {} of {} sentinels{refusal}",
                self.sentinels.len(),
                self.known()
            ));
        }
        if reasons.is_empty() {
            reasons.push(format!(
                "the addresses lead to {} of {} sentinels",
                self.replying(),
                self.known()
            ));
        }
        Some(Cause::described(CauseKind::Unreachable, reasons.join("; ")))
    }

    /// Returns why the user may not list the replicas, unless any sentinel allows that.
    pub(crate) fn refusal(&self) -> Option<&Cause> {
        let mut lists = self
            .sentinels
            .iter()
            .filter_map(|it| it.replicas.as_ref())
            .map(|(_, list)| list);
        lists.try_fold(None, |_, list| list.as_ref().err().map(Some))?
    }

    /// Says for each sentinel why it has not named a primary.
    pub(crate) fn explain(&self) -> Cause {
        let failure = |it: &Sentinel| {
            (
                Arc::clone(&it.name),
                it.failure.clone().unwrap_or_else(no_report),
            )
        };
        Cause::join(
            Party::Sentinel,
            &self.sentinels.iter().map(failure).collect::<Vec<_>>(),
        )
    }

    /// Returns how many sentinels there are, also those that are not followed.
    pub(crate) fn known(&self) -> usize {
        let list_lengths = self.current_reports().map(|report| report.sentinels);
        list_lengths.fold(self.replying(), usize::max)
    }

    /// Returns what the sentinels say about the replicas of a primary, if any has listed them.
    pub(crate) fn replica_reports(&self, primary: &Primary) -> Option<Reports<'_>> {
        let all: Vec<_> = self
            .sentinels
            .iter()
            .filter_map(|it| it.replicas_of(primary))
            .collect();
        if all.is_empty() {
            return None;
        }

        let has_list = |it: &Sentinel| it.replicas_of(primary).is_some();
        let with_lists = self.distinct(has_list);
        let is_reconfiguring = with_lists
            .iter()
            .filter_map(|it| it.report())
            .any(|report| report.stage == FailoverStage::Promoted);
        let mut not_failed = self.sentinels.iter().filter(|it| it.failure.is_none());

        Some(Reports {
            primary: primary.name(),
            is_reconfiguring,
            current: with_lists
                .iter()
                .filter_map(|it| it.replicas_of(primary))
                .collect(),
            all,
            has_each_list: not_failed.all(has_list),
            electorate: self.electorate(),
        })
    }

    /// Drops the lists of the sentinels that have failed, if the others list none of them.
    pub(crate) fn forget_removed(&mut self) {
        let has_old_list = |it: &Sentinel| !it.replies() && it.replicas.is_some();
        if !self.sentinels.iter().any(has_old_list) || self.replying() < self.known() {
            return;
        }

        // A sentinel that is started in a zone that is cut off lists no others either. It has not
        // been reset, and falls short of its quorum.
        let was_reset = self.count(|it| it.was_reset) > 0;
        if !was_reset && self.replying() < self.quorum() {
            return;
        }

        for sentinel in &mut self.sentinels {
            if !sentinel.replies() {
                sentinel.replicas = None;
            }
        }
    }

    /// Returns whether entries are reported as down, and are so many that the failure of one more
    /// sentinel may look like a partition.
    pub(crate) fn has_too_many_stale_entries(&self) -> bool {
        let replying = self.distinct(|_| true);
        let has_stale_entries = replying.iter().any(|it| it.peers_down() > 0);
        let alive = replying
            .iter()
            .map(|it| 1 + it.peers().len() - it.peers_down())
            .max()
            .unwrap_or(0);

        // At worst, the sentinel with the shortest list fails.
        let mut lengths: Vec<_> = self.current_reports().map(|it| it.sentinels).collect();
        lengths.sort_unstable();
        let mut electorate = self.electorate();
        if let Some(second_shortest) = lengths.get(1) {
            electorate.shortest_list = *second_shortest;
        }

        has_stale_entries && alive <= electorate.blocking()
    }

    fn electorate(&self) -> Electorate {
        // The list of a sentinel that has failed counts until `forget_removed` drops it.
        let longest_list = self
            .sentinels
            .iter()
            .filter(|it| it.replicas.is_some())
            .filter_map(|it| Some(it.report()?.sentinels))
            .fold(self.known(), usize::max);
        let shortest_list = self.current_reports().map(|it| it.sentinels).min();

        let replying = self.sentinels.iter().filter(|it| it.replies());
        let down = replying.map(Sentinel::peers_down).max().unwrap_or(0);
        let in_url = self.sentinels.iter().filter(|it| it.found.is_none());

        let min_quorum = self.current_reports().map(|it| it.quorum).min();
        Electorate {
            longest_list,
            shortest_list: shortest_list.unwrap_or(0),
            present: self.known().saturating_sub(down).max(in_url.count()),
            min_quorum: min_quorum.unwrap_or(0),
            max_quorum: self.quorum(),
        }
    }

    /// Returns the highest `quorum`. There are at least so many sentinels, even if one that is new
    /// or reset knows no other.
    pub(crate) fn quorum(&self) -> usize {
        let quorums = self.current_reports().map(|report| report.quorum);
        quorums.max().unwrap_or(0)
    }

    /// Returns the reports of the sentinels that reply. If none does, returns the last ones.
    fn current_reports(&self) -> impl Iterator<Item = &SentinelReport> {
        let have_all_failed = !self.sentinels.iter().any(Sentinel::replies);
        self.sentinels
            .iter()
            .filter(move |it| it.replies() || have_all_failed)
            .filter_map(Sentinel::report)
    }

    /// Counts the sentinels that reply and for which `counts` is true.
    pub(crate) fn count(&self, counts: impl Fn(&Sentinel) -> bool) -> usize {
        self.distinct(counts).len()
    }

    /// Returns the sentinels that reply and for which `counts` is true. One with several addresses
    /// is there once.
    fn distinct(&self, counts: impl Fn(&Sentinel) -> bool) -> Vec<&Sentinel> {
        let distinct_among = |is_included: fn(&Sentinel) -> bool| -> Vec<_> {
            let mut seen = BTreeSet::new();
            self.sentinels
                .iter()
                .filter(|it| it.replies() && counts(it) && is_included(it))
                .filter(|it| seen.insert(it.id.as_ref().unwrap_or(&it.name)))
                .collect()
        };

        // An address of the URL without an id may lead to a sentinel that is also followed at the
        // address that it announces. So the two sets cannot be added.
        let with_id = distinct_among(|it| it.id.is_some());
        let in_url = distinct_among(|it| it.found.is_none());
        cmp::max_by_key(in_url, with_id, Vec::len)
    }

    pub(crate) fn replying(&self) -> usize {
        self.count(|_| true)
    }
}

impl Sentinel {
    pub(crate) fn report(&self) -> Option<&SentinelReport> {
        self.report.as_ref().map(|(_, report)| report)
    }

    pub(crate) fn primary(&self) -> Option<&Primary> {
        self.report().map(|report| &report.primary)
    }

    /// Returns its last list of the replicas of this primary.
    fn replicas_of(&self, primary: &Primary) -> Option<SentinelList<'_>> {
        if self.primary() != Some(primary) {
            return None;
        }

        let (asked_at, list) = self.replicas.as_ref()?;
        Some(SentinelList {
            asked_at: *asked_at,
            replicas: list.as_deref().ok()?,
            heard_peers: self.peers_heard(*asked_at),
        })
    }

    /// Counts the peers that have replied to it within [`MAX_PEER_SILENCE`] before this time.
    fn peers_heard(&self, at: Instant) -> usize {
        let Some((listed_at, _)) = &self.listing else {
            return 0;
        };

        let list_age = at.saturating_since(*listed_at);
        self.peers()
            .iter()
            .filter(|peer| !peer.is_down)
            .filter_map(|peer| peer.silence)
            .filter(|silence| *silence + list_age <= MAX_PEER_SILENCE)
            .count()
    }

    fn peers_down(&self) -> usize {
        self.peers().iter().filter(|peer| peer.is_down).count()
    }

    pub(crate) const fn replies(&self) -> bool {
        self.report.is_some() && self.failure.is_none()
    }

    pub(crate) const fn is_pending(&self) -> bool {
        self.report.is_none() && self.failure.is_none()
    }

    fn peers(&self) -> &[Peer] {
        self.listing
            .as_ref()
            .and_then(|(_, listing)| listing.peers.as_deref().ok())
            .unwrap_or_default()
    }
}

/// Returns the cause for a sentinel that is silent.
pub(crate) fn no_report() -> Cause {
    Cause::new(CauseKind::Timeout).restated(CauseKind::Unreachable, "no answer in time")
}

/// No further sentinels are added to this many. Deployments have three to seven.
const MOST_SENTINELS: usize = 64;

/// Sentinels ping each other every second, and their lists are up to a second old. A replica counts
/// as silent only after twice this time, so in a partition the peers are missed first.
const MAX_PEER_SILENCE: Duration = Duration::from_secs(3);
