//! Fixed cases in which a sentinel cannot be asked, so that replicas must confirm the replies of the primary.

use std::assert_matches;

use redlock_core::Problem;
use redlock_driver::{Error, Lease, Manager, Outcome, Renewal};

use super::fixed::{LEADER, connected, play, play_at};
use crate::choices::{Millis, duration};
use crate::world::handle::{World, pause};
use crate::world::runtime::{Simulated, manager};
use crate::world::sentinel::{SENTINELS, SentinelAccess};

const FOR_EVER: Millis = 1_000_000;

#[test]
fn new_process_gets_no_lease_from_the_old_primary_at_any_distance_of_the_leader() {
    for access in SentinelAccess::ALL
        .iter()
        .copied()
        .filter(|it| *it != SentinelAccess::LoadBalancer)
    {
        for distance in [1, 30, 50, 100, 400] {
            play_at(access, [1, 1, 1, distance, 1], async move |world| {
                promote_unnoticed(&world);
                let lease = manager(&world, 0).lock("a").try_acquire().await;
                assert_lacks_evidence(lease);
            });
        }
    }
}

#[test]
fn call_without_evidence_names_the_sentinel_and_the_replica() {
    play(SentinelAccess::AllSentinels, 1, async |world| {
        let manager = connected(&world, 0).await;
        world.state().partition(0, vec![LEADER], FOR_EVER);
        promote_unnoticed(&world);
        pause(100).await;
        let error = manager
            .lock("a")
            .try_acquire()
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("sentinel node3:26379") && error.contains("replica primary1:6379"),
            "{error}"
        );
        assert!(!error.contains("spare"), "{error}");
    });
}

#[test]
fn holder_loses_its_lease_in_a_zone_that_is_cut_off_with_one_sentinel() {
    for access in SentinelAccess::ALL.iter().copied() {
        play(access, 1, async |world| {
            let lock = connected(&world, 0)
                .await
                .lock("a")
                .auto_renew(Renewal::ThirdOfTtl);
            let lease = lock.acquire().await.unwrap();
            pause(9_000).await;
            {
                let mut state = world.state();
                state.partition(0, vec![LEADER, LEADER + 1], FOR_EVER);
                state.replace_primary(None);
                (
                    state.replicas.unreachable_at[0],
                    state.replicas.is_former_alone,
                ) = ([Some(state.now); 2], true);
            }
            pause(21_000).await;
            assert!(!lease.is_valid());
            assert_lacks_evidence(lock.try_acquire().await);
        });
    }
}

/// Without `SENTINEL MYID`, the first sentinel is reached under two names.
#[test]
fn sentinel_with_two_names_is_no_majority() {
    play(SentinelAccess::OtherNames, 1, async |world| {
        world.state().replicas.forbidden = &["MYID"];
        let manager = connected(&world, 0).await;
        pause(1_000).await;
        world
            .state()
            .partition(0, vec![LEADER, LEADER + 1], FOR_EVER);
        world.state().replicas.unreachable_at[0] = [Some(0); 2];
        promote_unnoticed(&world);
        pause(10_000).await;
        assert_lacks_evidence(manager.lock("a").try_acquire().await);
        assert!(manager.health().nodes()[0].missing_sentinels().is_some());
    });
}

/// `WAIT 1` succeeds, because the primary reaches the replica that the sentinels do not reach.
#[test]
fn replica_that_is_left_out_does_not_confirm_for_another() {
    play(SentinelAccess::AllSentinels, 1, async |world| {
        let manager = connected(&world, 0).await;
        world.state().partition(0, vec![LEADER], FOR_EVER);
        world.state().replicas.unreachable_at = [[None, Some(0)]; 3];
        pause(10_000).await;
        cycle(&manager).await;
        promote_unnoticed(&world);
        assert_lacks_evidence(manager.lock("a").try_acquire().await);
    });
}

#[test]
fn leases_go_on_without_a_sentinel_a_replica_both_or_all_sentinels() {
    for (sentinels, has_spare) in [(1, true), (0, false), (1, false), (3, true)] {
        for distance in [1, 15] {
            play(SentinelAccess::Login, distance, async move |world| {
                let manager = connected(&world, 0).await;
                let held = manager
                    .lock("held")
                    .auto_renew(Renewal::ThirdOfTtl)
                    .acquire()
                    .await
                    .unwrap();
                pause(9_900).await;
                SENTINELS
                    .take(sentinels)
                    .for_each(|node| world.state().freeze(node, FOR_EVER));
                if sentinels == SENTINELS.len() {
                    // Without a sentinel, the connection to the primary is not replaced.
                    world.state().disturb_node(0, FOR_EVER);
                }
                let now = world.now();
                world.state().replicas.spare_frozen_at = (!has_spare).then_some(now);
                manager
                    .lock("first")
                    .acquire()
                    .await
                    .unwrap()
                    .release()
                    .await
                    .unwrap();
                // Connections are replaced meanwhile.
                for _ in 0..50 {
                    pause(1_400).await;
                    let begun = world.now();
                    cycle(&manager).await;
                    assert!(
                        world.now() - begun <= 8 * (distance + 1),
                        "{} ms",
                        world.now() - begun
                    );
                }
                assert!(held.is_valid());
            });
        }
    }
}

