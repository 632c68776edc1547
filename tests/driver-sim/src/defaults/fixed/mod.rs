//! Plays fixed scenarios with the default settings.

mod address;
mod counters;
mod gaps;
mod late_replica;
mod limited_servers;
mod partition;
mod pauses;
mod queue_calls;
mod writes;

use std::fmt::Debug;

use futures_util::future::join;
use redlock_claims::Claims;
use redlock_driver::{Lease, Lock};

use super::faults::{GUARD, TOLD_WITHIN};

use super::{Deployment, Workload, choose};
use crate::choices::{Choices, Millis, duration};
use crate::run::simulate;
use crate::scenario::{ConnectionKind, NodeFault, Scenario};
use crate::world::cache::{Policy, WITH_ROOM};
use crate::world::handle::{World, pause};
use crate::world::queue::NAME;
use crate::world::runtime::{Simulated, manager};

#[test]
fn crash_gives_no_item_to_two_workers() {
    play_everywhere(async |world, server| {
        let [first, second] = [0, 1].map(|it| Claims::new(&manager(&world, it), NAME).unwrap());
        first.add("item", "").await.unwrap();
        world.state().take_snapshot(server);
        let claim = first.try_claim().await.unwrap().unwrap();

        world.state().restart_from_snapshot(server, 100);
        pause(200).await;

        let rival = second.claim_within(duration(3 * GUARD)).await;
        let rival = rival.unwrap().expect("the item is handed out again");
        require(&world, "exclusion", !claim.is_valid());
        rival.complete().await.unwrap();
    });
}

#[test]
fn crash_with_the_key_of_an_earlier_holder_costs_no_lease() {
    play_everywhere(async |world, server| {
        let [first, second] = [0, 1].map(|client| lock(&world, client));
        let earlier = first.acquire().await.unwrap();
        world.state().take_snapshot(server);
        earlier.release().await.unwrap();

        pause(1_000).await;
        let lease = second.acquire().await.unwrap();
        world.state().restart_from_snapshot(server, 100);

        // That includes a renewal.
        pause(12_000).await;
        require(&world, "lost", lease.is_valid());
        require_ok(&world, lease.release().await);
        require_ok(&world, first.try_acquire().await);
    });
}

#[test]
fn crash_before_an_early_extension_costs_no_lease() {
    play_everywhere(async |world, server| {
        let lease = lock(&world, 0).acquire().await.unwrap();
        world.state().restart_empty(server, 50);

        pause(300).await;
        require_ok(&world, lease.extend(duration(30_000)).await);
    });
}

#[test]
fn crash_costs_no_lease_of_any_age() {
    play_everywhere(async |world, server| {
        let manager = manager(&world, 0);
        let mut leases = Vec::new();
        for number in 0..1_500 {
            leases.push(
                manager
                    .lock(format!("{{a}}{number}"))
                    .acquire()
                    .await
                    .unwrap(),
            );
        }

        world.state().restart_empty(server, 50);
        pause(2 * GUARD).await;
        require(&world, "lost", leases.iter().all(Lease::is_valid));
    });
}

#[test]
fn new_process_is_no_second_holder_after_a_short_eviction() {
    play_everywhere(async |world, server| {
        world.state().limit_memory(Policy::VolatileLru);
        let lease = lock(&world, 0).acquire().await.unwrap();
        evict_for_a_second(&world, server).await;

        acquire_as_only_holder(&world, &lock(&world, 1), &lease, 2 * GUARD).await;
    });
}

#[test]
fn waiter_with_a_short_ttl_is_no_second_holder_after_a_short_eviction() {
    play_everywhere(async |world, server| {
        world.state().limit_memory(Policy::VolatileLru);
        let lease = lock(&world, 0).acquire().await.unwrap();

        let waiter = lock(&world, 1).ttl(duration(3_000));
        let evict = async {
            pause(1_000).await;
            evict_for_a_second(&world, server).await;
        };
        join(
            acquire_as_only_holder(&world, &waiter, &lease, 40_000),
            evict,
        )
        .await;
    });
}

#[test]
fn holder_is_told_of_a_flush_within_a_second() {
    play_everywhere(async |world, server| {
        let lease = lock(&world, 0).acquire().await.unwrap();
        pause(1_000).await;

        world.state().flush(server);
        pause(TOLD_WITHIN).await;

        require(&world, "told", !lease.is_valid());
        require_ok(&world, lock(&world, 1).acquire().await);
    });
}

#[test]
fn cache_is_not_refused_for_an_eviction_that_is_long_over() {
    play_everywhere(async |world, server| {
        world.state().limit_memory(Policy::VolatileLru);
        let lock = lock(&world, 0);
        lock.acquire().await.unwrap().release().await.unwrap();

        evict_for_a_second(&world, server).await;
        pause(40_000).await;

        require_ok(&world, lock.try_acquire().await);
    });
}

#[test]
fn nearly_full_cache_that_has_never_evicted_is_not_refused() {
    play_everywhere(async |world, server| {
        world.state().limit_memory(Policy::AllKeysLru);
        world.state().fill_cache(server, 91);

        require_ok(&world, lock(&world, 0).try_acquire().await);

        let queue = Claims::new(&manager(&world, 1), NAME).unwrap();
        require_ok(&world, queue.add("item", "").await);
    });
}

#[test]
fn replica_confirms_for_a_user_without_info() {
    play(&[Deployment::Plain], async |world, server| {
        world.state().servers[server].forbidden = &["INFO"];

        acquire_in_failover(&world, &lock(&world, 0)).await;
    });
}

