//! Keeps the list of the sentinels that are followed: those of the URL, and those that these name. Does no I/O.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant, Party};

use super::replicas::ListedReplica;
use super::schedule::Schedule;
use super::{Listing, Peer, Primary, ReplicaList, SentinelReport};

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
        let most = |replies| {
            let asked = self.sentinels.iter().filter(|it| it.replies() == replies);
            asked.filter_map(|it| Some(it.report()?.sentinels)).max()
        };
        most(true)
            .or_else(|| most(false))
            .unwrap_or(0)
            .max(self.replying())
    }

    /// Returns how many sentinels must agree that a replica is left out: a majority of all.
    ///
    /// Sentinels that come back with new ids leave entries behind, which may outnumber the others for ever. So entries that
    /// are reported as down raise the number no further than to three, or to the `quorum`.
    pub(crate) fn majority(&self) -> usize {
        let in_url = self
            .sentinels
            .iter()
            .filter(|it| it.found.is_none())
            .count();
        let down = self
            .sentinels
            .iter()
            .filter(|it| it.replies())
            .map(|it| it.peers().iter().filter(|it| it.is_down).count());
        let known = self.known().max(self.quorum());
        let present = known.saturating_sub(down.max().unwrap_or(0)).max(in_url);
        (known / 2 + 1).min((present / 2 + 1).max(self.quorum()).max(3))
    }

    /// Returns the `quorum` of the sentinels. There are at least so many, even if one that is new or reset knows no other.
    pub(crate) fn quorum(&self) -> usize {
        self.sentinels
            .iter()
            .filter_map(|it| Some(it.report()?.quorum))
            .max()
            .unwrap_or(0)
    }

    /// Counts the sentinels that reply and for which `counts` is true. One with several addresses counts once.
    pub(crate) fn count(&self, counts: impl Fn(&Sentinel) -> bool) -> usize {
        let distinct = |is_included: fn(&&Sentinel) -> bool| {
            let counted = self
                .sentinels
                .iter()
                .filter(|it| it.replies() && counts(it))
                .filter(is_included);
            counted
                .map(|it| it.id.as_ref().unwrap_or(&it.name))
                .collect::<BTreeSet<_>>()
                .len()
        };
        // An address of the URL without an id may lead to a sentinel that is also followed at the address that it announces.
        distinct(|it| it.id.is_some()).max(distinct(|it| it.found.is_none()))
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

    /// Returns its last list of the replicas of this primary, with the time at which the query was sent.
    pub(crate) fn replicas_of(&self, primary: &Primary) -> Option<(Instant, &[ListedReplica])> {
        let (asked_at, list) = self
            .replicas
            .as_ref()
            .filter(|_| self.primary() == Some(primary))?;
        Some((*asked_at, list.as_deref().ok()?))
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
