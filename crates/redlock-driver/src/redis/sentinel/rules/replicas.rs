//! Decides which replicas must confirm a write, if a sentinel cannot be asked. Does no I/O.
//!
//! That sentinel may be promoting a replica, which then confirms no further write of the old
//! primary. The rule, with the functions of `sentinel.c` that it follows:
//!
//! 1. Each replica that a sentinel lists must confirm, by its name, unless it is *left out*.
//! 2. A sentinel *rules out* a replica that it would not promote (`sentinelSelectSlave`), and one
//!    that is not in sync, whose promotion would lose leases in any case. See [`listed`].
//! 3. A replica is left out while a majority of the sentinels rules it out.
//! 4. If all sentinels that we can ask rule it out, fewer are enough: so many that the rest cannot
//!    elect a leader (`sentinelGetLeader`). See [`election`]. That does not hold for sentinels that
//!    list fewer than their `quorum` and have never reached the replica.
//! 5. In 4, the peers that one of them still hears count too, because no partition is between them.
//! 6. When too few sentinels are left to say so, a replica stays out until a sentinel or the
//!    primary sees it again, but only beside another replica that must confirm.
//!
//! A zone that is cut off sees all other replicas as down. It has too few sentinels for 3 to 5, so
//! its writes wait for replicas that cannot confirm them.

mod candidates;
mod election;
mod listed;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use redlock_core::Instant;

use self::candidates::{CandidateReplica, LeftOut};
pub(crate) use self::candidates::{Candidates, Write, WriteKind};
pub(crate) use self::election::Electorate;
use self::listed::Opinion;
pub(crate) use self::listed::{Contact, Link, ListedReplica};
use super::schedule::covered_until;

/// Applies the rule of this module, and remembers which replicas it has left out.
#[derive(Debug, Default)]
pub(crate) struct ReplicaRule {
    /// The names of the replicas that were left out of all writes, and have not been seen since.
    /// It has only names that a sentinel lists.
    unseen: BTreeSet<Arc<str>>,
}

/// What the sentinels say about the replicas of one primary.
#[derive(Debug)]
pub(crate) struct Reports<'a> {
    /// The address of the primary.
    pub(crate) primary: Arc<str>,
    /// A sentinel still makes the replicas follow that primary.
    pub(crate) is_reconfiguring: bool,
    /// One list for each sentinel that replies.
    pub(crate) current: Vec<SentinelList<'a>>,
    /// The last lists of all sentinels, also of those that have failed since.
    pub(crate) all: Vec<SentinelList<'a>>,
    /// Each sentinel that has not failed has its list in `current`.
    pub(crate) has_each_list: bool,
    pub(crate) electorate: Electorate,
}

/// The replicas that one sentinel lists.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SentinelList<'a> {
    /// When the query was sent.
    pub(crate) asked_at: Instant,
    pub(crate) replicas: &'a [ListedReplica],
    /// How many other sentinels it has heard shortly before that time.
    pub(crate) heard_peers: usize,
}

/// What one sentinel that replies says about one replica.
struct Vote {
    opinion: Opinion,
    /// It lists the replica, and has had no `INFO` from it.
    has_never_reached: bool,
    asked_at: Instant,
    heard_peers: usize,
}

impl ReplicaRule {
    /// Takes the latest reports, and returns which replicas must confirm which writes.
    pub(crate) fn update(&mut self, reports: &Reports<'_>) -> Candidates {
        self.unseen.retain(|name| reports.lists(name));

        let mut candidates = Vec::new();
        for names in reports.names_by_server() {
            // A replica that may have caught up must confirm grants, but no other writes. So one
            // that is left out of grants is left out of all writes.
            let grant_votes = reports.votes(&names, WriteKind::Grant);
            let non_grant_votes = reports.votes(&names, WriteKind::NonGrant);
            let candidate = CandidateReplica {
                confirms_with_priority_0: reports.confirms_with_priority_0(&names),
                is_heard_with_primary: reports.is_heard_with_primary(&names),
                priority: reports.priority(&names),
                names,
                grants: reports.count(&grant_votes),
                non_grants: reports.count(&non_grant_votes),
            };

            self.update_unseen(&candidate, &grant_votes);
            candidates.push(candidate);
        }

        self.leave_out_unseen(&mut candidates);
        Candidates::new(candidates)
    }

