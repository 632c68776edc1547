//! Gives the current primary a further follower, which confirms at once and is never promoted.

use super::info::ListedReplica;
use super::sentinel::FORMER;
use super::state::State;
use crate::coverage::listed;

listed! {
    /// What follows a primary beside its replicas.
    Follower {
        /// A replica with the priority 0, or one that is no member of the cluster.
        Standby,
        /// A migration tool, which announces no port.
        Tool,
    }
}

/// The host of a follower.
pub(super) const HOST: &str = "follower";

impl State {
    /// Returns the entry of the follower in the list of this server, if it has one.
    pub(super) fn listed_follower(&self, server: usize) -> Option<ListedReplica> {
        let follower = self.scenario.follower?;
        if server == FORMER && !self.scenario.is_cluster {
            return None;
        }

        let port = match follower {
            Follower::Standby => 6379,
            Follower::Tool => 0,
        };
        Some(ListedReplica {
            host: HOST.to_owned(),
            port,
            offset: self.replica_known_to(server).primary_offset(),
            silence: 0,
        })
    }
}
