//! Runs managers on a Redis Cluster, while primaries are replaced and slots move.

mod lost_replies;
mod probes;
mod stale_maps;

use futures_util::future::{join, join_all};
use redlock_driver::{Config, Error, Lock};

use crate::choices::{Choices, Millis, duration};
use crate::coverage::Situation;
use crate::defaults::{self, Deployment, Workload};
use crate::run::{self, simulate};
use crate::scenario::{Client, ConnectionKind, Scenario};
use crate::seeds::run_seeds;
use crate::slow::open_attempts::check_late_reply_wins;
use crate::steady;
use crate::world::cluster::events::{self, ClusterEvent};
use crate::world::cluster::{MEMBERS, Redirect};
use crate::world::handle::{World, pause};
use crate::world::runtime::{Simulated, manager};
use crate::world::state::Report;

/// They have the slot of the fencing counter, so each kind of lock can have any of them.
const RESOURCES: &[&str] = &[
    "{a}1", "{a}2", "{a}3", "{a}4", "{a}5", "{a}6", "{a}7", "{a}8", "{a}9",
];

#[test]
fn random_calls_pass_all_checks() {
    let run = |seed, traces| {
        let (scenario, choices) = random_scenario(seed);
        simulate(scenario, choices, traces, run::phases)
    };
    let waking = [Situation::WokenByRelease, Situation::ServedInOrder].map(Situation::name);
    let events = ClusterEvent::ALL.iter().map(|event| event.name());
    run_seeds(
        "cluster-calls",
        run,
        120,
        Redirect::ALL
            .iter()
            .map(|redirect| redirect.name())
            .chain(events)
            .chain(waking)
            .chain(defaults::expected(Deployment::Cluster, Workload::Locks)),
    );
}

#[test]
fn late_reply_wins_the_first_attempt() {
    for seed in [0, 1] {
        play(seed, &[500], async |world| {
            let lock = manager(&world, 0).lock(world.scenario.resources[0]);
            check_late_reply_wins(&world, &lock).await;
        });
    }
}

#[test]
fn steady_users_are_served() {
    let run = |seed, traces| {
        let mut choices = Choices::new(seed);
        let scenario = on_cluster(steady::scenario(seed, 90_000, &mut choices), &mut choices);
        simulate(scenario, choices, traces, steady::phases)
    };
    run_seeds(
        "cluster-steady",
        run,
        8,
        [Redirect::Moved.name()].into_iter(),
    );
}

/// `CLUSTER FAILOVER` pauses the old primary, which is not the first to hear of its successor. In half of the runs, the
/// client is blocked when the redirect arrives.
#[test]
fn call_that_a_planned_failover_has_paused_follows_its_redirect() {
    let cases = [false, true]
        .map(|is_blocked| (0..1_200).step_by(10).map(move |after| (is_blocked, after)));
    for (seed, (is_blocked, promoted_after)) in (0..).zip(cases.into_iter().flatten()) {
        play(seed, &[5_000], async move |world| {
            let lease = manager(&world, 0).lock("{a}1").acquire().await.unwrap();
            let (late_by, owners) = (150, [1, 2, 4, 1]);
            let until = world.now() + promoted_after + late_by;
            world.state().fail_member(0, ClusterEvent::Frozen, until);
            let promote = async {
                pause(promoted_after).await;
                world.state().clusters[0].owners = owners;
                world.state().clusters[0].views.fill(owners);
                if is_blocked {
                    pause(late_by).await;
                    world.state().block(0, 500);
                }
            };
            let (released, ()) = join(lease.release(), promote).await;
            assert!(
                released.is_ok(),
                "promoted after {promoted_after} ms, blocked: {is_blocked}: {released:?}"
            );
        });
    }
}

#[test]
fn slow_primary_that_gets_another_name_is_not_left() {
    play(0, &[5_000], async |world| {
        let lease = manager(&world, 0).lock("{a}1").acquire().await.unwrap();
        world.state().clusters[0].has_other_names = true;
        world
            .state()
            .fail_member(0, ClusterEvent::Frozen, world.now() + 2_000);
        lease.release().await.unwrap();
    });
}

#[test]
fn idle_client_repeats_a_release_that_a_failover_has_undone() {
    for event in [
        ClusterEvent::Killed,
        ClusterEvent::Frozen,
        ClusterEvent::Gone,
    ] {
        play(1, &[500], async move |world| {
            let lock = manager(&world, 0).lock("{a}1");
            cycle(&lock).await.unwrap();
            pause(3_000).await;
            events::play(&world, event, 0, 15_000, &mut Choices::new(0)).await;
            pause(1_500).await;
            assert_eq!(world.state().lock_at(0, "{a}1"), None, "{event:?}");
        });
    }
}

#[test]
fn idle_holder_extends_right_after_its_silent_primary_is_replaced() {
    for event in [ClusterEvent::Frozen, ClusterEvent::Gone] {
        play(1, &[500], async move |world| {
            let lease = manager(&world, 0).lock("{a}1").acquire().await.unwrap();
            pause(3_000).await;
            events::play(&world, event, 0, 200, &mut Choices::new(0)).await;
            pause(3_500).await;

            let extended = lease.extend(duration(120_000)).await;
            assert!(extended.is_ok(), "{event:?}: {extended:?}");
        });
    }
}

