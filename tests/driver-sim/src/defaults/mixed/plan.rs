//! Chooses and plays the faults of a mix. Those of one *track* follow each other, and the tracks
//! overlap.

use futures_util::future::join_all;

use crate::choices::{Choices, Millis};
use crate::coverage::listed;
use crate::defaults::faults::{self, FaultGroup, ServerFault};
use crate::defaults::{Deployment, Workload};
use crate::scenario::{NodeFault, Scenario};
use crate::sentinel::{self, operations::Operation};
use crate::world::address::{Data, Routing};
use crate::world::cache::Policy;
use crate::world::cluster::events::{self, ClusterEvent};
use crate::world::handle::{World, pause};
use crate::world::state::RECOVERY;

listed! {
    /// What changes the server behind a plain URL, in whatever state its replica is.
    AddressFault {
        /// The primary crashes, and the replica is promoted.
        Crash,
        /// The same, and the old primary returns.
        CrashAndReturn,
        /// The replica is promoted behind a partition. The old primary keeps its connections.
        CutOffReplicaIsPromoted,
        /// The replica is promoted, and the old primary follows it without closing a connection.
        RolesSwap,
        /// The address leads to a replica.
        ReplicaIsExposed,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Server(ServerFault),
    Address(AddressFault),
    Sentinel(Operation),
    Cluster(ClusterEvent),
    Node(NodeFault),
}

/// The faults of one run.
#[derive(Debug)]
pub(super) struct Plan {
    tracks: Vec<Vec<Fault>>,
}

/// The time within which a fault begins: the life of a connection, so that some meet its end.
const LONGEST_DELAY: Millis = 30_000;

/// The failovers of Sentinel that the manual calls safe.
pub(super) const SENTINEL_FAILOVERS: [Operation; 2] =
    [Operation::FrozenPrimary, Operation::Planned];

const NODE_FAULTS: [NodeFault; 5] = [
    NodeFault::Freeze,
    NodeFault::KillClients,
    NodeFault::DropConnects,
    NodeFault::Loading,
    NodeFault::ReadOnly,
];

impl Plan {
    /// Chooses failovers, and faults of some of the other groups.
    pub(super) fn choose(scenario: &Scenario, choices: &mut Choices) -> Self {
        let of_group = |group: FaultGroup| {
            let faults = group.faults(Deployment::Cluster, Workload::Locks);
            let others = faults.into_iter().filter(|it| *it != ServerFault::Failover);
            others.map(Fault::Server).collect::<Vec<_>>()
        };

        let mut groups = vec![of_group(FaultGroup::Replicas)];
        let mut further = vec![of_group(FaultGroup::Restarts), of_group(FaultGroup::Memory)];
        if !scenario.is_cluster {
            further.push(NODE_FAULTS.map(Fault::Node).to_vec());
        }
        groups.extend(further.into_iter().filter(|_| choices.one_in(3)));

        let mut tracks = vec![Self::choose_failovers(scenario, choices)];
        for group in groups {
            let count = choices.within(1..=2);
            tracks.push((0..count).map(|_| choices.one_of(&group)).collect());
        }
        Self { tracks }
    }

    fn choose_failovers(scenario: &Scenario, choices: &mut Choices) -> Vec<Fault> {
        // The sentinels of one failover do not know the epoch of another.
        if scenario.sentinels.is_some() {
            return vec![Fault::Sentinel(choices.one_of(&SENTINEL_FAILOVERS))];
        }

        let has_only_crashes = choices.one_in(3);
        let count = choices.within(1..=3);
        let choose = |_| match () {
            () if scenario.is_cluster => Fault::Cluster(choices.one_of(ClusterEvent::ALL)),
            () if has_only_crashes => Fault::Address(AddressFault::Crash),
            () => Fault::Address(choices.one_of(AddressFault::ALL)),
        };
        (0..count).map(choose).collect()
    }

    pub(super) async fn play(&self, world: &World, choices: &mut Choices) {
        world.state().note(format_args!("{self:?}"));

        let is_of_cache =
            |it: &Fault| matches!(it, Fault::Server(it) if it.group() == FaultGroup::Memory);
        if self.tracks.iter().flatten().any(is_of_cache) {
            let policy = choices.one_of(&[Policy::VolatileLru, Policy::AllKeysLru]);
            world.state().limit_memory(policy);
        }

        let tracks = self.tracks.iter();
        join_all(tracks.map(|track| play_track(world, track, choices.split()))).await;
    }
}

async fn play_track(world: &World, track: &[Fault], mut choices: Choices) {
    for fault in track {
        pause(choices.within(0..=LONGEST_DELAY)).await;

        let longest = choices.one_of(&[500, 3_000, 20_000]);
        let span = choices.within(1..=longest);
        match *fault {
            Fault::Server(fault) => faults::play(world, fault, &mut choices).await,
            Fault::Address(fault) => change_address(world, fault, span, &mut choices).await,
            Fault::Sentinel(operation) => sentinel::fail_over(world, operation, &mut choices).await,
            Fault::Cluster(event) => {
                events::play(world, event, 0, span, &mut choices).await;
                expect_fault_of_promoted_replica(world);
                pause(events::DOWN_AFTER_PROMOTION).await;
            }
            Fault::Node(fault) => {
                world.state().begin_fault(fault, 0, span);
                world.state().history.node_fault_until =
                    world.now() + span + RECOVERY + world.scenario.timeout;
                pause(span).await;
            }
        }
    }
}

/// Notes that a member which was promoted with a fault serves only after its end.
fn expect_fault_of_promoted_replica(world: &World) {
    let mut state = world.state();
    let until = state.servers[state.primary()].unavailable_until();
    state.disturb_node(0, until);
}

/// Plays a fault. Afterwards the address leads only to the current primary.
async fn change_address(world: &World, fault: AddressFault, span: Millis, choices: &mut Choices) {
    world.count(fault.name());
    let any_routing = choices.one_of(&[Routing::Former, Routing::Both]);

    match fault {
        AddressFault::Crash => return crash(world, span.min(3_000)).await,
        AddressFault::CrashAndReturn => {
            crash(world, choices.within(1..=3_000)).await;
            pause(choices.within(0..=2_000)).await;
            let data = choices.one_of(&[Data::Empty, Data::Snapshot]);
            world.state().restart_former(data);
            pause(span).await;
        }
        AddressFault::CutOffReplicaIsPromoted => {
            // A client has both primaries only if it replaces its connection during its wait for the
            // silent replica, which the fault outlasts.
            for _ in 0..LONGEST_DELAY / 1_000 {
                if world.state().has_link_older_than(22_000) {
                    break;
                }
                pause(1_000).await;
            }

            let span = span + 8_000;
            world.state().promote_cut_off_replica(world.now() + span);
            pause(span).await;
        }
        AddressFault::RolesSwap => {
            world.state().promote_beside_primary(world.now() + 1_000);
            world.state().demote_without_closing();
            world.state().set_routing(Routing::Current);
            pause(span).await;
        }
        AddressFault::ReplicaIsExposed => {
            world.state().expose_replica(any_routing);
            world.state().begin_fault(NodeFault::KillClients, 0, 0);
            pause(span).await;
        }
    }
    world.state().demote_behind_address();
    world.state().disturb_node(0, world.now());
}

async fn crash(world: &World, outage: Millis) {
    world.state().crash_behind_address(world.now() + outage);
    pause(outage).await;
    world.state().promote_without_replica(world.now() + 1_000);
}
