//! Fixed cases: what the sentinels are sent, how long calls take, and what can still give two holders.

use std::sync::Arc;

use futures_util::future::{join, join_all};
use redlock_claims::Claims;
use redlock_driver::{Config, Lease, Manager};

use super::behind_sentinels;
use crate::choices::{Choices, Millis, duration};
use crate::run::simulate;
use crate::scenario::{Client, ConnectionKind, Scenario};
use crate::slow::open_attempts::check_late_reply_wins;
use crate::world::handle::{World, pause};
use crate::world::queue::NAME;
use crate::world::runtime::{Simulated, manager};
use crate::world::sentinel::{SENTINELS, SentinelAccess};

pub(super) const LEADER: usize = SENTINELS.start + 1;

#[test]
fn idle_manager_and_its_queues_ask_each_sentinel_once_a_second_on_one_connection() {
    for access in [
        SentinelAccess::AllSentinels,
        SentinelAccess::OneSentinel,
        SentinelAccess::OtherNames,
    ] {
        play(access, 1, async |world| {
            let manager = connected(&world, 0).await;
            let queues: Vec<_> = (0..40)
                .map(|_| Claims::new(&manager, NAME).unwrap())
                .collect();
            join_all(
                queues
                    .iter()
                    .map(async |queue| queue.counts().await.unwrap()),
            )
            .await;
            // The queries for these calls must be over.
            pause(100).await;
            let before = commands(&world);
            pause(10_400).await;
            // Every tenth query also lists the replicas.
            assert_eq!(commands(&world) - before, 33);
            let state = world.state();
            assert_eq!(
                state
                    .links
                    .iter()
                    .filter(|link| SENTINELS.contains(&link.server))
                    .count(),
                3
            );
        });
    }
}

#[test]
fn busy_callers_share_queries_and_do_not_wait_for_them() {
    play(SentinelAccess::AllSentinels, 1, async |world| {
        let manager = connected(&world, 0).await;
        let (before, end) = (commands(&world), world.now() + 3_000);
        let call = async |number: u64| {
            while world.now() < end {
                let begun = world.now();
                manager.holder(format!("{number}")).await.unwrap();
                assert!(world.now() - begun <= 5, "{} ms", world.now() - begun);
            }
        };
        join_all((0..8).map(call)).await;
        assert!(
            commands(&world) - before <= 3 * 101,
            "{} commands",
            commands(&world) - before
        );
    });
}

#[test]
fn queries_do_not_pile_up_at_a_sentinel_that_stalls() {
    play(SentinelAccess::AllSentinels, 1, async |world| {
        let manager = connected(&world, 0).await;
        pause(1_500).await;
        let link = world
            .state()
            .links
            .iter()
            .position(|link| link.server == LEADER)
            .unwrap();
        let before = world.state().links[link].executed;
        world.state().freeze(LEADER, 3_000);
        for _ in 0..50 {
            manager.holder("a").await.unwrap();
            pause(10).await;
        }
        pause(3_000).await;
        // Three queries from the stall, and two after it, of which one has the three lists.
        let commands = world.state().links[link].executed - before;
        assert!(commands <= 8, "{commands} commands");
    });
}

#[test]
fn late_reply_wins_the_first_attempt_although_the_sentinels_are_late_too() {
    play(SentinelAccess::AllSentinels, 1, async |world| {
        let manager = connected(&world, 0).await;
        check_late_reply_wins(&world, &manager.lock("a")).await;
    });
}

#[test]
fn rare_call_takes_at_most_one_more_round_trip() {
    for distance in [1, 10, 30, 60, 125] {
        play(SentinelAccess::AllSentinels, distance, async move |world| {
            let manager = connected(&world, 0).await;
            let links = world.state().links.len();
            for number in 0..10 {
                pause(333).await;
                let begun = world.now();
                manager.holder(format!("{number}")).await.unwrap();
                let (took, round_trip) = (world.now() - begun, 2 * (distance + 1));
                assert!(
                    took <= round_trip + round_trip.saturating_sub(20),
                    "{took} ms at {distance} ms"
                );
            }
            let state = world.state();
            let is_replaced = state.links[links..]
                .iter()
                .any(|link| SENTINELS.contains(&link.server));
            assert!(
                !is_replaced,
                "a connection that works is replaced at {distance} ms"
            );
        });
    }
}

#[test]
fn silent_sentinel_delays_one_call_and_is_reported_until_it_is_back() {
    for access in [
        SentinelAccess::AllSentinels,
        SentinelAccess::OneSentinel,
        SentinelAccess::OtherNames,
    ] {
        play(access, 1, async |world| {
            let manager = connected(&world, 0).await;
            let missing = || {
                manager.health().nodes()[0]
                    .missing_sentinels()
                    .map(ToString::to_string)
            };
            assert_eq!(missing(), None);
            world.state().freeze(SENTINELS.start, 30_000);
            for number in 0..40 {
                pause(500).await;
                let begun = world.now();
                manager.holder("a").await.unwrap();
                assert!(
                    world.now() - begun <= if number == 0 { 40 } else { 10 },
                    "call {number}"
                );
            }
            assert!(
                missing().unwrap().contains("2:26379: no answer in time"),
                "{:?}",
                missing()
            );
            pause(11_000).await;
            assert_eq!(missing(), None);
        });
    }
}

