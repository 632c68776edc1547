//! Runs clients behind three sentinels, while these replace the primary, give up, or disagree.

mod operations;

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use redlock_core::{Config, Renewal};
use redlock_driver::Manager;

use self::operations::{Deployment, Operation, SENTINELS};
use crate::choices::{Choices, Millis, duration};
use crate::clients::recovery::hand_over;
use crate::run::{check_no_leak, simulate};
use crate::scenario::{ConnectionKind, Scenario};
use crate::seeds::run_seeds;
use crate::world::handle::{World, pause};
use crate::world::runtime::{Simulated, manager_at};
use crate::world::sentinel::SERVICE;
use crate::world::state::Report;

#[test]
fn failovers_cost_no_exclusion_and_no_held_lease() {
    run_seeds(run, 20, Operation::ALL.iter().map(|operation| operation.name()));
}

/// Far longer than a failover, so a key that is left behind stops the clients.
const TTL: Millis = 60_000;

/// What the clients of a run have seen.
#[derive(Default)]
struct Shared {
    is_over: bool,
    /// An operation is under way in which `acquire` may fail.
    has_outage: bool,
    holder: Option<usize>,
    fencing: u64,
    leases: u64,
}

fn run(seed: u64, traces: bool) -> Report {
    let mut choices = Choices::new(seed);
    let mut scenario = Scenario::choose(seed, &mut choices);
    (scenario.nodes, scenario.has_scripts, scenario.restart_guard, scenario.focus) =
        (SENTINELS.end, true, None, None);
    (scenario.has_replicas, scenario.ttl) = (choices.one_in(2), TTL);
    scenario.faulty_nodes.clear();
    scenario.clients.truncate(4);
    let farthest = choices.one_of(&[1, 30]);
    scenario.timeout = 20 * (farthest + 1);
    let replicas = scenario.replicas();
    for client in &mut scenario.clients {
        let settings = Config::builder().ttl(duration(TTL)).replicas(replicas);
        client.config = settings.build().unwrap();
        client.distances = (0..SENTINELS.end).map(|_| choices.within(1..=farthest)).collect();
        if client.connection == ConnectionKind::Own {
            client.connection = ConnectionKind::Stream;
        }
    }
    simulate(scenario, choices, traces, phases)
}

async fn phases(world: World, mut choices: Choices) {
    let (mut deployment, shared) = (Deployment::start(&world), Arc::<Mutex<Shared>>::default());
    let holder = manager(&world, 0);
    let lock = holder.lock("held").ttl(duration(12_000)).auto_renew(Renewal::ThirdOfTtl);
    let held = lock.acquire_within(duration(5_000)).await.unwrap();
    let other = manager(&world, 1);
    let standby = other.lock("held").configure(|settings| settings.retry_delay(duration(2_000)));
    let standby = world.spawn(async move { drop(standby.acquire_within(duration(10 * TTL)).await.unwrap()) });
    let contenders = (0..world.scenario.clients.len())
        .map(|it| world.spawn(contend(world.clone(), it, Arc::clone(&shared))));
    let mut tasks: Vec<_> = contenders.collect();
    tasks.push(world.spawn(run_short_processes(world.clone(), Arc::clone(&shared), choices.split())));

    for _ in 0..3 {
        pause(choices.within(1_000..=4_000)).await;
        let operation = choices.one_of(Operation::ALL);
        shared.lock().unwrap().has_outage |= operation == Operation::FrozenPrimary;
        deployment.play(operation, &mut choices).await;
        // One second to go on, and the round trips of a connection and a lease at the longest distance.
        let before = shared.lock().unwrap().leases;
        pause(1_500).await;
        let has_gone_on = shared.lock().unwrap().leases > before;
        world.state().require("recovery", has_gone_on, format_args!("no lease after {operation:?}"));
        deployment.tidy_up().await;
        hand_over(&world, &holder, 1, &other).await;
    }

    world.state().require("lost", held.is_valid(), format_args!("the renewing holder has lost its lease"));
    shared.lock().unwrap().is_over = true;
    join_all(tasks).await;
    drop((held, lock));
    let released_at = world.now();
    standby.await.unwrap();
    let took = world.now() - released_at;
    world.state().require("wake", took <= world.scenario.timeout, format_args!("the standby took {took} ms"));
    for manager in [holder, other] {
        manager.close().await;
    }
    // A process that has ended cannot repeat a release that a frozen primary has not passed on.
    let job = (!shared.lock().unwrap().has_outage).then_some("job");
    for resource in ["held", "contended"].into_iter().chain(job) {
        let key = world.state().lock_at(deployment.primary, resource);
        world.state().require("leftover", key.is_none(), format_args!("the primary has {resource}"));
    }
    check_no_leak(&world).await;
}

fn manager(world: &World, client: usize) -> Manager<Simulated> {
    let hosts: Vec<_> = SENTINELS.map(|node| format!("node{node}")).collect();
    manager_at(world, client, &format!("redis+sentinel://{}/{SERVICE}", hosts.join(",")))
}

/// Takes one resource in turns with the other clients.
async fn contend(world: World, client: usize, shared: Arc<Mutex<Shared>>) {
    let manager = manager(&world, client);
    let lock = manager.lock("contended").fencing("counter");
    while !shared.lock().unwrap().is_over {
        let Ok(lease) = lock.acquire_within(duration(2_000)).await else { continue };
        {
            let (shared, token) = (&mut *shared.lock().unwrap(), lease.fencing_token().unwrap().get());
            let (other, last) =
                (shared.holder.replace(client), std::mem::replace(&mut shared.fencing, token));
            world.state().require(
                "exclusion",
                other.is_none(),
                format_args!("clients {client} and {other:?}"),
            );
            world.state().require("fencing", last < token, format_args!("{token} after {last}"));
            shared.leases += 1;
        }
        pause(200).await;
        shared.lock().unwrap().holder = None;
        // During a failover the result is not known, and the delete is repeated.
        let _ = lease.release().await;
    }
    manager.close().await;
}

/// Acts as `redlock run` without `--wait`: each job has a new manager, one attempt, and a resource that is free.
async fn run_short_processes(world: World, shared: Arc<Mutex<Shared>>, mut choices: Choices) {
    let mut fencing = 0;
    while !matches!(*shared.lock().unwrap(), Shared { is_over: true, .. } | Shared { has_outage: true, .. }) {
        let manager = manager(&world, 1);
        let settings = manager.lock("job").configure(|it| it.attempts(1).operation_timeout(duration(1_000)));
        match settings.fencing("job:counter").acquire().await {
            Ok(lease) => {
                let token = lease.fencing_token().unwrap().get();
                world.state().require(
                    "fencing",
                    fencing < token,
                    format_args!("job {token} after {fencing}"),
                );
                fencing = token;
                pause(choices.within(0..=600)).await;
            }
            Err(error) => {
                let has_outage = shared.lock().unwrap().has_outage;
                world.state().require("job", has_outage, format_args!("{error}"));
            }
        }
        manager.close().await;
    }
}
