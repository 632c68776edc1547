//! A caller that waits behind a long holder sends few commands, and takes over at once.

use std::assert_matches;

use futures_util::future::join;
use redlock_driver::{Error, Renewal};

use crate::choices::duration;
use crate::scenario::Scenario;
use crate::several::setup::{HOUR, attempts, hold, names, simulate, simulate_with, timed};
use crate::world::handle::{World, pause};
use crate::world::history::Role;
use crate::world::link::Link;

/// Returns the most commands that one node has executed for a client.
fn commands(world: &World, client: usize) -> u64 {
    most_at_one_node(world, client, |link| link.executed)
}

/// Adds up a figure of the client's links to each node, and returns the highest sum.
fn most_at_one_node(world: &World, client: usize, figure: fn(&Link) -> u64) -> u64 {
    let state = world.state();
    let at = |node| {
        state
            .links
            .iter()
            .filter(|it| (it.client, it.node) == (client, node))
            .map(figure)
            .sum()
    };
    (0..world.scenario.nodes).map(at).max().unwrap()
}

#[test]
fn standby_is_quiet_and_takes_over_after_a_release_or_an_expiry() {
    for (nodes, is_released) in [(1, true), (1, false), (3, true), (3, false)] {
        simulate(nodes, 2, 1, async |world, managers| {
            let lease = managers[0]
                .lock("leader")
                .ttl(duration(300_000))
                .acquire()
                .await
                .unwrap();
            let holder = async {
                pause(240_000).await;
                let sent = most_at_one_node(world, 1, |it| it.executed - it.periodic_infos);

                // An `INFO` follows an attempt, at most once in 8 s.
                let infos = most_at_one_node(world, 1, |it| it.periodic_infos);
                assert!(infos <= 240 / 8, "{infos} times");

                if is_released {
                    lease.release().await.unwrap();
                } else {
                    pause(60_000).await;
                }
                (sent, world.now())
            };
            let standby = async {
                let _lease = managers[1]
                    .lock("leader")
                    .acquire_within(HOUR)
                    .await
                    .unwrap();
                world.now()
            };
            let ((sent, freed_at), acquired_at) = join(holder, standby).await;
            println!(
                "{nodes} nodes: {sent} commands in 240 s, freed at {freed_at}, acquired at {acquired_at}"
            );
            assert!(sent <= 360 + 24 * (nodes as u64 - 1) && acquired_at <= freed_at + 10);
        });
    }
}

#[test]
fn standby_without_a_line_is_not_held_back_by_renewals() {
    let without_scripts = |scenario: &mut Scenario| scenario.has_scripts = false;
    for held_for in (60_000..62_000).step_by(130) {
        simulate_with(without_scripts, 1, 2, 1, async |world, managers| {
            let lock = |client: usize| {
                managers[client]
                    .lock("leader")
                    .ttl(duration(6_000))
                    .auto_renew(Renewal::ThirdOfTtl)
            };
            let mut lease = lock(0).acquire().await.unwrap();
            let holder = async {
                // The standby loses two races first, so its next failure is followed by a backoff.
                for _ in 0..2 {
                    pause(1_000).await;
                    drop(lease);
                    lease = lock(0).try_acquire().await.unwrap();
                }
                pause(held_for).await;
                lease.release().await.unwrap();
                world.now()
            };
            let (released_at, acquired) = join(holder, lock(1).acquire_within(HOUR)).await;
            let late = world.now() - released_at;
            assert!(
                acquired.is_ok() && late <= 10,
                "{late} ms after a lease of {held_for} ms: {acquired:?}"
            );
        });
    }
}

