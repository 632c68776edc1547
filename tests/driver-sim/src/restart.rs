//! Restarts all servers without their keys, at each phase of a lease, while a rival wants it.

use std::time::Duration;

use redlock_driver::Config;

use crate::choices::{Millis, duration};
use crate::scenario::{NodeFault, Scenario};
use crate::several::setup::{simulate, simulate_with};
use crate::world::handle::pause;

/// What has become of the first holder's lease when the rival's call ends.
#[derive(Debug, PartialEq)]
enum Outcome {
    Kept,
    Lost,
    TwoHolders,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    nodes: usize,
    distance: Millis,
    /// The time from the acquire to the crash.
    held_for: Millis,
    down_for: Millis,
    /// The connections end without a word, as in a reboot.
    is_silent: bool,
}

fn cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for (nodes, distance) in [(1, 1), (1, 40), (1, 100), (3, 1), (3, 40)] {
        // Before and after the first probe, and around the first renewal.
        for held_for in [0, 499, 700, 9_900, 10_001] {
            for down_for in [1, 1_300, 5_100, 16_000] {
                cases.extend([false, true].map(|is_silent| Case {
                    nodes,
                    distance,
                    held_for,
                    down_for,
                    is_silent,
                }));
            }
        }
    }
    cases
}

fn play(case: Case, config: &Config) -> Outcome {
    let configure = |scenario: &mut Scenario| {
        for client in &mut scenario.clients {
            client.config = config.clone();
        }
    };

    simulate_with(
        configure,
        case.nodes,
        2,
        case.distance,
        async |world, managers| {
            let resource = world.scenario.resources[0];
            let lease = managers[0].lock(resource).acquire().await.unwrap();
            pause(case.held_for).await;

            for node in 0..case.nodes {
                let mut state = world.state();
                if case.is_silent {
                    state.drop_packets(node, case.down_for);
                }
                state.has_faults = true;
                state.begin_fault(NodeFault::RestartEmpty, node, case.down_for);
                state.has_faults = false;
            }
            pause(case.down_for).await;

            let rival = managers[1].lock(resource);
            let second = rival.acquire_within(duration(1_000)).await;
            match (lease.is_valid(), second) {
                (true, Ok(_)) => Outcome::TwoHolders,
                (false, _) => Outcome::Lost,
                (true, Err(_)) => {
                    lease.release().await.unwrap();
                    drop(rival.acquire().await.unwrap());
                    Outcome::Kept
                }
            }
        },
    )
}

#[test]
fn lease_is_kept_through_a_restart() {
    let outcomes = cases()
        .into_iter()
        .map(|it| (it, play(it, &Config::default())));
    let failed: Vec<_> = outcomes.filter(|(_, it)| *it != Outcome::Kept).collect();

    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn restart_without_the_guard_gives_two_holders() {
    let unguarded = Config::builder().restart_guard(Duration::ZERO);
    let outcome = play(cases()[0], &unguarded.build().unwrap());

    assert_eq!(outcome, Outcome::TwoHolders);
}

#[test]
fn release_replaces_a_connection_that_was_dropped_between_two_probes() {
    // After the longer delays, a probe may be waiting on the dropped connection.
    for held_for in [1_100, 1_400, 7_300] {
        for delay in [0, 150, 300, 450] {
            simulate(1, 1, 1, async |world, managers| {
                let lease = managers[0].lock("a").acquire().await.unwrap();
                pause(held_for).await;
                world.state().drop_packets(0, 0);
                pause(delay).await;

                lease.release().await.unwrap();
            });
        }
    }
}

#[test]
fn probes_of_a_far_server_open_no_connections() {
    for distance in [60, 200] {
        simulate(1, 1, distance, async |world, managers| {
            let lock = managers[0].lock("a");
            let lease = lock.acquire_within(duration(5_000)).await.unwrap();
            let opened = world.state().links.len();

            // The first renewal comes later.
            pause(8_000).await;
            assert_eq!(world.state().links.len(), opened, "{distance} ms away");
            assert!(lease.is_valid());
        });
    }
}

#[test]
fn call_does_not_wait_for_the_guard_of_one_node_once_the_others_reply() {
    simulate(3, 1, 1, async |world, managers| {
        {
            let mut state = world.state();
            state.has_faults = true;
            state.begin_fault(NodeFault::RestartEmpty, 0, 1);
            state.has_faults = false;
            state.freeze(1, 700);
        }
        pause(2).await;

        let begun = world.now();
        let lock = managers[0].lock("a");
        let _lease = lock.acquire_within(duration(5_000)).await.unwrap();
        assert!(world.now() - begun < 1_500, "{} ms", world.now() - begun);
    });
}
