//! Compares the replicas that must confirm a write with those that have confirmed it.

use std::net::SocketAddr;
use std::sync::Arc;

use redlock_core::Instant;

/// The replicas that any sentinel lists, and the writes that each must confirm.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Candidates(Vec<CandidateReplica>);

/// One replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CandidateReplica {
    /// The names by which sentinels list it. There is at least one.
    pub(super) names: Vec<Arc<str>>,
    /// Sentinels promote the replica with the lowest number, except 0.
    pub(super) priority: u32,
    pub(super) grants: LeftOut,
    pub(super) non_grants: LeftOut,
    /// It has the priority 0 and is in sync, so it also confirms writes of which it is left out.
    pub(super) confirms_with_priority_0: bool,
    /// A majority of the sentinels has just heard both this replica and the primary.
    pub(super) is_heard_with_primary: bool,
}

/// Whether a replica is left out of one kind of writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeftOut {
    No,
    /// For the replies that were read by this time. Later ones need later reports.
    Until(Instant),
    /// Until a sentinel or the primary sees it again.
    UntilSeen,
}

/// A write whose reply needs confirmation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write {
    pub(crate) kind: WriteKind,
    pub(crate) reply_read_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteKind {
    /// It grants a lease or adds an item.
    Grant,
    /// It extends or releases a lease, or reads. More replicas may be left out of it.
    NonGrant,
}

impl Write {
    /// Returns a write for which all reports are recent enough. It shows what a write of this kind
    /// will need if the sentinels repeat their reports.
    pub(crate) const fn covered_by_reports(kind: WriteKind) -> Self {
        Self {
            kind,
            reply_read_at: Instant::EPOCH,
        }
    }
}

impl Candidates {
    pub(super) const fn new(candidates: Vec<CandidateReplica>) -> Self {
        Self(candidates)
    }

    /// Returns how many replicas must confirm a write.
    pub(crate) fn needed(&self, write: Write) -> usize {
        self.0.iter().filter(|it| it.must_confirm(write)).count()
    }

    /// Returns whether the replica with this address is left out of a write.
    pub(crate) fn leaves_out(&self, write: Write, address: &Arc<str>) -> bool {
        match self.find(address) {
            Some(candidate) => !candidate.must_confirm(write),
            None => is_backup(address),
        }
    }

    /// Returns whether any replica is left out of any write.
    pub(crate) fn leaves_out_any(&self) -> bool {
        self.0.iter().any(|it| it.non_grants != LeftOut::No)
    }

    /// Returns whether the replica with this address is left out only until it is seen again.
    pub(crate) fn is_unseen(&self, address: &Arc<str>) -> bool {
        self.find(address)
            .is_some_and(|it| it.grants == LeftOut::UntilSeen)
    }

    /// Returns whether a write counts that the replicas at these addresses have confirmed.
    #[inline]
    pub(crate) fn have_confirmed(&self, write: Write, confirming: &[Arc<str>]) -> bool {
        self.missing(write, confirming).is_empty()
    }

    /// Returns the names of the replicas that must confirm a write, and are not at these addresses.
    pub(crate) fn missing(&self, write: Write, confirming: &[Arc<str>]) -> Vec<&str> {
        // Each of these is a new replica, or a listed one under another name.
        let mut unlisted: Vec<_> = confirming
            .iter()
            .filter(|address| self.find(address).is_none() && !is_backup(address))
            .collect();

        // A proxy may rewrite the addresses in the replies of sentinels. No name matches then, and
        // confirmations can only be counted. A single unlisted replica does not show such a proxy,
        // because it may just have joined.
        let are_names_rewritten = unlisted.len() >= 2 && unlisted.len() == confirming.len();

        // Finds the confirmation of a replica. An unlisted address stands for one replica only.
        let mut take_confirmation = |candidate: &CandidateReplica| {
            if candidate.names.iter().any(|it| confirming.contains(it)) {
                return true;
            }

            let alias = unlisted
                .iter()
                .position(|it| are_names_rewritten || candidate.may_be_at(it));
            if let Some(index) = alias {
                unlisted.swap_remove(index);
            }
            alias.is_some()
        };

        // A replica with the priority 0 goes on confirming while another one is promoted. It takes
        // its address first, so that this does not count for the promoted one.
        for candidate in &self.0 {
            if candidate.confirms_with_priority_0 && !candidate.must_confirm(write) {
                take_confirmation(candidate);
            }
        }

        let mut missing = Vec::new();
        for candidate in self.0.iter().filter(|it| it.must_confirm(write)) {
            if !take_confirmation(candidate) {
                missing.extend(candidate.names.first().map(|name| &**name));
            }
        }
        missing
    }

