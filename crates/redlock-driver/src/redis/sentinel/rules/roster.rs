//! Keeps the list of the sentinels that are followed: those of the URL, and those that these name.
//! Does no I/O.
//!
//! A sentinel is *pending* until its first report or failure. From then on, it *replies* or has
//! *failed*. Its *peers* are the other sentinels that it lists.

mod sentinel;
#[cfg(test)]
mod tests;

use std::cmp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant, Party};

use self::sentinel::ReplyEffect;
pub(crate) use self::sentinel::Sentinel;
use super::replicas::{Electorate, Reports};
use super::{Peer, Primary, SentinelReply, SentinelReport};

/// The sentinels that are followed.
///
/// - An address of the URL is followed for ever. It may be that of a load balancer, and so lead to
///   another sentinel with each connection.
/// - A sentinel that another one names is followed unless an address of the URL leads to it. It is
///   dropped when it fails and no other one names it. So `SENTINEL RESET`, which empties a list for
///   two seconds, drops none that works.
/// - A sentinel that another one reports as down counts as failed until its first report, so no
///   call waits for it.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// Those of the URL come first.
    sentinels: Vec<Sentinel>,
    next_key: usize,
}

/// Whether all sentinels can be asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reachability {
    /// There is no report, or a sentinel is pending.
    Unknown,
    All,
    /// Fewer sentinels reply than there are.
    Partial,
}

/// Inputs.
impl Roster {
    /// Makes a roster for the addresses of a URL. Their indexes are their keys.
    pub(super) fn new(names: impl Iterator<Item = Arc<str>>) -> Self {
        let sentinels: Vec<_> = names
            .enumerate()
            .map(|(key, name)| Sentinel::new(key, name))
            .collect();
        Self {
            next_key: sentinels.len(),
            sentinels,
        }
    }

    pub(super) fn get_mut(&mut self, key: usize) -> Option<&mut Sentinel> {
        self.sentinels.iter_mut().find(|it| it.key() == key)
    }

    /// Stores the reply of a sentinel. Returns `None` if that sentinel has been dropped.
    pub(super) fn on_reply(
        &mut self,
        now: Instant,
        key: usize,
        asked_at: Instant,
        reply: SentinelReply,
    ) -> Option<ReplyEffect> {
        // A load balancer may lead to a sentinel that is known under another address. If its
        // primary cannot be reached, the wait for that primary must not begin again.
        let unusable_since = self
            .iter()
            .filter(|it| is_sender(it, &reply) && it.names(&reply.report.primary))
            .find_map(Sentinel::unusable_since);

        let sentinel = self.get_mut(key)?;
        Some(sentinel.on_reply(now, asked_at, reply, unusable_since))
    }

    /// Notes whether a connection to this primary was opened.
    pub(super) fn on_dialled(&mut self, now: Instant, primary: &Primary, is_open: bool) {
        for sentinel in &mut self.sentinels {
            if sentinel.names(primary) {
                sentinel.on_primary_dialled(now, is_open);
            }
        }
    }

    /// Plans the queries for a reply of the primary that was read at `reply_at`, or is expected
    /// then.
    pub(super) fn cover(&mut self, now: Instant, reply_at: Instant) {
        for sentinel in &mut self.sentinels {
            if !sentinel.has_failed() {
                sentinel.schedule_mut().cover(now, reply_at);
            }
        }
    }

    /// Adds and drops sentinels by their listings. `former` is what was known of a sentinel to
    /// which an address of the URL does not lead any more.
    pub(super) fn update(&mut self, former: Option<&Sentinel>) {
        // While no sentinel replies, nothing shows which of them have been removed.
        if !self.has_replying() {
            return;
        }

        let replying = self.iter().filter(|it| it.replies());
        let listed: Vec<Peer> = replying.flat_map(Sentinel::peers).cloned().collect();

        self.drop_unneeded(&listed);
        for peer in &listed {
            self.add_if_new(peer, former);
        }

        // The lists also give a sentinel its id, and fail a pending one that they report as down.
        let names: Vec<_> = listed.iter().map(|peer| (peer.name(), peer)).collect();
        for sentinel in &mut self.sentinels {
            if let Some((_, peer)) = names.iter().find(|(name, _)| name == sentinel.name()) {
                sentinel.on_listed_as(peer);
            }
        }
    }

