//! Gives the current primary a further follower, which is never promoted.

use super::info::ListedReplica;
use super::replica::FIRST_OFFSET;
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
        /// The same two, which answer the primary and confirm no write in time.
        SlowStandby,
        SlowTool,
    }
}

impl Follower {
    pub(crate) const fn has_port(self) -> bool {
        matches!(self, Self::Standby | Self::SlowStandby)
    }

    pub(crate) const fn is_prompt(self) -> bool {
        matches!(self, Self::Standby | Self::Tool)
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

        let offset = if follower.is_prompt() {
            self.replica_known_to(server).primary_offset()
        } else {
            FIRST_OFFSET - 1
        };
        Some(ListedReplica {
            host: HOST.to_owned(),
            port: if follower.has_port() { 6379 } else { 0 },
            offset,
            silence: 0,
        })
    }
}