    /// Returns the priority of the replica at this address, unless it is left out of grants.
    pub(crate) fn rank(&self, address: &Arc<str>) -> Option<u32> {
        if let Some(candidate) = self.find(address) {
            return candidate.rank();
        }

        // It may be a listed replica under another name. If several fit, the last in order counts.
        let mut aliases = self.0.iter().filter(|it| it.may_be_at(address)).peekable();
        if aliases.peek().is_some() {
            return aliases.filter_map(CandidateReplica::rank).max();
        }

        // It has just joined, or a proxy rewrites the addresses in the replies of the sentinels.
        let are_all_left_out = !self.0.is_empty() && self.0.iter().all(|it| it.rank().is_none());
        (!are_all_left_out).then_some(u32::MAX)
    }

    /// Returns the names of the replicas without the priority 0, even of those that are down.
    pub(crate) fn promotable(&self) -> impl Iterator<Item = &Arc<str>> {
        let promotable = self.0.iter().filter(|it| it.priority > 0);
        promotable.filter_map(|it| it.names.first())
    }

    /// Returns whether there are replicas, and all have the priority 0.
    pub(crate) fn have_all_priority_0(&self) -> bool {
        !self.0.is_empty() && self.0.iter().all(|it| it.priority == 0)
    }

    /// Returns whether the replica at this address is listed with the priority 0.
    pub(crate) fn has_priority_0(&self, address: &Arc<str>) -> bool {
        self.find(address).is_some_and(|it| it.priority == 0)
    }

    /// Returns whether no replica is left out, and all have the same priority.
    pub(crate) fn are_all_first(&self) -> bool {
        let first = self.0.first().and_then(CandidateReplica::rank);
        first.is_some() && self.0.iter().all(|it| it.rank() == first)
    }

    /// Returns whether a majority of the sentinels has just heard both this replica and the primary.
    pub(crate) fn is_heard_with_primary(&self, address: &Arc<str>) -> bool {
        self.find(address)
            .is_some_and(|it| it.is_heard_with_primary)
    }

    fn find(&self, address: &Arc<str>) -> Option<&CandidateReplica> {
        self.0.iter().find(|it| it.names.contains(address))
    }
}

impl CandidateReplica {
    fn rank(&self) -> Option<u32> {
        let may_be_promoted = self.grants == LeftOut::No && self.priority > 0;
        may_be_promoted.then_some(self.priority)
    }

    fn must_confirm(&self, write: Write) -> bool {
        let left_out = match write.kind {
            WriteKind::Grant => self.grants,
            WriteKind::NonGrant => self.non_grants,
        };

        match left_out {
            LeftOut::No => true,
            LeftOut::Until(until) => write.reply_read_at > until,
            LeftOut::UntilSeen => false,
        }
    }

    /// Returns whether the primary may know this replica by an address that no sentinel lists.
    ///
    /// Sentinels take the addresses from the primary. But they may resolve a host name, and they
    /// list a former primary as it was configured. So a host name may stand for an IP address.
    fn may_be_at(&self, address: &str) -> bool {
        self.names.iter().all(|name| match port_of(name) {
            Some(port) => port_of(address) == Some(port) && is_ip(name) != is_ip(address),
            // With `replica-announced no`, its address is not known.
            None => true,
        })
    }
}

/// Returns whether this address is that of a program such as `redis-cli --rdb`, which connects as a
/// replica and listens on no port.
fn is_backup(address: &str) -> bool {
    port_of(address) == Some("0")
}

fn port_of(address: &str) -> Option<&str> {
    address.rsplit_once(':').map(|(_, port)| port)
}

