//! The two replicas of a primary behind sentinels, as the sentinels and the primary report them.
//!
//! Each failover promotes the *candidate*, and the old primary becomes the next candidate when it is demoted. The *spare*
//! confirms the writes of both primaries. In a random run with the default settings it has the
//! faults of the candidate, because real sentinels would promote a replica that is further ahead.

use redlock_tests::harness::bulk;

use super::{FORMER, array};
use crate::choices::Millis;
use crate::world::follower::{self, Follower};
use crate::world::info::ListedReplica;
use crate::world::replica::{FIRST_OFFSET, ReplicaState};
use crate::world::state::State;

const PORT: u16 = 6379;

/// What is wrong with the servers behind the sentinels.
#[derive(Default)]
pub(crate) struct Replicas {
    /// Since when the spare is frozen. It stays connected to the primary.
    pub(crate) spare_frozen_at: Option<Millis>,
    /// For each sentinel, since when it cannot reach the candidate and the spare.
    pub(crate) unreachable_at: [[Option<Millis>; 2]; 3],
    /// The spare does not follow the old primary either.
    pub(crate) is_former_alone: bool,
    /// Commands that the user may not run, such as `WAIT` and `REPLICAS`.
    pub(crate) forbidden: &'static [&'static str],
}

impl State {
    /// Returns the reply to `SENTINEL REPLICAS`.
    pub(super) fn list_replicas(&mut self, server: usize) -> String {
        let sentinel = self.sentinel(server).clone();
        // Until the end of its failover, the leader lists the replicas of the old primary.
        let is_promoted = sentinel.failover == Some("reconf_slaves");
        let primary = sentinel.primary - usize::from(is_promoted);
        let [candidate_at, spare_at] =
            self.replicas.unreachable_at[server - super::SENTINELS.start];
        let replica = |host: &str, flags, silent_at: Option<Millis>, is_linked| {
            let silence = silent_at.map_or(0, |at| self.now - at).to_string();
            let mut fields = vec!["ip", host, "port", "6379", "runid", host, "flags", flags];
            fields.extend(["last-ok-ping-reply", &silence, "slave-priority", "100"]);
            fields.extend(["master-link-status", if is_linked { "ok" } else { "err" }]);
            array(&fields)
        };
        let flags = if is_promoted {
            "slave,promoted"
        } else {
            "slave"
        };

        let (shared_state, shared_silent_at) = if self.has_spare_like_candidate(0) {
            let replica = self.replica_of(0);
            (replica.state(self.now), replica.silent_since(self.now))
        } else {
            (None, None)
        };
        let has_data = shared_state != Some(ReplicaState::Loading);

        let is_linked = primary != self.failovers || self.has_candidate(0);
        let candidate = replica(
            &format!("primary{}", primary + 1),
            flags,
            candidate_at.or(shared_silent_at),
            is_linked && has_data,
        );
        let spare = replica(
            "spare",
            "slave",
            spare_at
                .or(self.replicas.spare_frozen_at)
                .or(shared_silent_at),
            has_data,
        );
        if !self.scenario.follower.is_some_and(Follower::has_port) {
            return format!("*2\r\n{candidate}{spare}");
        }

        let standby = replica(follower::HOST, "slave", None, true);
        let standby = standby.replace(&bulk("100"), &bulk("0"));
        format!("*3\r\n{candidate}{spare}{standby}")
    }

    /// Returns when each replica that is connected to the server of a link has the writes of that link.
    pub(in crate::world) fn confirmation_times_behind_sentinels(&self, link: usize) -> Vec<Millis> {
        let server = self.links[link].server;
        let candidate = self.confirms_at(link);
        let spare = match self.replicas.spare_frozen_at {
            Some(_) => Millis::MAX,
            None if self.has_spare_like_candidate(server) => candidate,
            None => 0,
        };

        let candidate = self.has_candidate(server).then_some(candidate);
        let spare = self.has_spare(server).then_some(spare);
        candidate.into_iter().chain(spare).collect()
    }

    /// Returns the replicas that a primary lists.
    pub(in crate::world) fn listed_behind_sentinels(&self, server: usize) -> Vec<ListedReplica> {
        let replica = self.replica_of(server);
        let candidate = replica.listed_as(format!("primary{}", self.failovers + 1), PORT, self.now);

        let spare_at = |offset, silence| ListedReplica {
            host: "spare".to_owned(),
            port: PORT,
            offset,
            silence,
        };
        let spare = match self.replicas.spare_frozen_at {
            Some(at) => Some(spare_at(FIRST_OFFSET - 1, self.now - at)),
            None if self.has_spare_like_candidate(server) => {
                replica.listed_as("spare".to_owned(), PORT, self.now)
            }
            None => Some(spare_at(replica.primary_offset(), 0)),
        };

        let is_dropped = self.has_dropped_replica(server);
        let is_spare_dropped = is_dropped && self.has_spare_like_candidate(server);

        let candidate = candidate.filter(|_| self.has_candidate(server) && !is_dropped);
        let spare = spare.filter(|_| self.has_spare(server) && !is_spare_dropped);
        candidate.into_iter().chain(spare).collect()
    }

    fn has_spare(&self, server: usize) -> bool {
        server != FORMER || !self.replicas.is_former_alone
    }

    fn has_spare_like_candidate(&self, server: usize) -> bool {
        server != FORMER && self.scenario.has_default_settings()
    }

    fn has_candidate(&self, server: usize) -> bool {
        server != FORMER && self.servers[FORMER].read_only_until == Millis::MAX
    }
}
