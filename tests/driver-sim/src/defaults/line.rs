//! Lets several processes wait for one lock through each pause. Together they lose only one pause.

use std::sync::Mutex;

use futures_util::future::{join, join_all};
use redlock_driver::{Config, Lease, Manager};

use super::Deployment;
use super::faults::GUARD;
use super::fixed::calm_scenario;
use crate::checks::verdict::Bound;
use crate::choices::{Choices, Millis, duration};
use crate::coverage::listed;
use crate::exemptions::{Exemption, tests};
use crate::run::simulate;
use crate::scenario::{Client, ConnectionKind, Scenario};
use crate::seeds::run_seeds;
use crate::sentinel::{self, operations::Operation};
use crate::world::address::{PAUSE, Routing, SLOWEST_ADDRESS};
use crate::world::cache::{Policy, WITH_ROOM};
use crate::world::cluster::NODE_TIMEOUT;
use crate::world::cluster::events::{self, ClusterEvent};
use crate::world::handle::{World, pause};
use crate::world::replica::ReplicaState;
use crate::world::runtime::{Simulated, manager};
use crate::world::state::{RECOVERY, Report};

#[test]
fn seeds_pass_a_pause_once_for_all_waiters() {
    let seeds = (Pause::ALL.len() * Deployment::ALL.len()) as u64;
    run_seeds(
        tests::LINE,
        run,
        seeds,
        Pause::ALL.iter().map(|it| it.name()),
    );
}

/// Returns whether the waiters on a Cluster lose more than one pause to a silent replica.
pub(super) fn fails_on_a_cluster() -> bool {
    let report = play(Deployment::Cluster, Pause::SilentReplica, 0, false);
    assert_eq!(report.violation, None);
    report.tally.has_used(Exemption::SilentMember)
}

listed! {
    /// Why no lease is granted for a time.
    Pause {
        Restart,
        Failover,
        PlannedFailover,
        Eviction,
        LostReplica,
        SilentReplica,
    }
}

/// What the processes of a run have done with the lock.
#[derive(Default)]
struct Turns {
    /// When the last holder has begun its release. `None` while there is a holder.
    free_since: Option<Millis>,
    /// For how long the lock has been free, beyond the round trips of each turn.
    lost: Millis,
}

/// Longer than a pause for each process.
const PATIENCE: Millis = 600_000;

fn run(seed: u64, traces: bool) -> Report {
    let kind = Pause::ALL[seed as usize % Pause::ALL.len()];
    let deployment = Deployment::ALL[seed as usize / Pause::ALL.len() % Deployment::ALL.len()];

    play(deployment, kind, seed, traces)
}

fn play(deployment: Deployment, kind: Pause, seed: u64, traces: bool) -> Report {
    let mut choices = Choices::new(seed);
    let scenario = scenario(deployment, &mut choices);
    simulate(scenario, choices, traces, move |world, choices| {
        phases(world, kind, choices)
    })
}

fn scenario(deployment: Deployment, choices: &mut Choices) -> Scenario {
    let mut scenario = calm_scenario(deployment, choices);
    let servers = scenario.clients[0].distances.len();

    let processes = 0..choices.one_of(&[4, 4, 8, 16]);
    let client = |_| Client {
        config: Config::default(),
        connection: ConnectionKind::Stream,
        distances: vec![choices.within(1..=10); servers],
        ..scenario.client(choices, 1, true)
    };
    scenario.clients = processes.map(client).collect();
    scenario
}

async fn phases(world: World, kind: Pause, mut choices: Choices) {
    world.count(kind.name());
    if kind == Pause::Eviction {
        world.state().limit_memory(Policy::VolatileLru);
    }

    let clients = 0..world.scenario.clients.len();
    let managers = join_all(clients.map(|client| running(&world, client))).await;
    let (holder, waiters) = managers.split_first().unwrap();
    let lease = holder.lock(world.scenario.resources[0]).acquire().await;
    let turns = Mutex::new(Turns::default());

    let waits = waiters.iter().map(|manager| {
        let (delay, work) = (choices.within(0..=1_000), choices.within(0..=200));
        take_turn(&world, manager, &turns, delay, work)
    });
    let waits = join_all(waits);
    let hold = hold_into_pause(&world, lease.unwrap(), &turns, kind, choices);
    join(waits, hold).await;

    let lost = turns.into_inner().unwrap().lost;
    let mut bound = Bound::new(kind.length(&world.scenario) + RECOVERY);
    if kind == Pause::SilentReplica && world.scenario.is_cluster {
        bound.allow(Exemption::SilentMember, NODE_TIMEOUT - PAUSE);
    }
    let message = format_args!("{} waiters leave a free lock unused", waiters.len());
    world
        .state()
        .require_within("served", lost, &bound, message);
}

