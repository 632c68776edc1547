//! An attempt that only lacks replies waits for them, unless its connection is dead.

use futures_util::future::{join, join_all};
use redlock_driver::{Lock, Manager, Renewal};

use crate::choices::{Millis, duration};
use crate::scenario::{COUNTER, ConnectionKind, Scenario};
use crate::several::setup::{
    assert_taken, attempts, hold, names, simulate, simulate_with, timed, without_guard,
};
use crate::world::handle::{World, pause};
use crate::world::runtime::Simulated;

#[test]
fn late_reply_wins_the_first_attempt_of_each_kind_of_lock() {
    for nodes in [1, 3] {
        simulate(nodes, 1, 1, async |world, managers| {
            let manager = &managers[0];
            for lock in [
                manager.lock("a"),
                manager.lock("a").fencing(COUNTER),
                manager.lock("a").shared_fencing(COUNTER),
                manager.lock_all(["a", "b"]),
            ] {
                check_late_reply_wins(world, &lock).await;
            }
        });
    }
}

#[test]
fn lease_without_renewal_lasts_for_its_ttl_from_a_late_reply() {
    for nodes in [1, 3] {
        simulate(nodes, 1, 1, async |world, managers| {
            let lock = managers[0]
                .lock("a")
                .ttl(duration(10_000))
                .auto_renew(Renewal::Off);
            cycle(&lock).await;
            (0..nodes).for_each(|node| world.state().freeze(node, 1_500));
            let lease = lock.acquire().await.unwrap();

            pause(9_900).await;
            assert!(lease.is_valid());

            pause(150).await;
            assert!(!lease.is_valid());
            assert_eq!(managers[0].holder("a").await, Ok(None));
        });
    }
}

#[test]
fn late_replies_win_beside_a_node_that_is_down() {
    simulate(3, 1, 1, async |world, managers| {
        world.state().partition(0, vec![2], 60_000);
        check_late_reply_wins(world, &managers[0].lock("a")).await;
    });
}

#[test]
fn late_refusals_are_reported_as_taken() {
    for (nodes, latency) in [(1, 600), (1, 1_100), (3, 600), (3, 1_100)] {
        simulate(nodes, 2, 1, async |world, managers| {
            let _held = managers[0].lock("a").acquire().await.unwrap();
            set_latency(world, latency);

            assert_taken(&managers[1].lock("a").acquire().await);
        });
    }
}

#[test]
fn no_call_outlasts_its_limit() {
    simulate(1, 1, 1, async |world, managers| {
        let lock = managers[0].lock("a");
        let freeze = async || {
            pause(20_000).await;
            cycle(&lock).await;
            world.state().freeze(0, 5_000);
        };

        freeze().await;
        let once = timed(world, lock.try_acquire()).await;
        freeze().await;
        let within = timed(world, lock.acquire_within(duration(900))).await;
        freeze().await;
        let default = timed(world, lock.acquire()).await;

        for ((took, result), limit) in [(once, 500), (within, 900), (default, 2_000)] {
            assert!(result.is_err());
            assert!((limit..limit + 5).contains(&took), "{took} ms");
        }
    });
}

#[test]
fn connection_of_the_user_keeps_one_timeout_for_each_attempt() {
    let own = |scenario: &mut Scenario| scenario.clients[0].connection = ConnectionKind::Own;
    simulate_with(own, 1, 1, 1, async |world, managers| {
        set_latency(world, 600);
        managers[0].lock("a").acquire().await.unwrap_err();

        pause(1_000).await;
        assert_eq!(attempts(world), 3);
    });
}

#[test]
fn attempt_goes_on_with_a_new_connection_whatever_the_age_of_the_dead_one() {
    for age in (24_000..31_000).step_by(500) {
        simulate(1, 1, 1, async |world, managers| {
            let lock = managers[0].lock("a");
            while world.now() < age {
                pause(495).await;
                cycle(&lock).await;
            }
            pause(495).await;
            world.state().drop_packets(0, 0);

            let (took, lease) = timed(world, lock.acquire()).await;
            assert!(lease.is_ok() && took < 550, "{lease:?} after {took} ms");
        });
    }
}

#[test]
fn attempt_leaves_a_dead_connection_beside_a_frozen_node() {
    simulate(3, 1, 1, async |world, managers| {
        let lock = managers[0].lock("a");
        cycle(&lock).await;
        world.state().freeze(2, 60_000);
        world.state().drop_packets(0, 0);

        let (took, lease) = timed(world, lock.acquire()).await;
        assert!(lease.is_ok() && took < 800, "{lease:?} after {took} ms");
    });
}