    /// Drops each discovered sentinel to which the URL leads too, or which has failed and is not
    /// listed.
    fn drop_unneeded(&mut self, listed: &[Peer]) {
        let ids_in_url: Vec<_> = self
            .iter()
            .filter(|it| it.replies() && it.is_in_url())
            .filter_map(Sentinel::id)
            .cloned()
            .collect();
        let is_listed = |it: &Sentinel| listed.iter().any(|peer| peer.name() == *it.name());

        self.sentinels.retain(|sentinel| {
            if sentinel.is_in_url() {
                return true;
            }

            let is_duplicate = sentinel.id().is_some_and(|id| ids_in_url.contains(id));
            let is_removed = sentinel.has_failed() && !is_listed(sentinel);
            !is_duplicate && !is_removed
        });
    }

    /// Adds a peer, unless it is followed at this address, or at another one that has not failed.
    fn add_if_new(&mut self, peer: &Peer, former: Option<&Sentinel>) {
        if self.sentinels.len() >= MAX_SENTINELS {
            return;
        }

        let name = peer.name();
        let has_same_id = |it: &Sentinel| it.id() == Some(&peer.id);
        let is_address_followed = self.iter().any(|it| *it.name() == name);
        if is_address_followed || self.not_failed().any(has_same_id) {
            return;
        }

        // A sentinel that was followed under another address keeps its report.
        let mut sentinel = Sentinel::discovered(self.next_key, peer);
        let known = former
            .into_iter()
            .chain(self.iter())
            .find(|it| has_same_id(it));
        if let Some(known) = known {
            sentinel.copy_state_from(known);
        }

        self.sentinels.push(sentinel);
        self.next_key += 1;
    }

    /// Drops the reports of the sentinels that have failed.
    pub(super) fn forget_failed(&mut self) {
        for sentinel in &mut self.sentinels {
            if sentinel.has_failed() {
                sentinel.forget_report();
            }
        }
    }

    /// Forgets the replicas that failed sentinels have reported, if these sentinels were removed
    /// from the deployment. Writes would otherwise wait for ever for replicas removed with them.
    pub(super) fn forget_removed(&mut self) {
        let has_old_replicas = |it: &Sentinel| !it.replies() && it.replicas().is_some();
        if !self.iter().any(has_old_replicas) {
            return;
        }

        // If a sentinel knows more sentinels than reply, a failed one may still be its peer.
        if self.replying() < self.known() {
            return;
        }

        // No sentinel that replies has a failed one as its peer. That proves a removal only after
        // `SENTINEL RESET`, or if a quorum replies: a sentinel that is started in a zone that is
        // cut off also lacks peers, but meets neither condition.
        let was_reset = self.count(Sentinel::was_reset) > 0;
        if !was_reset && self.replying() < self.quorum() {
            return;
        }

        for sentinel in &mut self.sentinels {
            if !sentinel.replies() {
                sentinel.forget_replicas();
            }
        }
    }
}