#[test]
fn first_attempt_succeeds_beside_a_silent_sentinel() {
    for access in [
        SentinelAccess::AllSentinels,
        SentinelAccess::OneSentinel,
        SentinelAccess::OtherNames,
    ] {
        play(access, 15, async |world| {
            world.state().freeze(LEADER, 30_000);
            manager(&world, 0)
                .lock("a")
                .try_acquire()
                .await
                .unwrap()
                .release()
                .await
                .unwrap();
        });
    }
}

/// The client is blocked for two failovers, after which the primary has its first address again.
#[test]
fn reply_does_not_count_after_failovers_that_the_client_has_missed() {
    play(SentinelAccess::FewPermissions, 1, async |world| {
        let manager = connected(&world, 0).await;
        world.state().block(0, 30_000);
        world.state().replace_primary(None);
        world.state().failovers = 0;
        SENTINELS.for_each(|node| world.state().sentinel(node).epoch = 2);
        let lock = manager
            .lock("a")
            .configure(|it| it.operation_timeout(duration(40_000)).ttl(duration(90_000)));
        let error = lock.try_acquire().await.unwrap_err().to_string();
        assert!(error.contains("a failover is under way"), "{error}");
    });
}

#[test]
fn reply_of_a_primary_that_stalls_across_its_failover_does_not_count() {
    play(SentinelAccess::AllSentinels, 1, async |world| {
        let lock = connected(&world, 0)
            .await
            .lock("a")
            .configure(|it| it.operation_timeout(duration(3_000)));
        world.state().freeze(0, 2_000);
        let fail_over = async {
            pause(100).await;
            let mut state = world.state();
            state.replace_primary(None);
            SENTINELS.for_each(|node| {
                (state.sentinel(node).epoch, state.sentinel(node).primary) = (1, 1);
            });
        };
        let error = join(lock.try_acquire(), fail_over)
            .await
            .0
            .unwrap_err()
            .to_string();
        assert!(error.contains("a failover is under way"), "{error}");
    });
}

#[test]
fn two_holders_if_the_leader_cannot_be_asked_and_the_user_may_not_wait_for_replicas() {
    play(SentinelAccess::AllSentinels, 1, async |world| {
        let first = connected(&world, 0).await;
        world.state().replicas.forbidden = &["WAIT"];
        world.state().partition(0, vec![LEADER], 10_000);
        expect_two_holders(&world, &first, &[LEADER]).await;
    });
}

#[test]
fn two_holders_if_the_promoted_replica_is_behind() {
    play(SentinelAccess::AllSentinels, 1, async |world| {
        let first = connected(&world, 0).await;
        expect_two_holders(&world, &first, &[]).await;
    });
}

/// Lets `first` acquire at a primary whose writes do not reach the replica any more, and another client at that replica.
/// The sentinels in `informed` name the replica from the beginning, and the others afterwards.
async fn expect_two_holders(world: &World, first: &Manager<Simulated>, informed: &[usize]) {
    let switch = |node| {
        let mut state = world.state();
        (state.sentinel(node).epoch, state.sentinel(node).primary) = (1, 1);
    };
    world.state().replace_primary(None);
    informed.iter().copied().for_each(switch);
    let acquire = async |manager: &Manager<Simulated>| {
        manager
            .lock("a")
            .fencing(Arc::from("counter"))
            .configure(|settings| settings.fencing_by_clock(false))
            .try_acquire()
            .await
            .unwrap()
    };
    let one = acquire(first).await;
    SENTINELS.for_each(switch);
    let other = acquire(&manager(world, 1)).await;
    assert!([&one, &other].into_iter().all(Lease::is_valid));
    assert_eq!(one.fencing_token(), other.fencing_token());
}

pub(super) async fn connected(world: &World, client: usize) -> Manager<Simulated> {
    let manager = manager(world, client);
    manager
        .lock("first")
        .acquire_within(duration(10_000))
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    manager
}

fn commands(world: &World) -> u64 {
    SENTINELS
        .map(|node| world.state().sentinel(node).commands)
        .sum()
}

/// Runs a test with two clients that have the default settings, at this distance from all servers, without faults.
pub(super) fn play<F: Future<Output = ()> + Send + 'static>(
    access: SentinelAccess,
    distance: Millis,
    test: impl FnOnce(World) -> F,
) {
    play_at(access, [distance; SENTINELS.end], test);
}

/// The same with a distance for each server.
pub(super) fn play_at<F: Future<Output = ()> + Send + 'static>(
    access: SentinelAccess,
    distances: [Millis; SENTINELS.end],
    test: impl FnOnce(World) -> F,
) {
    let mut choices = Choices::new(0);
    let mut scenario = behind_sentinels(0, Scenario::choose(0, &mut choices), &mut choices);
    let mut client = || Client {
        config: Config::default(),
        connection: ConnectionKind::Stream,
        distances: distances.into(),
        ..scenario.client(&mut choices, 1, false)
    };
    scenario.clients = vec![client(), client()];
    (scenario.sentinels, scenario.timeout, scenario.has_scripts) = (Some(access), 500, true);
    (
        scenario.has_replicas,
        scenario.restart_guard,
        scenario.splits_bytes,
    ) = (false, None, false);
    scenario.faulty_nodes.clear();
    let violation = simulate(scenario, choices, false, |world, _| test(world)).violation;
    assert_eq!(violation, None, "{access:?}");
}
