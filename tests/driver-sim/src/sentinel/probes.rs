//! Checks that failovers cost no more than they must: single attempts succeed, held leases stay, and standbys are woken.

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use redlock_core::{Config, Event, NotAcquiredReason, Renewal};
use redlock_driver::Manager;

use super::behind_sentinels;
use super::operations::{Deployment, Operation};
use crate::choices::{Choices, Millis, duration};
use crate::clients::recovery::hand_over;
use crate::exemptions::Exemption;
use crate::run::{check_no_leak, simulate};
use crate::scenario::Scenario;
use crate::seeds::run_seeds;
use crate::world::handle::{World, pause};
use crate::world::runtime::{Simulated, manager};
use crate::world::sentinel::{SENTINELS, SentinelAccess};
use crate::world::state::Report;

#[test]
fn failovers_cost_no_exclusion_and_no_held_lease() {
    run_seeds(
        "sentinel-probes",
        run,
        17,
        Operation::ALL.iter().map(|operation| operation.name()),
    );
}

/// Far longer than a failover, so a key that is left behind stops the clients.
const TTL: Millis = 60_000;

/// The `retry_delay` of the standby: so long that it is in time only if it is woken.
const STANDBY_DELAY: Millis = 2_000;

/// The clients below this number have the holder, the standby and the short processes.
const FIRST_CONTENDER: usize = 2;

/// What the clients of a run have seen.
#[derive(Default)]
struct Shared {
    is_over: bool,
    /// An operation is under way in which `acquire` may fail.
    has_outage: bool,
    /// When the last attempt of the standby failed, unless it found the resource taken.
    standby_failed_at: Option<Millis>,
    holder: Option<usize>,
    fencing: u64,
    leases: u64,
}

fn run(seed: u64, traces: bool) -> Report {
    let mut choices = Choices::new(seed);
    let mut scenario = Scenario::choose(seed, &mut choices);
    scenario.clients = (0..4)
        .map(|_| scenario.client(&mut choices, 1, false))
        .collect();
    let mut scenario = behind_sentinels(seed, scenario, &mut choices);
    (scenario.has_scripts, scenario.restart_guard, scenario.focus) = (true, None, None);
    (scenario.has_replicas, scenario.ttl) = (choices.one_in(2), TTL);
    scenario.faulty_nodes.clear();
    let farthest = choices.one_of(&[1, 30]);
    // With one address in the URL, a new manager needs the sentinel there within its timeout.
    let has_distant = scenario.sentinels != Some(SentinelAccess::LoadBalancer) && choices.one_in(2);
    // Each reply waits 20 ms for a distant sentinel before the replicas are asked.
    scenario.timeout = 20 * (farthest + 1) + if has_distant { 60 } else { 0 };
    let replicas = scenario.replicas();
    for client in &mut scenario.clients {
        let settings = Config::builder().ttl(duration(TTL)).replicas(replicas);
        // With the longer timeout, a call outlasts the stall of a primary.
        client.config = settings
            .operation_timeout(duration(choices.one_of(&[500, 3_000])))
            .build()
            .unwrap();
        client.distances = (0..SENTINELS.end)
            .map(|_| choices.within(1..=farthest))
            .collect();
        if has_distant {
            client.distances[SENTINELS.start + 1 + choices.below(2)] = choices.within(30..=300);
        }
    }
    simulate(scenario, choices, traces, |world, choices| {
        phases(world, choices, seed, has_distant)
    })
}