/// Returns the manager of a process that has seen the replica confirm.
async fn running(world: &World, client: usize) -> Manager<Simulated> {
    let manager = manager(world, client);
    let lease = manager.lock(format!("{{a}}own{client}")).acquire().await;
    lease.unwrap().release().await.unwrap();
    manager
}

/// Causes the pause when all others wait, and gives the lock up soon afterwards.
async fn hold_into_pause(
    world: &World,
    lease: Lease<Simulated>,
    turns: &Mutex<Turns>,
    kind: Pause,
    mut choices: Choices,
) {
    pause(choices.within(2_000..=4_000)).await;
    let server = world.state().primary();
    world.state().synchronize(server);

    kind.cause(world, server, choices.split()).await;
    pause(choices.within(0..=500)).await;

    turns.lock().unwrap().free_since = Some(world.now());
    drop(lease);
}

async fn take_turn(
    world: &World,
    manager: &Manager<Simulated>,
    turns: &Mutex<Turns>,
    delay: Millis,
    work: Millis,
) {
    pause(delay).await;
    let lock = manager.lock(world.scenario.resources[0]);
    let lease = lock.acquire_within(duration(PATIENCE)).await.unwrap();
    turns.lock().unwrap().on_lease(world);

    pause(work).await;
    turns.lock().unwrap().free_since = Some(world.now());
    drop(lease);
}

impl Turns {
    fn on_lease(&mut self, world: &World) {
        let (free_since, mut state) = (self.free_since.take(), world.state());
        state.note(format_args!("a lease, free since {free_since:?}"));

        let message = format_args!("a waiter gets a lock that is held");
        state.require("exclusion", free_since.is_some(), message);

        let free_for = state.now - free_since.unwrap_or(state.now);
        self.lost += free_for.saturating_sub(world.scenario.timeout);
    }
}

impl Pause {
    /// Returns for how long one process grants nothing, after [`cause`](Self::cause) has returned.
    const fn length(self, scenario: &Scenario) -> Millis {
        match self {
            Self::Restart | Self::Failover => GUARD,
            // A client that has seen the server evict refuses for a ttl.
            Self::Eviction => scenario.ttl,
            Self::PlannedFailover | Self::LostReplica | Self::SilentReplica => PAUSE,
        }
    }

    /// Plays the fault. Returns when there is a primary that replies.
    async fn cause(self, world: &World, server: usize, mut choices: Choices) {
        let outage = choices.within(1..=1_000);
        match self {
            Self::Restart => {
                world.state().restart_empty(server, outage);
                pause(outage).await;
            }
            Self::Failover => fail_over(world, outage, &mut choices).await,
            Self::PlannedFailover => fail_over_as_planned(world, &mut choices).await,
            Self::Eviction => {
                world.state().evict(server);
                pause(outage).await;
                world.state().fill_cache(server, WITH_ROOM);
            }
            Self::LostReplica => {
                world
                    .state()
                    .disturb_replica(server, ReplicaState::Gone, PATIENCE);
            }
            Self::SilentReplica => {
                world
                    .state()
                    .disturb_replica(server, ReplicaState::Frozen, PATIENCE);
            }
        }
    }
}

async fn fail_over(world: &World, outage: Millis, choices: &mut Choices) {
    if world.scenario.sentinels.is_some() {
        sentinel::fail_over(world, Operation::FrozenPrimary, choices).await;
    } else if world.scenario.is_cluster {
        events::play(world, ClusterEvent::Killed, 0, outage, choices).await;
    } else {
        world.state().crash_behind_address(world.now() + outage);
        pause(outage).await;
        world.state().promote_without_replica(PATIENCE);
    }
}

async fn fail_over_as_planned(world: &World, choices: &mut Choices) {
    if world.scenario.sentinels.is_some() {
        return sentinel::fail_over(world, Operation::Planned, choices).await;
    }
    if world.scenario.is_cluster {
        return events::play(world, ClusterEvent::Planned, 0, 100, choices).await;
    }

    world.state().promote_beside_primary(PATIENCE);
    let (later, delay) = (world.clone(), choices.within(0..=SLOWEST_ADDRESS));
    world.spawn(async move {
        pause(delay).await;
        later.state().set_routing(Routing::Current);
    });
}
