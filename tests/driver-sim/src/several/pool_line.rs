//! The line of a pool shares its resources out at any distance, and its faults leave them in use.

use std::cell::Cell;

use futures_util::future::{join, join_all};
use redlock_driver::Manager;

use super::setup::{
    HOUR, attempts, hold, names, simulate, simulate_unguarded, simulate_with, timed,
};
use crate::choices::{Millis, duration};
use crate::scenario::{NodeFault, Scenario};
use crate::world::handle::{World, pause};
use crate::world::runtime::Simulated;

/// Managers whose tasks ask again right after each lease.
#[derive(Clone, Copy, Debug)]
struct Load {
    size: usize,
    tasks: u64,
    /// The mean length of the work.
    work: Millis,
    span: Millis,
}

/// What a [`Load`] has got.
#[derive(Debug)]
struct Outcome {
    /// The share of the time in which the resources were used.
    busy: f64,
    /// The leases of the manager with the fewest, where 1 is the mean.
    least_share: f64,
}

impl Load {
    const USUAL: Self = Self {
        size: 10,
        tasks: 10,
        work: 200,
        span: 6_000,
    };

    /// Runs the tasks. No call may fail.
    async fn run(self, world: &World, managers: &[Manager<Simulated>]) -> Outcome {
        let end = world.now() + self.span;
        let leases = join_all(managers.iter().zip(0..).map(async |(manager, number)| {
            let any = manager.lock_any(names(self.size));
            let leases = Cell::new(0_u64);

            join_all((0..self.tasks).map(async |task| {
                for round in 0.. {
                    let lease = any.acquire_within(HOUR).await.unwrap();
                    if world.now() >= end {
                        return;
                    }
                    leases.set(leases.get() + 1);

                    let percent = 50 + (number * 13 + task * 37 + round * 61) % 100;
                    pause(self.work * percent / 100).await;
                    lease.release().await.unwrap();
                }
            }))
            .await;
            leases.get()
        }))
        .await;

        let total: u64 = leases.iter().sum();
        let least = leases.iter().min().unwrap();
        let outcome = Outcome {
            busy: (total * self.work) as f64 / (self.size as u64 * self.span) as f64,
            least_share: (least * managers.len() as u64) as f64 / total as f64,
        };
        println!("{} managers, {self:?}: {outcome:.2?}", managers.len());
        outcome
    }
}

/// Returns the keys of all lines at a node.
fn line_keys(world: &World, node: usize) -> Vec<String> {
    let state = world.state();
    let keys = state.servers[node].lines.keys(state.instant());
    keys.map(str::to_owned).collect()
}

fn line_node(world: &World) -> usize {
    let has_line = |node: &usize| !line_keys(world, *node).is_empty();
    (0..3).find(has_line).unwrap()
}

fn begin_fault(world: &World, fault: NodeFault, node: usize, span: Millis) {
    let mut state = world.state();
    state.has_faults = true;
    state.begin_fault(fault, node, span);
    state.has_faults = false;
}

#[test]
fn distant_manager_gets_its_share() {
    // With as many tasks as resources, the near manager finds a free one in each scan.
    for (nodes, tasks) in [(1, 20), (1, 10), (3, 20), (3, 10)] {
        let move_away = |scenario: &mut Scenario| scenario.clients[1].distances = vec![8; nodes];
        let outcome = simulate_with(move_away, nodes, 2, 1, async |world, managers| {
            let load = Load {
                tasks,
                ..Load::USUAL
            };
            load.run(world, managers).await
        });
        assert!(outcome.least_share >= 0.6, "{outcome:?}");
        assert!(outcome.busy >= 0.8, "{outcome:?}");
    }
}

#[test]
fn resources_stay_in_use_if_leases_end_faster_than_the_line_moves() {
    // The line alone would use a quarter of them.
    let load = Load {
        size: 40,
        tasks: 1,
        work: 200,
        span: 2_000,
    };
    let outcome = simulate(1, 50, 5, async |world, managers| {
        load.run(world, managers).await
    });
    assert!(outcome.busy >= 0.7, "{outcome:?}");
}

#[test]
fn resources_stay_in_use_while_the_node_of_the_line_fails() {
    for fault in [NodeFault::Freeze, NodeFault::ReadOnly] {
        let (outcome, ()) = simulate(3, 4, 1, async |world, managers| {
            join(Load::USUAL.run(world, managers), async {
                pause(1_000).await;
                begin_fault(world, fault, line_node(world), 20_000);
            })
            .await
        });
        assert!(outcome.busy >= 0.85, "{fault:?}: {outcome:?}");
    }
}