fn is_ip(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const GRANT: Write = Write::covered_by_reports(WriteKind::Grant);

    fn names(list: &str, separator: char) -> Vec<Arc<str>> {
        list.split(separator).map(Arc::from).collect()
    }

    fn candidate(aliases: &str, left_out: LeftOut) -> CandidateReplica {
        CandidateReplica {
            names: names(aliases, '='),
            priority: 100,
            grants: left_out,
            non_grants: left_out,
            confirms_with_priority_0: false,
            is_heard_with_primary: true,
        }
    }

    #[test]
    fn confirmations_are_matched_by_name_where_names_are_known() {
        for (listed, confirming, missing) in [
            ("a:1 b:1", "b:1 a:1", ""),
            ("a:1 b:1", "b:1 new:1", "a:1"),
            ("127.0.0.1:1", "127.0.0.9:1", "127.0.0.1:1"),
            ("a:1=127.0.0.1:1", "127.0.0.1:1", ""),
            ("a:1=127.0.0.1:1", "127.0.0.9:1", "a:1"),
            ("a:1", "[::1]:1", ""),
            ("127.0.0.1:1", "a:1", ""),
            ("a:1", "127.0.0.1:2", "a:1"),
            ("a:1 b:1", "127.0.0.1:1", "b:1"),
            ("a:1 127.0.0.1:1", "127.0.0.1:1", "a:1"),
            ("proxy:1 proxy:2", "a:1 b:1", ""),
            ("proxy:1 proxy:2 proxy:3", "a:1 b:1", "proxy:3"),
            ("a:1 b:1", "b:1 new:1 new:2", "a:1"),
            ("unannounced", "a:1", ""),
            ("unannounced", "backup:0", "unannounced"),
            ("unannounced", "out:1", "unannounced"),
        ] {
            let mut all = vec![candidate("out:1", LeftOut::UntilSeen)];
            all.extend(listed.split(' ').map(|it| candidate(it, LeftOut::No)));
            let all = Candidates::new(all);
            let confirming = names(confirming, ' ');

            let found = all.missing(GRANT, &confirming).join(" ");
            assert_eq!(found, missing, "{listed}, {confirming:?}");
            assert_eq!(all.have_confirmed(GRANT, &confirming), missing.is_empty());
        }
    }

    #[test]
    fn replica_is_left_out_only_of_replies_that_its_reports_cover() {
        let at = |millis| Instant::from_epoch(Duration::from_millis(millis));
        let all = Candidates::new(vec![candidate("a:1", LeftOut::Until(at(50)))]);

        for (read_at, needed) in [(49, 0), (50, 0), (51, 1)] {
            let write = Write {
                reply_read_at: at(read_at),
                ..GRANT
            };
            assert_eq!(all.needed(write), needed);
            assert_eq!(all.leaves_out(write, &"a:1".into()), needed == 0);
        }
        assert!(all.leaves_out_any());
        assert!(!all.is_unseen(&"a:1".into()));
    }

    #[test]
    fn rank_is_the_priority_of_a_replica_that_may_be_promoted() {
        let with_priority = |name, priority| CandidateReplica {
            priority,
            ..candidate(name, LeftOut::No)
        };
        let all = Candidates::new(vec![
            with_priority("a:1", 10),
            with_priority("b:2", 0),
            candidate("c:3", LeftOut::UntilSeen),
        ]);
        assert!(!all.are_all_first());

        for (address, rank) in [
            ("a:1", Some(10)),
            ("127.0.0.1:1", Some(10)),
            ("b:2", None),
            ("c:3", None),
            ("new:4", Some(u32::MAX)),
        ] {
            assert_eq!(all.rank(&address.into()), rank, "{address}");
        }
    }

    #[test]
    fn backup_is_left_out_and_another_unlisted_replica_is_not() {
        let all = Candidates::new(vec![candidate("a:1", LeftOut::No)]);
        assert!(all.leaves_out(GRANT, &"backup:0".into()));
        assert!(!all.leaves_out(GRANT, &"new:1".into()));
        assert!(!all.leaves_out_any());
    }

    #[test]
    fn unseen_replica_is_told_from_those_beside_it() {
        let all = Candidates::new(vec![
            candidate("a:1", LeftOut::No),
            candidate("b:1", LeftOut::UntilSeen),
        ]);
        assert!(all.leaves_out_any());

        for (address, is_unseen) in [("a:1", false), ("b:1", true), ("new:1", false)] {
            assert_eq!(all.is_unseen(&address.into()), is_unseen, "{address}");
        }
    }
}