#[test]
fn waiters_are_woken_after_their_slot_has_moved() {
    play(0, &[500; 8], async |world| {
        let lease = manager(&world, 0).lock("{a}1").acquire().await.unwrap();
        let wait = async |client| {
            let lock = manager(&world, client)
                .lock("{a}1")
                .configure(|it| it.retry_delay(duration(5_000)));
            drop(lock.acquire_within(duration(HOUR)).await.unwrap());
        };
        let release = async {
            pause(1_000).await;
            events::play(&world, ClusterEvent::SlotMoves, 0, 0, &mut Choices::new(0)).await;
            pause(2_000).await;
            drop(lease);
            world.now()
        };
        let (released_at, _) = join(release, join_all((1..8).map(wait))).await;
        let took = world.now() - released_at;
        assert!(
            took < 7 * 120,
            "7 waiters, each at most 15 ms away, were served in {took} ms"
        );
    });
}

#[test]
fn frozen_shard_does_not_use_up_the_limits_of_others() {
    play(0, &[60_000], async |world| {
        let manager = manager(&world, 0);
        cycle(&manager.lock("{a}")).await.unwrap();
        world.state().fail_member(0, ClusterEvent::Frozen, HOUR);
        let locks = (0..5_000).map(|number| manager.lock(format!("{{a}}{number}")));
        let mut calls: Vec<_> = locks
            .map(|lock| tokio::spawn(async move { cycle(&lock).await }))
            .collect();
        pause(1_000).await;
        cycle(&manager.lock("{b}")).await.unwrap();
        let refused = calls.pop().unwrap().await.unwrap().unwrap_err().to_string();
        assert!(
            refused.contains("no answer in time: shard member:1"),
            "{refused}"
        );
    });
}

#[test]
fn dropped_manager_stops_asking_about_a_dead_shard() {
    play(0, &[500], async |world| {
        world.state().fail_member(0, ClusterEvent::Killed, HOUR);
        let refused = cycle(&manager(&world, 0).lock("{a}"))
            .await
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("shard member:1: connection refused"),
            "{refused}"
        );
        pause(200_000).await;
        assert_eq!(world.state().tasks, 0);
    });
}

#[test]
fn cluster_that_works_is_asked_twice_in_twenty_seconds() {
    play(0, &[500], async |world| {
        let lock = manager(&world, 0).lock("{a}").auto_renew(duration(10_000));
        let _lease = lock.acquire().await.unwrap();
        pause(200_000).await;
        let asked = world.state().clusters[0].queries;
        assert!(asked <= 1 + 2 * 10, "{asked} times");
    });
}

const HOUR: Millis = 3_600_000;

/// Chooses a scenario on a cluster.
pub(crate) fn random_scenario(seed: u64) -> (Scenario, Choices) {
    let draw = |seed, choices: &mut Choices| on_cluster(Scenario::choose(seed, choices), choices);
    defaults::alternate(seed, Deployment::Cluster, Workload::Locks, draw)
}

/// Puts the clients of a scenario on a cluster.
pub(crate) fn on_cluster(mut scenario: Scenario, choices: &mut Choices) -> Scenario {
    (scenario.is_cluster, scenario.nodes, scenario.has_scripts) = (true, 1, true);
    for resource in scenario
        .habits
        .iter_mut()
        .flat_map(|(_, habit)| &mut habit.resources)
    {
        *resource = RESOURCES[scenario
            .resources
            .iter()
            .position(|it| *it == &**resource)
            .unwrap()]
        .into();
    }
    scenario.resources = &RESOURCES[..scenario.resources.len()];
    scenario.faulty_nodes = vec![0];
    scenario.node_faults.clear();
    // An operation may need a map and a redirect, each with a new connection.
    let farthest = (scenario.timeout / 40).max(2) - 1;
    for client in &mut scenario.clients {
        client.distances = (0..2 * MEMBERS)
            .map(|_| choices.within(1..=farthest))
            .collect();
        if client.connection == ConnectionKind::Own {
            client.connection = ConnectionKind::Stream;
        }
    }
    scenario
}

/// Makes a cluster whose commands have no faults, and a client for each of these operation timeouts.
fn calm_cluster(seed: u64, timeouts: &[Millis], choices: &mut Choices) -> Scenario {
    let has_replicas = seed % 2 == 1;
    let client = |timeout: &Millis| {
        // No key expires within a run, so each one that is left behind is found.
        let settings = Config::builder()
            .ttl(duration(120_000))
            .operation_timeout(duration(*timeout));
        let config = settings.replicas(has_replicas.into()).build().unwrap();
        Client {
            config,
            ..Scenario::choose(seed, choices).clients.remove(0)
        }
    };
    let scenario = Scenario {
        clients: timeouts.iter().map(client).collect(),
        timeout: 620,
        ttl: 120_000,
        has_replicas,
        has_second_replica: false,
        restart_guard: None,
        splits_bytes: false,
        command_faults: Vec::new(),
        focus: None,
        ..Scenario::choose(seed, choices)
    };
    on_cluster(scenario, choices)
}

/// Runs a fixed test on a [`calm_cluster`].
fn play<F: Future<Output = ()> + Send + 'static>(
    seed: u64,
    timeouts: &[Millis],
    test: impl FnOnce(World) -> F,
) {
    let mut choices = Choices::new(seed);
    let scenario = calm_cluster(seed, timeouts, &mut choices);
    let Report { violation, .. } = simulate(scenario, choices, false, |world, _| test(world));
    assert_eq!(violation, None, "seed {seed}");
}

async fn cycle(lock: &Lock<Simulated>) -> Result<(), Error> {
    lock.try_acquire().await?.release().await
}