/// Outputs.
impl Roster {
    pub(crate) fn get(&self, key: usize) -> Option<&Sentinel> {
        self.iter().find(|it| it.key() == key)
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Sentinel> {
        self.sentinels.iter()
    }

    /// Returns the sentinels that reply or are pending.
    pub(super) fn not_failed(&self) -> impl Iterator<Item = &Sentinel> {
        self.iter().filter(|it| !it.has_failed())
    }

    pub(super) fn has_replying(&self) -> bool {
        self.iter().any(Sentinel::replies)
    }

    pub(super) fn has_pending(&self) -> bool {
        self.iter().any(Sentinel::is_pending)
    }

    /// Returns whether an address of the URL is pending.
    pub(crate) fn is_asking_url(&self) -> bool {
        self.iter().any(|it| it.is_in_url() && it.is_pending())
    }

    /// Returns whether a reply is from this deployment: it has the id of a known sentinel, or names
    /// the primary that one names.
    pub(crate) fn recognises(&self, reply: &SentinelReply) -> bool {
        self.iter()
            .any(|it| is_sender(it, reply) || it.names(&reply.report.primary))
    }

    /// Returns the shortest round trip of the sentinels that have not failed, or zero without any.
    pub(super) fn min_round_trip(&self) -> Duration {
        let round_trips = self.not_failed().map(Sentinel::round_trip);
        round_trips.min().unwrap_or_default()
    }

    /// Returns the priority of each replica that a sentinel lists, by its name.
    pub(crate) fn replica_priorities(&self) -> BTreeMap<Arc<str>, u32> {
        let lists = self.iter().filter_map(Sentinel::replicas);
        let replicas = lists.filter_map(|it| it.value.as_deref().ok()).flatten();

        // Until a sentinel has reached a replica, it reports the default. So the lowest counts.
        let mut priorities = BTreeMap::new();
        for replica in replicas {
            let lowest = priorities.entry(Arc::clone(&replica.name));
            let lowest = lowest.or_insert(replica.priority);
            *lowest = replica.priority.min(*lowest);
        }
        priorities
    }

    /// Returns the median of the sentinels' `down-after-milliseconds`.
    pub(crate) fn down_after(&self) -> Option<Duration> {
        let reports = self.iter().filter_map(Sentinel::report);
        let mut times: Vec<_> = reports.map(|report| report.down_after).collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied()
    }

    pub(crate) fn reachability(&self) -> Reachability {
        let has_report = self.iter().any(|it| it.report().is_some());
        if !has_report || self.has_pending() {
            Reachability::Unknown
        } else if self.replying() < self.known() {
            Reachability::Partial
        } else {
            Reachability::All
        }
    }

    /// Says which sentinels cannot be asked, and why.
    pub(crate) fn missing(&self) -> Option<Cause> {
        if self.reachability() != Reachability::Partial {
            return None;
        }

        let mut reasons = Vec::new();
        for sentinel in &self.sentinels {
            if let Some(failure) = sentinel.failure() {
                reasons.push(format!("sentinel {}: {}", sentinel.name(), failure.brief()));
            }
        }

        let followed = self.sentinels.len();
        let known = self.known();
        if followed < known {
            let why = match self.iter().find_map(Sentinel::listing_failure) {
                Some(failure) => format!(", and SENTINEL SENTINELS fails: {}", failure.brief()),
                None => String::new(),
            };
            reasons.push(format!(
                "the address names {followed} of {known} sentinels{why}"
            ));
        }

        // There are enough addresses and all of them work, so several lead to the same sentinel.
        if reasons.is_empty() {
            let replying = self.replying();
            reasons.push(format!(
                "the addresses lead to {replying} of {known} sentinels"
            ));
        }

        Some(Cause::described(CauseKind::Unreachable, reasons.join("; ")))
    }

    /// Returns why the user may not list the replicas, unless any sentinel allows that.
    pub(crate) fn refusal(&self) -> Option<&Cause> {
        let mut refusal = None;
        for list in self.iter().filter_map(Sentinel::replicas) {
            match &list.value {
                Ok(_) => return None,
                Err(cause) => refusal = Some(cause),
            }
        }
        refusal
    }

    /// Says for each sentinel why it has not named a primary.
    pub(crate) fn explain(&self) -> Cause {
        let mut failures = Vec::new();
        for sentinel in &self.sentinels {
            let failure = sentinel.failure().cloned().unwrap_or_else(no_report);
            failures.push((Arc::clone(sentinel.name()), failure));
        }
        Cause::join(Party::Sentinel, &failures)
    }

    /// Returns how many sentinels there are, also those that are not followed.
    pub(crate) fn known(&self) -> usize {
        let list_lengths = self.current_reports().map(|report| report.sentinels);
        list_lengths.fold(self.replying(), usize::max)
    }

    /// Returns what the sentinels say about the replicas of a primary, if any has listed them.
    pub(crate) fn replica_reports(&self, primary: &Primary) -> Option<Reports<'_>> {
        let list_of = |it| Sentinel::replicas_of(it, primary);
        let all: Vec<_> = self.iter().filter_map(list_of).collect();
        if all.is_empty() {
            return None;
        }

        let has_list = |it: &Sentinel| it.replicas_of(primary).is_some();
        let with_lists = self.distinct(has_list);
        let is_reconfiguring = with_lists.iter().any(|it| it.is_reconfiguring());

        Some(Reports {
            primary: primary.name(),
            is_reconfiguring,
            current: with_lists.into_iter().filter_map(list_of).collect(),
            all,
            has_each_list: self.not_failed().all(has_list),
            electorate: self.electorate(),
        })
    }