    /// Notes that the primary has this replica online.
    pub(crate) fn on_online(&mut self, name: &str) {
        self.unseen.remove(name);
    }

    /// Notes for step 6 whether a replica is seen again or left out, by the votes for grants.
    fn update_unseen(&mut self, candidate: &CandidateReplica, votes: &[Vote]) {
        let has_vote = |opinion| votes.iter().any(|vote| vote.opinion == opinion);

        if has_vote(Opinion::MayPromote) {
            self.unseen.retain(|name| !candidate.names.contains(name));
        } else if candidate.grants != LeftOut::No && has_vote(Opinion::RuledOut) {
            self.unseen.extend(candidate.names.iter().cloned());
        }
    }

    /// Applies step 6 of the rule.
    fn leave_out_unseen(&self, candidates: &mut [CandidateReplica]) {
        let is_unseen =
            |it: &CandidateReplica| it.names.iter().all(|name| self.unseen.contains(name));

        // If no replica had to confirm, a primary that is cut off would go on granting leases. So
        // unseen replicas stay out only beside one that must confirm all writes.
        let has_other_replica = candidates
            .iter()
            .any(|it| it.non_grants == LeftOut::No && !is_unseen(it));
        if !has_other_replica {
            return;
        }

        for candidate in candidates.iter_mut().filter(|it| is_unseen(it)) {
            // For other writes than grants, this also replaces `Until`, which needs ever new
            // reports: a slow sentinel would then cost a held lease, although a dead one does not.
            // Grants keep an `Until`, and wait for those reports.
            candidate.non_grants = LeftOut::UntilSeen;

            if candidate.grants == LeftOut::No {
                candidate.grants = LeftOut::UntilSeen;
            }
        }
    }
}