async fn phases(world: World, mut choices: Choices, seed: u64, has_distant: bool) {
    let (mut deployment, shared) = (
        Deployment::new(&world, FIRST_CONTENDER),
        Arc::<Mutex<Shared>>::default(),
    );
    let holder = manager(&world, 0);
    let lock = holder
        .lock("held")
        .ttl(duration(15_000))
        .auto_renew(Renewal::ThirdOfTtl);
    let held = lock.acquire_within(duration(5_000)).await.unwrap();
    let other = manager(&world, 1);
    observe_standby(&world, &other, Arc::clone(&shared));
    let standby = other
        .lock("held")
        .configure(|settings| settings.retry_delay(duration(STANDBY_DELAY)));
    let standby =
        world.spawn(async move { drop(standby.acquire_within(duration(10 * TTL)).await.unwrap()) });
    let contenders = (FIRST_CONTENDER..world.scenario.clients.len()).map(|it| {
        world.spawn(world.unless_blocked(it, contend(world.clone(), it, Arc::clone(&shared))))
    });
    let mut tasks: Vec<_> = contenders.collect();
    tasks.push(world.spawn(run_short_processes(
        world.clone(),
        Arc::clone(&shared),
        choices.split(),
    )));

    for round in 0..3 {
        pause(choices.within(1_000..=4_000)).await;
        // Any 17 seeds in a row play each operation once as the first, the second and the third.
        let operation = Operation::ALL[(seed as usize + 4 * round) % Operation::ALL.len()];
        // A new manager finds no sentinel while the only one of its URL is away.
        let has_one_address = matches!(
            world.scenario.sentinels,
            Some(SentinelAccess::OneSentinel | SentinelAccess::LoadBalancer)
        );
        let stops_sentinel = matches!(
            operation,
            Operation::PlannedWithSilentSentinel
                | Operation::PlannedByRestartedSentinel
                | Operation::PlannedWithDeadConnections
                | Operation::PlannedWithSlowDisk
                | Operation::PlannedWithUnreachableLeader
                | Operation::LeaderDies
        );
        shared.lock().unwrap().has_outage |= has_one_address && stops_sentinel;
        // If the leader is distant, the only attempt at a stalled primary may end before the first report of the failover.
        shared.lock().unwrap().has_outage |= operation == Operation::FrozenPrimary
            || (has_distant && operation == Operation::PlannedWithStalledPrimary);
        deployment.play(operation, &mut choices).await;
        // Without the reports of all sentinels, new leases need the old primary as a replica.
        let awaits_replica = has_distant
            || matches!(
                operation,
                Operation::PlannedWithSilentSentinel | Operation::LeaderDies
            );
        let awaits_replica = awaits_replica && world.state().withholds(Exemption::MissingSentinel);
        if awaits_replica {
            deployment.tidy_up().await;
        }
        // One second to go on, and the round trips of a connection and a lease at the longest distance.
        let before = shared.lock().unwrap().leases;
        pause(1_500).await;
        let has_gone_on = shared.lock().unwrap().leases > before;
        world.state().require(
            "recovery",
            has_gone_on,
            format_args!("no lease after {operation:?}"),
        );
        if !awaits_replica {
            deployment.tidy_up().await;
        }
        hand_over(&world, &holder, 1, &other).await;
    }

    world.state().require(
        "lost",
        held.is_valid(),
        format_args!("the renewing holder has lost its lease"),
    );
    shared.lock().unwrap().is_over = true;
    join_all(tasks).await;

    // After an attempt that has failed in an outage, the standby watches the key only from its
    // next attempt on.
    let standby_failed_at = shared.lock().unwrap().standby_failed_at;
    if let Some(failed_at) = standby_failed_at
        && world.state().withholds(Exemption::Outage)
    {
        world.count("a pause for the standby");
        let next_attempt_by = failed_at + STANDBY_DELAY * 3 / 2;
        pause(next_attempt_by.saturating_sub(world.now())).await;
    }

    drop((held, lock));
    let released_at = world.now();
    standby.await.unwrap();
    let took = world.now() - released_at;
    world.state().require(
        "wake",
        took <= world.scenario.timeout,
        format_args!("the standby took {took} ms"),
    );
    for manager in [holder, other] {
        manager.close().await;
    }
    // A process that has ended cannot repeat a release that a frozen primary has not passed on.
    let has_outage = shared.lock().unwrap().has_outage;
    for resource in ["held", "contended", "job"] {
        let key = world.state().lock_at(0, resource);
        let lost = (Exemption::LostRelease, has_outage && resource == "job");
        world.state().require_unless(
            "leftover",
            key.is_none(),
            &[lost],
            format_args!("the primary has {resource}"),
        );
    }
    check_no_leak(&world).await;
}

/// Keeps `standby_failed_at` up to date.
fn observe_standby(world: &World, manager: &Manager<Simulated>, shared: Arc<Mutex<Shared>>) {
    let world = world.clone();
    let is_set = manager.set_listener(move |resource, event| {
        if let ("held", Event::AttemptFailed { cause, .. }) = (resource, event) {
            shared.lock().unwrap().standby_failed_at = match cause.reason {
                NotAcquiredReason::Taken => None,
                _ => Some(world.now()),
            };
        }
    });
    assert!(is_set);
}

/// Takes one resource in turns with the other clients.
async fn contend(world: World, client: usize, shared: Arc<Mutex<Shared>>) {
    let manager = manager(&world, client);
    let lock = manager.lock("contended").fencing("counter");
    while !shared.lock().unwrap().is_over {
        let Ok(lease) = lock.acquire_within(duration(2_000)).await else {
            continue;
        };
        {
            let (shared, token) = (
                &mut *shared.lock().unwrap(),
                lease.fencing_token().unwrap().get(),
            );
            let (other, last) = (
                shared.holder.replace(client),
                std::mem::replace(&mut shared.fencing, token),
            );
            world.state().require(
                "exclusion",
                other.is_none(),
                format_args!("clients {client} and {other:?}"),
            );
            world.state().require(
                "fencing",
                last < token,
                format_args!("{token} after {last}"),
            );
            let is_stored = world
                .state()
                .lock_at(0, "contended")
                .is_some_and(|it| it.0 == lease.token());
            world.state().require(
                "backing",
                is_stored,
                format_args!("the primary lacks the lease of {client}"),
            );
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
    while !matches!(
        *shared.lock().unwrap(),
        Shared { is_over: true, .. }
            | Shared {
                has_outage: true,
                ..
            }
    ) {
        let manager = manager(&world, 1);
        let settings = manager
            .lock("job")
            .configure(|it| it.attempts(1).operation_timeout(duration(1_000)));
        let result = settings.fencing("job:counter").acquire().await;

        let outage = (Exemption::Outage, shared.lock().unwrap().has_outage);
        let error = result.as_ref().err().map(ToString::to_string);
        world
            .state()
            .require_unless("job", error.is_none(), &[outage], format_args!("{error:?}"));

        if let Ok(lease) = result {
            let token = lease.fencing_token().unwrap().get();
            world.state().require(
                "fencing",
                fencing < token,
                format_args!("job {token} after {fencing}"),
            );
            fencing = token;
            pause(choices.within(0..=600)).await;
        }
        manager.close().await;
    }
}