    /// Returns whether peers are reported as down (*stale entries*), and are so many that the
    /// failure of one more sentinel may look like a partition.
    pub(crate) fn has_too_many_stale_entries(&self) -> bool {
        let replying = self.distinct(|_| true);
        let has_stale_entries = replying.iter().any(|it| it.peers_down() > 0);
        let alive = replying
            .iter()
            .map(|it| 1 + it.peers().len() - it.peers_down())
            .max()
            .unwrap_or(0);

        // At worst, the sentinel that knows the fewest peers fails.
        let mut lengths: Vec<_> = self.current_reports().map(|it| it.sentinels).collect();
        lengths.sort_unstable();
        let mut electorate = self.electorate();
        if let Some(second_shortest) = lengths.get(1) {
            electorate.shortest_list = *second_shortest;
        }

        // A dead replica is left out of writes only if `blocking` sentinels say so. After one more
        // failure, fewer than that would be alive.
        has_stale_entries && alive <= electorate.blocking()
    }

    /// Counts the sentinels that could take part in the election of a failover's leader.
    fn electorate(&self) -> Electorate {
        // `SENTINEL RESET` removes stale entries, but cannot reach a failed sentinel. With its
        // stale entries, the lists that were reset would look like those of a zone that is cut off.
        let was_reset = self.iter().any(|it| it.replies() && it.was_reset());
        let length_of_list = |it: &Sentinel| {
            let stale_entries = if was_reset { it.peers_down() } else { 0 };
            Some(it.report()?.sentinels.saturating_sub(stale_entries))
        };

        // A failed sentinel's list of sentinels counts too, unless that sentinel was removed from
        // the deployment. `forget_removed` marks a removed one by forgetting its replicas.
        // `known` has the whole lists of those that reply.
        let longest_list = self
            .sentinels
            .iter()
            .filter(|it| it.replicas().is_some())
            .filter_map(length_of_list)
            .fold(self.known(), usize::max);
        let shortest_list = self.current_reports().map(|it| it.sentinels).min();

        let replying = self.sentinels.iter().filter(|it| it.replies());
        let down = replying.map(Sentinel::peers_down).max().unwrap_or(0);
        let in_url = self.sentinels.iter().filter(|it| it.is_in_url());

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
        let have_all_failed = !self.has_replying();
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
                .filter(|it| seen.insert(it.id().unwrap_or_else(|| it.name())))
                .collect()
        };

        // An address of the URL without an id may lead to a sentinel that is also followed at the
        // address that it announces. Adding the two sets could count it twice, so the larger is
        // used.
        let with_id = distinct_among(|it| it.id().is_some());
        let in_url = distinct_among(Sentinel::is_in_url);
        cmp::max_by_key(in_url, with_id, Vec::len)
    }

    /// Counts the sentinels that reply.
    pub(crate) fn replying(&self) -> usize {
        self.count(|_| true)
    }
}

/// Returns whether a reply has the id of this sentinel.
fn is_sender(sentinel: &Sentinel, reply: &SentinelReply) -> bool {
    reply.id().is_some_and(|id| sentinel.id() == Some(id))
}

/// Returns the cause for a sentinel that is silent.
pub(crate) fn no_report() -> Cause {
    Cause::new(CauseKind::Timeout).restated(CauseKind::Unreachable, "no answer in time")
}

/// No further sentinels are added to this many. Deployments have three to seven.
pub(crate) const MAX_SENTINELS: usize = 64;