#[test]
fn caller_of_several_resources_is_quiet_beside_an_old_key() {
    let at_distances = |scenario: &mut Scenario| scenario.clients[1].distances = vec![1, 5, 15];
    for old in 0..3 {
        simulate_with(at_distances, 3, 2, 1, async |world, managers| {
            let _held = hold(&managers[0], &["a".to_owned(), "b".to_owned()]).await;
            pause(10).await;
            for node in (0..3).filter(|node| *node != old) {
                let mut state = world.state();
                let now = state.instant();
                state.servers[node].memory.remove(now, "a");
            }
            assert!(
                managers[1]
                    .lock_all(["a", "b"])
                    .acquire_within(duration(10_000))
                    .await
                    .is_err()
            );
            assert!(
                attempts(world) < 15,
                "{} attempts with an old key at node {old}",
                attempts(world)
            );
        });
    }
}

#[test]
fn caller_of_several_resources_is_quiet_if_a_release_leaves_an_old_key() {
    simulate(3, 2, 1, async |world, managers| {
        let first = hold(&managers[0], &["b".to_owned()]).await;
        let both = managers[1].lock_all(["a", "b"]);
        world.spawn(async move { drop(both.acquire_within(HOUR).await) });
        pause(500).await;
        let _second = hold(&managers[0], &["a".to_owned()]).await;
        pause(10).await;
        let now = world.state().instant();
        world.state().servers[0].memory.remove(now, "a");
        world.state().servers[1].has_old_keys_until = 10_000;
        drop(first);
        pause(5_000).await;
        assert!(attempts(world) < 15, "{} attempts", attempts(world));
    });
}

#[test]
fn renewal_of_a_place_that_is_executed_after_a_stall_delays_no_standby() {
    // Without TLS, a new connection would take the call that leaves the line during the stall.
    let with_tls =
        |it: &mut Scenario| (it.slowness.look_up, it.slowness.handshake) = (Some(0), Some(2));
    simulate_with(with_tls, 1, 3, 1, async |world, managers| {
        let held = hold(&managers[0], &["a".to_owned()]).await;
        let impatient = managers[1].lock("a");
        world.spawn(async move { drop(impatient.acquire_within(duration(3_000)).await) });
        pause(500).await;
        world.state().freeze(0, 8_000);
        // This call times out before the renewal, so that nothing more is written behind that on its connection.
        let (failed_after, lease) = timed(world, managers[1].lock("b").try_acquire()).await;
        assert!(lease.is_err());
        pause(8_050 - failed_after).await;
        let standby = managers[2].lock("a");
        let standby = world.spawn(async move { drop(standby.acquire_within(HOUR).await.unwrap()) });
        pause(100).await;
        drop(held);
        let (took, _) = timed(world, standby).await;
        assert!(took < 20, "{took} ms");
    });
}

#[test]
fn search_among_many_resources_is_quiet() {
    simulate(1, 2, 1, async |world, managers| {
        let mut held = hold(&managers[0], &names(10)).await;
        let any = managers[1].lock_any(names(10));
        let waiting = world.spawn(async move { drop(any.acquire_within(HOUR).await.unwrap()) });
        pause(60_000).await;

        let renewals_of_the_place = 60_000_u64.div_ceil(900);
        assert!(
            commands(world, 1) < 180 + renewals_of_the_place,
            "{} commands in a minute",
            commands(world, 1)
        );
        held.pop();
        assert!(timed(world, waiting).await.0 < 15);
    });
}

#[test]
fn refusal_is_followed_by_no_delete() {
    simulate(1, 2, 1, async |world, managers| {
        let _held = hold(&managers[0], &["a".to_owned()]).await;
        let waiter = &managers[1];
        for lock in [
            waiter.lock("a"),
            waiter.lock("a").fencing("counter"),
            waiter.lock_all(["a", "b"]),
        ] {
            assert_matches!(
                lock.acquire().await,
                Err(Error::NotAcquired(failure)) if failure.is_taken()
            );
        }
        waiter.close().await;
        let state = world.state();
        assert!(
            state
                .history
                .commands
                .values()
                .flatten()
                .all(|it| it.role == Role::Acquire)
        );
    });
}
