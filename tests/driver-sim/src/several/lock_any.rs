//! `lock_any` keeps its deadline, and its cost does not grow with the callers that wait.

use futures_util::future::{join, join_all};

use super::setup::{
    HOUR, assert_taken, attempts, hold, hold_renewed, names, simulate, simulate_unguarded, timed,
};
use crate::choices::duration;
use crate::world::handle::pause;

#[test]
fn deadline_is_kept() {
    for (size, distance, longest) in [
        (1_000, 1, 110),
        (100, 10, 130),
        (8, 10, 130),
        (1_000, 50, 605),
    ] {
        simulate(1, 2, distance, async |world, managers| {
            let _held = hold(&managers[1], &names(size)).await;
            let any = managers[0].lock_any(names(size));
            let (took, result) = timed(world, any.acquire_within(duration(100))).await;
            println!("{size} resources, {distance} ms away: {took} ms");
            assert_taken(&result);
            assert!((75..=longest).contains(&took));
        });
    }
}

#[test]
fn only_free_resource_is_found_however_short_the_wait() {
    for (size, patience) in [(8, 1), (200, 1), (200, 100)] {
        simulate(1, 2, 30, async |_, managers| {
            let _held = hold(&managers[1], &names(size)[1..]).await;
            let any = managers[0].lock_any(names(size));
            any.acquire_within(duration(patience))
                .await
                .unwrap()
                .release()
                .await
                .unwrap();
            assert_eq!(any.acquire().await.unwrap().resource(), "slot:0");
        });
    }
}

#[test]
fn hundred_callers_cost_about_what_one_does() {
    for wakes in [true, false] {
        let [one, hundred] = [1, 100].map(|callers| {
            simulate_unguarded(1, 2, 1, async |world, managers| {
                let (_held, renewed) = (
                    hold(&managers[1], &names(100)).await,
                    hold_renewed(&managers[0]).await,
                );
                let wait = async |_| {
                    let any = managers[0]
                        .lock_any(names(100))
                        .configure(|it| it.wake_on_release(wakes));
                    assert_taken(&any.acquire_within(duration(2_000)).await);
                };
                let before = attempts(world);
                let (took, _) = timed(world, join_all((0..callers).map(wait))).await;
                assert!(took <= 2_010 && renewed.is_valid(), "{took} ms");
                attempts(world) - before
            })
        });
        println!("wake_on_release {wakes}: {one} attempts for one caller, {hundred} for a hundred");
        assert!(hundred <= one + 2 * 100);
    }
}

#[test]
fn each_release_wakes_the_earliest_caller() {
    for (nodes, size) in [(1, 100), (3, 30), (3, 5)] {
        simulate(nodes, 2, 1, async |world, managers| {
            let mut held = hold(&managers[1], &names(size)).await;
            let (any, begun) = (managers[0].lock_any(names(size)), world.now());
            let callers = join_all((1..=5).map(async |number| {
                pause(50 * number).await;
                let lease = any.acquire_within(HOUR).await.unwrap();
                let at = world.now() - begun;
                assert!(
                    (500 * number..500 * number + 25).contains(&at),
                    "caller {number} at {at} ms"
                );
                lease
            }));
            join(callers, async {
                for _ in 0..5 {
                    pause(500).await;
                    held.pop();
                }
            })
            .await;
        });
    }
}

#[test]
fn busy_pool_is_used_well() {
    for (nodes, clients, callers, size, wakes) in [
        (1, 1, 200, 20, true),
        (1, 1, 200, 20, false),
        (1, 1, 60, 4, true),
        (3, 32, 1, 9, true),
        (3, 16, 1, 3, true),
    ] {
        simulate(nodes, clients, 1, async |world, managers| {
            let all = managers
                .iter()
                .cycle()
                .take(clients * callers)
                .map(async |manager| {
                    let any = manager
                        .lock_any(names(size))
                        .configure(|it| it.wake_on_release(wakes));
                    let lease = any.acquire_within(HOUR).await.unwrap();
                    pause(200).await;
                    lease.release().await.unwrap();
                });
            let (took, leases) = timed(world, join_all(all)).await;
            let (least, cost) = (
                200 * leases.len().div_ceil(size) as u64,
                attempts(world) / leases.len(),
            );
            println!(
                "{clients} x {callers} callers, {size} resources: {took} of {least} ms, {cost} attempts each"
            );
            assert!(took <= least * 3 / 2 && (clients > 1 || cost <= 10));
        });
    }
}

#[test]
fn thousand_callers_of_a_small_pool_start_few_acquires() {
    simulate(1, 2, 1, async |world, managers| {
        let (_held, any) = (
            hold(&managers[1], &names(8)).await,
            managers[0].lock_any(names(8)),
        );
        let (took, results) = timed(
            world,
            join_all((0..1_000).map(|_| any.acquire_within(duration(1_000)))),
        )
        .await;
        results.iter().for_each(assert_taken);
        let acquires = managers[0].stats().not_acquired;
        assert!(
            took <= 1_010 && acquires < 500,
            "{acquires} acquires in {took} ms"
        );
    });
}