#[test]
fn refused_connection_ends_an_attempt_on_a_dead_one() {
    simulate(1, 1, 1, async |world, managers| {
        let lock = managers[0].lock("a");
        cycle(&lock).await;
        world.state().drop_packets(0, 0);
        world.state().partition(0, vec![0], 60_000);

        let (took, result) = timed(world, lock.acquire()).await;
        let error = result.unwrap_err().to_string();
        assert!(error.contains("refused"), "{error}");
        assert!(took <= 1_150, "{took} ms");
    });
}

#[test]
fn idle_connection_is_tested_within_seconds_of_a_late_reply() {
    for (latency, idle) in [(300, 1_500), (600, 3_000), (4_000, 10_100)] {
        simulate(1, 1, 1, async |world, managers| {
            let manager = &managers[0];
            let drop_after_late_reply = async || {
                set_latency(world, latency);
                let _ = manager.lock("late").try_acquire().await;
                set_latency(world, 0);
                pause(latency).await;

                pause(idle).await;
                world.state().drop_packets(0, 0);
            };

            drop_after_late_reply().await;
            let lease = manager.lock("a").try_acquire().await.unwrap();
            drop_after_late_reply().await;
            lease.extend(duration(60_000)).await.unwrap();
            drop_after_late_reply().await;
            assert!(manager.holder("a").await.unwrap().is_some());
            drop_after_late_reply().await;
            lease.release().await.unwrap();
        });
    }
}

/// These are the calls of `redlock run`. A fleet of them keeps a server behind if each dials again.
#[test]
fn attempt_with_a_longer_timeout_keeps_its_connection_through_a_stall() {
    // With the guard, a dial ends only with the first reply, and makes further attempts until then.
    simulate_with(without_guard, 1, 1, 1, async |world, managers| {
        let lock = managers[0].lock("a");
        cycle(&lock).await;
        world.state().freeze(0, 5_000);
        lock.try_acquire().await.unwrap_err();
        pause(200).await;

        let patient = lock.configure(|config| config.operation_timeout(duration(4_600)));
        let lease = patient.try_acquire().await.unwrap();

        assert_eq!(world.state().links.len(), 2);
        assert_eq!(attempts(world), 3);
        lease.release().await.unwrap();
    });
}

#[test]
fn read_after_an_idle_time_takes_one_round_trip() {
    for latency in [200, 330, 380] {
        simulate(1, 1, 1, async |world, managers| {
            managers[0].holder("a").await.unwrap();
            pause(3_000).await;
            set_latency(world, latency);
            for _ in 0..6 {
                let (took, holder) = timed(world, managers[0].holder("a")).await;
                assert!(holder.is_ok() && took < latency + 10, "{took} ms");
                pause(3_000).await;
            }
        });
    }
}

#[test]
fn burst_passes_right_after_a_stall_that_few_calls_have_met() {
    simulate(1, 1, 20, async |world, managers| {
        let manager = &managers[0];
        cycle(&manager.lock("a")).await;
        world.state().freeze(0, 2_000);
        join(try_every_300_ms(manager, 6), pause(2_100)).await;

        assert_eq!(hold(manager, &names(500)).await.len(), 500);
    });
}

/// Checks that one attempt acquires the lock although replies take 600 ms, with that much less validity.
pub(crate) async fn check_late_reply_wins(world: &World, lock: &Lock<Simulated>) {
    cycle(lock).await;
    let before = attempts(world);
    set_latency(world, 600);

    let (took, lease) = timed(world, lock.acquire()).await;
    let lease = lease.unwrap();
    let ttl = lock.config().unwrap().ttl().as_duration();
    assert!(took >= 600 && lease.valid_for() < ttl - duration(took));

    set_latency(world, 0);
    pause(3_000).await;
    assert_eq!(attempts(world) - before, 1);
    lease.release().await.unwrap();
}

async fn try_every_300_ms(manager: &Manager<Simulated>, calls: u64) {
    let call = async |number: u64| {
        pause(300 * number).await;
        let _ = manager.lock(format!("few:{number}")).try_acquire().await;
    };
    join_all((0..calls).map(call)).await;
}

/// Acquires and releases a lease, and waits for the replies of all nodes.
async fn cycle(lock: &Lock<Simulated>) {
    lock.acquire().await.unwrap().release().await.unwrap();
    pause(5).await;
}

fn set_latency(world: &World, latency: Millis) {
    world.state().backlog.latency = Some(latency..=latency);
}
