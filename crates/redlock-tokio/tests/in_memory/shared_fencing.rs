//! Fencing counters that differ from node to node, as those do that other resources use too.

#![cfg(test)]

use std::assert_matches;
use std::time::Duration;

use redlock_tokio::{Config, Error, Manager, MemoryServer, NotAcquiredReason, Tokio};
use tokio::time::{Instant, sleep};

/// Later than any wall clock, and less than the largest proposal.
const AHEAD: u64 = 4_000_000_000_000_000;

/// Makes nodes with these counters and round trips in milliseconds.
fn nodes(nodes: [(u64, u64); 3]) -> ([MemoryServer; 3], Manager) {
    let servers = nodes.map(|(counter, round_trip)| {
        let server = MemoryServer::new(Tokio::default());
        server.set("fence", &counter.to_string(), None);
        server.set_reply_delay(Duration::from_millis(round_trip));
        server
    });
    let manager = Manager::redlock(&servers, Config::default()).unwrap();
    (servers, manager)
}

fn counter(server: &MemoryServer) -> u64 {
    server.get("fence").unwrap().parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn second_step_waits_only_for_the_nearest_majority() {
    for resources in [&["a"][..], &["a", "b"]] {
        let (servers, manager) = nodes([(AHEAD, 10), (AHEAD + 5, 20), (AHEAD + 9, 400)]);
        let begun = Instant::now();
        let lease = manager
            .lock_all(resources.to_vec())
            .shared_fencing("fence")
            .try_acquire()
            .await
            .unwrap();
        assert_eq!(begun.elapsed(), Duration::from_millis(30));
        assert_eq!(lease.fencing_token().unwrap().get(), AHEAD + 6);
        assert_eq!(
            servers.each_ref().map(counter),
            [AHEAD + 6, AHEAD + 6, AHEAD + 10]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn third_node_stands_in_for_one_that_lost_the_key_unless_its_number_is_larger() {
    for (third, token) in [
        (AHEAD + 1, Some(AHEAD + 6)),
        (AHEAD + 5, Some(AHEAD + 6)),
        (AHEAD + 6, None),
    ] {
        let (servers, manager) = nodes([(AHEAD, 10), (AHEAD + 5, 20), (third, 40)]);
        let lock = manager.lock("a").shared_fencing("fence");
        let (acquired, _) = tokio::join!(lock.try_acquire(), async {
            sleep(Duration::from_millis(15)).await;
            servers[0].remove("a")
        });
        assert_eq!(
            acquired
                .ok()
                .map(|lease| lease.fencing_token().unwrap().get()),
            token
        );
        assert_eq!(counter(&servers[0]), AHEAD + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn counter_close_to_its_end_is_not_copied() {
    let (servers, manager) = nodes([((1 << 53) - 5, 1), (1 << 52, 2), ((1 << 52) + 7, 3)]);
    let lease = manager
        .lock_any(["a"])
        .shared_fencing("fence")
        .try_acquire()
        .await
        .unwrap();
    assert_eq!(lease.fencing_token().unwrap().get(), (1 << 52) + 8);
    assert_eq!(counter(&servers[1]), (1 << 52) + 8);
}

#[tokio::test(start_paused = true)]
async fn repetitions_keep_the_bound_of_an_acquire() {
    // No proposal reaches these counters.
    let (_servers, manager) = nodes([
        ((1 << 52) + 10, 2),
        ((1 << 52) + 20, 40),
        ((1 << 52) + 30, 400),
    ]);
    let begun = Instant::now();
    let error = manager
        .lock("a")
        .fencing("fence")
        .acquire()
        .await
        .unwrap_err();
    assert!(
        begun.elapsed() <= Duration::from_millis(2_150),
        "{:?}",
        begun.elapsed()
    );
    assert!(error.to_string().contains("use shared_fencing"), "{error}");
    assert_matches!(
        error,
        Error::NotAcquired(it) if it.reason == NotAcquiredReason::FencingDisagreement
    );
}

#[tokio::test(start_paused = true)]
async fn frozen_node_leaves_time_for_a_repetition() {
    let (servers, manager) = nodes([(AHEAD, 2), (AHEAD + 5, 2), (AHEAD, 2)]);
    servers[2].hang();
    assert!(
        manager
            .lock("a")
            .fencing("fence")
            .try_acquire()
            .await
            .is_ok()
    );
}