#[test]
fn resources_stay_in_use_after_the_keys_of_the_line_are_deleted() {
    let (outcome, ()) = simulate(1, 4, 1, async |world, managers| {
        join(Load::USUAL.run(world, managers), async {
            for _ in 0..2 {
                pause(2_000).await;
                for key in line_keys(world, 0) {
                    let mut state = world.state();
                    let now = state.instant();
                    state.servers[0].lines.remove(now, &key);
                }
            }
        })
        .await
    });
    assert!(outcome.busy >= 0.85, "{outcome:?}");
    assert!(outcome.least_share >= 0.6, "{outcome:?}");
}

#[test]
fn resources_stay_in_use_behind_a_dead_waiter() {
    let load = Load {
        work: 50,
        span: 3_000,
        ..Load::USUAL
    };
    let (outcome, ()) = simulate(1, 4, 1, async |world, managers| {
        join(load.run(world, managers), async {
            pause(1_000).await;
            world.state().add_dead_waiter();
        })
        .await
    });
    assert!(outcome.busy >= 0.75, "{outcome:?}");
}

#[test]
fn caller_behind_a_dead_first_is_served_within_its_time() {
    // The resource becomes free after 50 ms.
    for (patience, longest) in [(80, 85), (200, 205), (5_000, 270)] {
        simulate(1, 3, 1, async |world, managers| {
            let mut held = hold(&managers[0], &names(10)).await;
            let first = managers[1].lock_any(names(10));
            world.spawn(async move { drop(first.acquire_within(HOUR).await) });
            pause(100).await;
            world.state().partition(1, vec![0], 10_000);

            let any = managers[2].lock_any(names(10));
            let call = timed(world, any.acquire_within(duration(patience)));
            let ((took, result), ()) = join(call, async {
                pause(50).await;
                held.pop();
            })
            .await;
            assert_eq!(result.unwrap().resource(), "slot:9");
            assert!(took <= longest, "{took} ms of {patience}");
        });
    }
}

#[test]
fn pool_with_free_resources_has_no_line() {
    simulate(1, 2, 1, async |world, managers| {
        let any = managers[0].lock_any(names(10));
        let before = attempts(world);
        for _ in 0..500 {
            any.acquire().await.unwrap().release().await.unwrap();
        }
        assert_eq!(attempts(world) - before, 500);

        let _held = hold(&managers[1], &names(8)).await;
        for _ in 0..500 {
            let lease = any.acquire().await.unwrap();
            assert_eq!(line_keys(world, 0), [""; 0]);
            lease.release().await.unwrap();
        }
    });
}

#[test]
fn only_pools_of_9_to_1024_resources_share_a_line() {
    for (size, expected) in [(8, false), (9, true), (1_024, true), (1_025, false)] {
        simulate(1, 2, 1, async |world, managers| {
            let _held = hold(&managers[1], &names(size)).await;
            let any = managers[0].lock_any(names(size));

            // With 8 resources, callers beyond the first 16 search when their time is nearly over.
            let callers = join_all((0..20).map(|_| any.acquire_within(duration(1_000))));
            let (_, keys) = join(callers, async {
                pause(950).await;
                line_keys(world, 0)
            })
            .await;

            let is_of_pool = |key: &String| key.starts_with("slot:0:redlock-line:any:");
            assert_eq!(keys.iter().any(is_of_pool), expected, "{size}: {keys:?}");

            pause(10).await;
            assert_eq!(line_keys(world, 0), [""; 0]);
        });
    }
}

#[test]
fn manager_scans_again_once_the_pool_is_free() {
    simulate_unguarded(1, 2, 1, async |world, managers| {
        let held = hold(&managers[1], &names(10)).await;
        let any = managers[0].lock_any(names(10));
        let (lease, ()) = join(any.acquire_within(HOUR), async {
            pause(100).await;
            drop(held);
        })
        .await;
        lease.unwrap().release().await.unwrap();

        let mut times = Vec::new();
        for _ in 0..3 {
            let (took, lease) = timed(world, any.acquire()).await;
            lease.unwrap().release().await.unwrap();
            times.push(took);
        }

        // Only the call right after the wait goes through the line, which takes two round trips.
        let round_trips = Vec::from_iter(times.iter().map(|took| took / 2));
        assert_eq!(round_trips, [2, 1, 1], "{times:?}");
    });
}
