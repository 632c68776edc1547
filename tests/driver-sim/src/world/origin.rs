//! Names the process and the replication stream of a server, and the stream that this continues.

use super::link::Link;
use super::state::State;

/// Where the data of a server comes from. Clients tell two primaries apart by it.
#[derive(Clone)]
pub(super) struct ReplicationIds {
    /// The number of the server at the start of the run.
    server: usize,
    /// How often a replica with a run id of its own has taken the place of that server.
    replacements: u64,
    origin: Origin,
}

#[derive(Clone)]
enum Origin {
    /// It has started as a primary, without a snapshot of a stream.
    Own,
    /// It has started from the snapshot of a primary with a replica.
    Snapshot(Inherited),
    Promotion(Inherited),
}

/// The stream that a server continues.
#[derive(Clone)]
struct Inherited {
    id: String,
    /// How much of it the server has.
    offset: u64,
}

/// The uptime in seconds of a server that has not restarted, at the start of a run.
const FIRST_UPTIME: u64 = 1_000_000;

impl ReplicationIds {
    pub(super) const fn new(server: usize) -> Self {
        Self {
            server,
            replacements: 0,
            origin: Origin::Own,
        }
    }

    /// Returns the uptime in seconds at the start of the run. A replica is younger than its primary,
    /// so the uptime does not show which of them is current.
    pub(super) const fn first_uptime(&self) -> u64 {
        FIRST_UPTIME - 1_000 * self.replacements
    }

    pub(super) const fn was_promoted(&self) -> bool {
        matches!(self.origin, Origin::Promotion(_))
    }

    /// Returns whether the server has a backlog, also while no replica is connected.
    pub(super) const fn has_inherited_backlog(&self) -> bool {
        !matches!(self.origin, Origin::Own)
    }

    /// Returns the lines of `INFO replication` about the stream that the server continues.
    pub(super) fn replication_fields(&self) -> String {
        let (id, next_offset) = match &self.origin {
            Origin::Own => ("0".repeat(40), "-1".to_owned()),
            Origin::Snapshot(it) | Origin::Promotion(it) => {
                (it.id.clone(), (it.offset + 1).to_string())
            }
        };
        format!("master_replid2:{id}\r\nsecond_repl_offset:{next_offset}\r\n")
    }

    /// Returns the line of `INFO stats` about what the server has received as a replica.
    pub(super) fn stats_fields(&self) -> String {
        let bytes = match &self.origin {
            Origin::Own | Origin::Snapshot(_) => 0,
            Origin::Promotion(it) => it.offset,
        };
        format!("total_net_repl_input_bytes:{bytes}\r\n")
    }

    /// Turns the copy of a primary's ids into that of its replica, which is promoted next.
    pub(super) const fn become_replica(&mut self) {
        self.replacements += 1;
    }

    /// Notes that the server has started without data.
    pub(super) fn forget_stream(&mut self) {
        self.origin = Origin::Own;
    }
}

impl Default for ReplicationIds {
    fn default() -> Self {
        Self::new(0)
    }
}

impl State {
    pub(super) fn run_id(&self, server: usize) -> String {
        let ReplicationIds {
            server: first,
            replacements,
            ..
        } = self.servers[server].ids;
        let restarts = self.servers[server].memory.restarts();
        format!("{first}.{replacements}-{restarts}")
    }

    /// Returns the `master_replid`, which changes with each restart and each promotion.
    pub(super) fn stream_id(&self, server: usize) -> String {
        let promotions = self.replica_known_to(server).promotions();
        format!("{}-{promotions}", self.run_id(server))
    }

    /// Notes that the replica of a server is about to take its place, with a run id of its own.
    pub(super) fn inherit_by_promotion(&mut self, server: usize) {
        let inherited = Inherited {
            id: self.stream_id(server),
            offset: self.replica_of(server).confirmed_offset(),
        };
        let ids = &mut self.servers[server].ids;
        ids.origin = Origin::Promotion(inherited);
        ids.replacements += 1;
    }

    /// Notes that a client reads the run id. At a promoted server, its long guard begins then.
    pub(super) fn on_run_reported(&mut self, link: usize) {
        let Link { client, server, .. } = self.links[link];

        if let Some(guard) = self.scenario.restart_guard
            && self.servers[server].ids.was_promoted()
            && self.met_promotions.insert((client, self.run_id(server)))
        {
            self.disturb(client, self.node_of(server), self.now + guard);
        }
    }

    /// Notes that a server is about to start from a snapshot. Only that of a primary with a replica
    /// names the stream.
    pub(super) fn inherit_by_restart(&mut self, server: usize) {
        let inherited = Inherited {
            id: self.stream_id(server),
            offset: self.replica_of(server).primary_offset(),
        };

        self.servers[server].ids.origin = if self.scenario.has_replicas {
            Origin::Snapshot(inherited)
        } else {
            Origin::Own
        };
    }
}