#[test]
fn held_lease_is_renewed_and_new_ones_wait_until_the_old_primary_is_a_replica() {
    play(SentinelAccess::AllSentinels, 1, async |world| {
        let manager = connected(&world, 0).await;
        let held = manager
            .lock("held")
            .auto_renew(Renewal::ThirdOfTtl)
            .acquire()
            .await
            .unwrap();
        world.state().freeze(LEADER, FOR_EVER);
        world.state().replace_primary(None);
        for node in SENTINELS {
            let mut state = world.state();
            (state.sentinel(node).epoch, state.sentinel(node).primary) = (1, 1);
        }
        pause(60_000).await;
        let lock = manager.lock("a");
        let next = world.spawn(async move { drop(lock.acquire().await.unwrap()) });
        pause(20_000).await;
        assert!(held.is_valid() && !next.is_finished());
        world.state().demote_former_primary();
        next.await.unwrap();
    });
}

#[test]
fn user_who_may_not_ask_for_replicas_gets_leases_beside_a_silent_sentinel() {
    for forbidden in [&["WAIT"][..], &["REPLICAS"], &["WAIT", "REPLICAS"]] {
        play(SentinelAccess::AllSentinels, 1, async move |world| {
            world.state().replicas.forbidden = forbidden;
            world.state().replicas.spare_frozen_at = Some(0);
            world.state().freeze(LEADER, FOR_EVER);
            let manager = manager(&world, 0);
            cycle(&manager).await;
            let missing = manager.health().nodes()[0]
                .missing_sentinels()
                .unwrap()
                .to_string();
            assert!(missing.contains("NOPERM"), "{missing}");
        });
    }
}

#[test]
fn stale_sentinels_cost_a_new_process_no_time_even_beside_a_stale_replica() {
    play(SentinelAccess::AllSentinels, 1, async |world| {
        SENTINELS.for_each(|node| world.state().sentinel(node).stale = 12);
        world.state().replicas.spare_frozen_at = Some(0);
        pause(60_000).await;
        let (begun, manager) = (world.now(), manager(&world, 0));
        cycle(&manager).await;
        manager.close().await;
        assert!(world.now() - begun <= 35, "{} ms", world.now() - begun);
    });
}

/// The `WAIT` behind the release outlasts the timeout of the manager.
#[test]
fn close_repeats_the_release_of_a_lock_with_a_long_timeout_after_an_unnoticed_failover() {
    play(SentinelAccess::AllSentinels, 1, async |world| {
        world.state().partition(0, vec![LEADER], FOR_EVER);
        let manager = connected(&world, 0).await;
        let lease = manager
            .lock("a")
            .configure(|it| it.operation_timeout(duration(3_000)))
            .acquire()
            .await
            .unwrap();

        promote_unnoticed(&world);
        drop(lease);
        let closing = world.spawn(async move { manager.close().await });

        pause(1_100).await;
        for node in SENTINELS {
            let mut state = world.state();
            state.sentinel(node).epoch = 1;
            state.sentinel(node).primary = 1;
        }
        closing.await.unwrap();
        assert_eq!(world.state().lock_at(0, "a"), None);
    });
}

#[test]
fn caller_that_waits_for_a_replica_sends_few_queries() {
    play(SentinelAccess::AllSentinels, 1, async |world| {
        world.state().partition(0, vec![LEADER], FOR_EVER);
        world.state().replace_primary(None);
        for node in SENTINELS {
            let mut state = world.state();
            state.sentinel(node).epoch = 1;
            state.sentinel(node).primary = 1;
        }
        let lock = manager(&world, 0).lock("a");

        let commands = || world.state().sentinel(SENTINELS.start).commands;
        let before = commands();
        assert!(lock.acquire_within(duration(10_000)).await.is_err());

        let sent = commands() - before;
        assert!(sent <= 150, "{sent} commands");
    });
}

/// Lets the leader promote the replica. The other sentinels do not hear of it.
fn promote_unnoticed(world: &World) {
    let mut state = world.state();
    state.sentinel(LEADER).failover = Some("wait_promotion");
    state.replace_primary(None);
}

async fn cycle(manager: &Manager<Simulated>) {
    manager
        .lock("a")
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
}

/// Checks that an acquire has failed because of a failover that is reported, or not ruled out.
#[track_caller]
fn assert_lacks_evidence(result: Result<Lease<Simulated>, Error>) {
    let Err(Error::NotAcquired(failure)) = result else {
        panic!("{result:?}")
    };
    let Outcome::Fault(fault) = &failure.quorum.nodes[0].outcome else {
        panic!("{failure}")
    };

    let problem = fault.cause().problem();
    assert_matches!(
        problem,
        Problem::Unconfirmed | Problem::Failover,
        "{problem:?}: {failure}"
    );
}