impl Reports<'_> {
    /// Applies steps 3 to 5 of the rule.
    ///
    /// Returns whether the votes on one replica leave it out, and until when they are recent
    /// enough.
    fn count(&self, votes: &[Vote]) -> LeftOut {
        let mut ruled_out_at: Vec<Instant> = votes
            .iter()
            .filter(|vote| vote.opinion != Opinion::MayPromote)
            .map(|vote| vote.asked_at)
            .collect();
        ruled_out_at.sort_unstable_by_key(|at| Reverse(*at));

        let is_unanimous = self.has_each_list && ruled_out_at.len() == votes.len();

        // A sentinel that starts in a zone that is cut off gets the replicas from the primary, and
        // meets neither them nor its peers. It rules out replicas that may be healthy, so the lower
        // number of step 4 does not apply.
        let may_have_started_cut_off =
            self.electorate.is_below_quorum() && votes.iter().all(|vote| vote.has_never_reached);

        let needed = if is_unanimous && !may_have_started_cut_off {
            self.electorate.blocking()
        } else {
            self.electorate.majority()
        };

        // The result is as old as the oldest of the reports that it needs. `needed` is at least 1.
        let asked_at = match ruled_out_at.get(needed - 1) {
            // Steps 3 and 4: enough sentinels rule it out. The times are sorted, latest first.
            Some(asked_at) => Some(*asked_at),
            // Step 5: they are too few, but one of them is enough with the peers that it hears.
            // `RuledOutHere` is not enough: in a new partition, the peers still count as heard.
            None if is_unanimous => votes
                .iter()
                .filter(|vote| vote.opinion == Opinion::RuledOut)
                .filter(|vote| 1 + vote.heard_peers >= needed)
                .map(|vote| vote.asked_at)
                .max(),
            None => None,
        };

        asked_at.map_or(LeftOut::No, |at| LeftOut::Until(covered_until(at)))
    }

    /// Returns what each sentinel that replies says about the replica with these names.
    fn votes(&self, names: &[Arc<str>], kind: WriteKind) -> Vec<Vote> {
        let vote = |list: &SentinelList<'_>| {
            let mut entries = list
                .replicas
                .iter()
                .filter(|replica| names.contains(&replica.name));
            // If it lists the replica by several names, the entry nearest to a promotion counts.
            let weakest = entries
                .clone()
                .map(|replica| replica.opinion(kind, |address| self.is_other_server(address)))
                .min();

            Vote {
                // A sentinel cannot promote a replica that it does not list.
                opinion: weakest.unwrap_or(Opinion::RuledOut),
                has_never_reached: entries.any(|replica| replica.run_id.is_none()),
                asked_at: list.asked_at,
                heard_peers: list.heard_peers,
            }
        };
        self.current.iter().map(vote).collect()
    }

    /// Returns whether a sentinel that replies lists the replica with these names as in sync, and
    /// with the priority 0.
    fn confirms_with_priority_0(&self, names: &[Arc<str>]) -> bool {
        let replicas = self.current.iter().flat_map(|list| list.replicas);
        replicas
            .filter(|replica| names.contains(&replica.name))
            .any(|replica| replica.confirms_with_priority_0(|it| self.is_other_server(it)))
    }

    /// Returns whether a majority of the sentinels hears the replica with these names, and the primary.
    fn is_heard_with_primary(&self, names: &[Arc<str>]) -> bool {
        let hears_both = |list: &&SentinelList<'_>| {
            let mut replicas = list.replicas.iter();
            replicas.any(|it| it.is_heard_with_primary && names.contains(&it.name))
        };
        self.current.iter().filter(hears_both).count() >= self.electorate.majority()
    }

    /// Returns the priority of the replica with these names in the latest list that has it.
    fn priority(&self, names: &[Arc<str>]) -> u32 {
        let priority_in = |list: &SentinelList<'_>| {
            let replica = list.replicas.iter().find(|it| names.contains(&it.name))?;
            Some((list.asked_at, replica.priority))
        };
        let latest = self.all.iter().filter_map(priority_in).max();
        latest.map_or(0, |(_, priority)| priority)
    }

    /// Returns whether a replica that follows this address surely does not follow the primary.
    ///
    /// An unknown address may be another name of the primary. But while a failover reconfigures
    /// the replicas, each one that follows the new primary has got its address from the leader.
    fn is_other_server(&self, address: &str) -> bool {
        address != &*self.primary && (self.is_reconfiguring || self.lists(address))
    }

    /// Returns whether any sentinel lists a replica by this name.
    fn lists(&self, name: &str) -> bool {
        let mut replicas = self.all.iter().flat_map(|list| list.replicas);
        replicas.any(|replica| &*replica.name == name)
    }

    /// Returns the names of each replica. A former primary may be listed by its host name and by
    /// its IP address, with one run id.
    fn names_by_server(&self) -> Vec<Vec<Arc<str>>> {
        // A restart changes the run id, so the latest list decides.
        let mut lists = self.all.clone();
        lists.sort_by_key(|list| list.asked_at);

        let mut run_ids = BTreeMap::new();
        for replica in lists.iter().flat_map(|list| list.replicas) {
            let known = run_ids.entry(&replica.name).or_insert(None);
            if let Some(run_id) = &replica.run_id {
                *known = Some(run_id);
            }
        }

        let mut servers = BTreeMap::<_, Vec<_>>::new();
        for (name, run_id) in run_ids {
            let server = run_id.unwrap_or(name);
            servers.entry(server).or_default().push(Arc::clone(name));
        }
        servers.into_values().collect()
    }
}