#[test]
fn replica_confirms_two_minutes_after_two_broken_dials() {
    play(&[Deployment::Plain], async |world, _| {
        let lock = lock(&world, 0);
        break_two_dials(&world, &lock).await;

        pause(120_000).await;
        acquire_in_failover(&world, &lock).await;
    });
}

#[test]
fn replica_confirms_on_a_connection_from_before_the_promotion() {
    play(&[Deployment::Plain], async |world, server| {
        let lock = lock(&world, 0);
        world
            .state()
            .begin_fault(NodeFault::ReadOnly, server, 1_000);
        lock.try_acquire().await.unwrap_err();
        pause(1_000).await;

        acquire_in_failover(&world, &lock).await;
    });
}

/// Makes the first call of a manager, whose first two connections break at their `INFO`.
async fn break_two_dials(world: &World, lock: &Lock<Simulated>) {
    let break_dials = async {
        for _ in 0..2 {
            while !world.state().links.iter().any(|it| it.carries_info()) {
                pause(1).await;
            }
            world.state().begin_fault(NodeFault::KillClients, 0, 0);
        }
    };
    let (lease, ()) = join(lock.acquire(), break_dials).await;
    lease.unwrap().release().await.unwrap();
}

/// Lets a lock be acquired while the replica is cut off, and lets a rival ask after the failover.
async fn acquire_in_failover(world: &World, first: &Lock<Simulated>) {
    // The first call may cause a dial. No replica confirms a release, so the test passes it on.
    first.acquire().await.unwrap().release().await.unwrap();
    pause(20).await;
    world.state().synchronize(0);

    world.state().begin_fault(NodeFault::Failover, 0, 200);
    let (lease, ()) = join(first.try_acquire(), pause(201)).await;

    // The user of the rival has all permissions, so it sees that the server needs no guard.
    world.state().servers[0].forbidden = &[];
    let rival = lock(world, 1).acquire_within(duration(GUARD)).await;

    let holders = [lease, rival].map(|it| it.ok().filter(Lease::is_valid));
    let holders = holders.iter().flatten().count();
    require(world, "exclusion", holders < 2);
    require(world, "progress", holders > 0);
}

/// Requires that a rival gets the lock in time, and only when the `first` lease has ended.
async fn acquire_as_only_holder(
    world: &World,
    rival: &Lock<Simulated>,
    first: &Lease<Simulated>,
    patience: Millis,
) {
    let second = require_ok(world, rival.acquire_within(duration(patience)).await);
    require(world, "exclusion", second.is_none() || !first.is_valid());
}

async fn evict_for_a_second(world: &World, server: usize) {
    world.state().evict(server);
    pause(1_000).await;
    world.state().fill_cache(server, WITH_ROOM);
}

/// Makes a manager, and returns its lock for the first resource.
fn lock(world: &World, client: usize) -> Lock<Simulated> {
    manager(world, client).lock(world.scenario.resources[0])
}

#[track_caller]
fn require(world: &World, check: &'static str, holds: bool) {
    let place = std::panic::Location::caller();
    world.state().require(check, holds, format_args!("{place}"));
}

/// Fails the check `progress` unless a call has succeeded.
fn require_ok<T>(world: &World, result: Result<T, impl Debug>) -> Option<T> {
    if let Err(error) = &result {
        world
            .state()
            .require("progress", false, format_args!("{error:?}"));
    }
    result.ok()
}

fn play_everywhere<F>(test: impl Fn(World, usize) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    play(&Deployment::ALL, test);
}

/// Runs a test, which gets the number of the primary.
fn play<F>(deployments: &[Deployment], test: impl Fn(World, usize) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    play_cases(deployments.iter().copied(), calm_scenario, |world, _| {
        let server = world.state().primary();
        test(world, server)
    });
}

/// Runs a test for each case, in the scenario of that case. Fails with all violations, and with the
/// trace of the first.
fn play_cases<C: Copy + Debug, F>(
    cases: impl IntoIterator<Item = C>,
    scenario: impl Fn(C, &mut Choices) -> Scenario,
    test: impl Fn(World, C) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let run = |case, traces| {
        let mut choices = Choices::new(0);
        let scenario = scenario(case, &mut choices);
        simulate(scenario, choices, traces, |world, _| test(world, case))
    };

    let mut first_trace = None;
    let mut violations = Vec::new();
    for case in cases {
        if let Some((check, message)) = run(case, false).violation {
            violations.push(format!("{case:?}: {check} {message}"));
            first_trace = first_trace.or_else(|| run(case, true).trace);
        }
    }

    let trace = first_trace.unwrap_or_default();
    assert!(violations.is_empty(), "{trace}\n{}", violations.join("\n"));
}

/// Makes a scenario without random faults, with one primary, its replica and two clients.
pub(super) fn calm_scenario(deployment: Deployment, choices: &mut Choices) -> Scenario {
    let mut scenario = Scenario {
        nodes: 1,
        has_replicas: true,
        has_scripts: true,
        faulty_nodes: Vec::new(),
        command_faults: Vec::new(),
        follower: None,
        ..choose(0, deployment, Workload::Locks, choices)
    };

    scenario.clients.truncate(2);
    for client in &mut scenario.clients {
        client.connection = ConnectionKind::Stream;
        client.distances.fill(2);
    }
    scenario
}
