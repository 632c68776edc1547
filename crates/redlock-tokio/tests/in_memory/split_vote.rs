//! Nodes that refuse an attempt although no client has a majority.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

use std::time::Duration;

use redlock_tokio::{Config, Error, Manager, MemoryServer, NotAcquired, NotAcquiredReason, Tokio};
use tokio::time::Instant;

/// Makes a manager with one attempt, whose first two nodes have these values for this long.
fn manager(values: [&str; 2], ttl: Option<Duration>) -> Manager {
    let nodes = [(); 3].map(|()| MemoryServer::new(Tokio::default()));
    for node in &nodes {
        node.set_reply_delay(Duration::from_millis(30));
    }
    nodes
        .iter()
        .zip(values)
        .for_each(|(node, value)| node.set("r", value, ttl));
    Manager::redlock(&nodes, Config::builder().attempts(1).build().unwrap()).unwrap()
}

fn failure<T>(result: Result<T, Error>) -> NotAcquired {
    let Err(Error::NotAcquired(failure)) = result else {
        panic!("it was not refused")
    };
    failure
}

#[tokio::test(start_paused = true)]
async fn acquire_settles_a_split_vote_and_try_acquire_does_not() {
    let split = || manager(["one", "other"], Some(Duration::from_millis(60)));
    split()
        .lock("r")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    split()
        .lock_all(["a", "r"])
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    split()
        .lock_any(["r"])
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    assert!(failure(split().lock("r").try_acquire().await).is_taken());
}

#[tokio::test(start_paused = true)]
async fn vote_that_stays_split_is_reported_in_bounded_time() {
    let begun = Instant::now();
    let failure = failure(manager(["one", "other"], None).lock("r").acquire().await);
    assert_eq!(
        (failure.reason, failure.is_taken()),
        (NotAcquiredReason::SplitVote, false)
    );
    assert!(
        begun.elapsed() < Duration::from_millis(2_200),
        "{:?}",
        begun.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn holder_with_a_bare_majority_causes_no_further_attempt() {
    let manager = manager(["one", "one"], None);
    assert!(failure(manager.lock_all(["a", "r"]).acquire().await).is_taken());
    assert_eq!(manager.stats().not_acquired, 1);
}
