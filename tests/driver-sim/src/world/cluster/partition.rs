//! Cuts the primary of the first tag off from the majority of a cluster, with the default timeouts.
//!
//! The primary refuses all commands with keys before its replica is promoted. So the two primaries
//! need no separate keys.

use super::{MEMBERS, NODE_TIMEOUT};
use crate::choices::Millis;
use crate::world::handle::{World, pause};
use crate::world::replica::{Replica, ReplicaState};
use crate::world::state::State;

/// Drops all packets between some members and the others. Their connections stay open.
pub(crate) struct Partition {
    /// The primary, and then the replicas that are cut off with it.
    minority: Vec<usize>,
    /// For each client, which members it reaches.
    clients: Vec<Reach>,
    since: Millis,
    until: Millis,
    /// After the promotion, what the old primary knows of the promoted replica.
    former_replica: Option<Replica>,
}

/// Which members a client reaches in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    Minority,
    Majority,
    All,
}

/// A replica stands for election at most a second after the node timeout.
pub(crate) const PROMOTED_AFTER: Millis = NODE_TIMEOUT + 1_000;

/// Plays a partition. Returns after `span`, when the old primary is a replica.
pub(crate) async fn play(world: &World, partition: Partition, span: Millis) {
    let primary = partition.minority[0];
    world.state().begin_partition(partition, span);

    pause(PROMOTED_AFTER).await;
    world.state().promote_in_majority(primary);

    pause(span - PROMOTED_AFTER).await;
    world.state().end_partition(primary);
}

impl Partition {
    pub(crate) const fn new(minority: Vec<usize>, clients: Vec<Reach>) -> Self {
        Self {
            minority,
            clients,
            since: 0,
            until: 0,
            former_replica: None,
        }
    }
}

/// Questions.
impl State {
    /// Returns until when a partition drops the packets between a client and a server.
    pub(in crate::world) fn separated_until(&self, client: usize, server: usize) -> Millis {
        let Some(partition) = &self.partition else {
            return 0;
        };

        let is_separated = match partition.clients[client] {
            Reach::Minority => !self.is_in_minority(server),
            Reach::Majority => self.is_in_minority(server),
            Reach::All => false,
        };
        if is_separated { partition.until } else { 0 }
    }

    /// Returns what a primary that was replaced in a partition knows of its replica.
    pub(in crate::world) fn former_replica_of(&self, server: usize) -> Option<&Replica> {
        let partition = self.partition.as_ref()?;
        let replica = partition.former_replica.as_ref()?;
        (server == partition.minority[0]).then_some(replica)
    }

    pub(super) fn is_in_minority(&self, server: usize) -> bool {
        let partition = self.partition.as_ref();
        partition.is_some_and(|it| it.minority.contains(&server))
    }

    /// Returns whether a member has not heard from the majority for the node timeout.
    pub(super) fn has_lost_majority(&self, server: usize) -> bool {
        let partition = self.partition.as_ref();
        let has_timed_out = partition.is_some_and(|it| self.now >= it.since + NODE_TIMEOUT);
        has_timed_out && self.is_in_minority(server)
    }
}

/// Changes.
impl State {
    fn begin_partition(&mut self, partition: Partition, span: Millis) {
        let (since, until) = (self.now, self.now + span);
        let minority = &partition.minority;
        self.note(format_args!(
            "FAULT the members {minority:?} are cut off until {until}"
        ));

        let shard = self.shard_of(minority[0]);
        self.servers[shard]
            .replica
            .begin_fault(ReplicaState::AwaitingPromotion, since, until);

        self.disturb_node(0, until);
        self.partition = Some(Partition {
            since,
            until,
            ..partition
        });
    }

    fn promote_in_majority(&mut self, primary: usize) {
        self.note(format_args!(
            "FAULT the replica of node {primary} is promoted"
        ));

        let shard = self.shard_of(primary);
        let former_replica = self.servers[shard].replica.clone();
        self.lose_unconfirmed_writes(primary);

        let partition = self.partition.as_mut().expect("it has begun");
        partition.former_replica = Some(former_replica);

        // The new primary has no replica until the partition ends.
        let replica = &mut self.servers[shard].replica;
        replica.begin_fault(ReplicaState::Gone, partition.since, partition.until);
        replica.make_optional_until(partition.until);

        let cluster = &mut self.clusters[0];
        for owner in cluster.owners.iter_mut().filter(|it| **it == primary) {
            *owner = primary ^ 1;
        }
        for member in (0..MEMBERS).filter(|it| !partition.minority.contains(it)) {
            cluster.views[member] = cluster.owners;
        }
    }

    fn end_partition(&mut self, primary: usize) {
        self.note(format_args!(
            "the partition ends, and node {primary} is a replica"
        ));
        self.partition = None;

        let cluster = &mut self.clusters[0];
        cluster.views.fill(cluster.owners);

        // A primary that becomes a replica closes the connections that wait.
        self.cut_all(primary);
        self.synchronize(primary);
    }
}
