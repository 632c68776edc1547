//! Claims that run out by the clock of their worker.

use std::assert_matches;

use redlock_tokio::{Error, LossReason};

use super::start;
use crate::support::{ms, next, numbers, short};

#[tokio::test(start_paused = true)]
async fn claim_ends_by_the_local_clock() {
    let (_, _, patient) = start();
    let queue = patient.configure(short).unwrap();
    queue.add("a", "").await.unwrap();
    let claim = next(&queue).await;
    assert_eq!(claim.lost().await, LossReason::Expired);
    assert_eq!(claim.valid_for(), ms(0));
}

#[tokio::test(start_paused = true)]
async fn replaced_worker_learns_that_its_claim_has_expired() {
    let (_, _, patient) = start();
    let stalled = patient.clone().configure(short).unwrap();
    patient.add("a", "").await.unwrap();
    let mut stale = Vec::new();
    for _ in 0..3 {
        stale.push(next(&stalled).await);
    }
    let current = next(&patient).await;
    assert_eq!((current.id(), current.attempt()), ("a", 4));
    assert!(
        stale
            .iter()
            .all(|claim| !claim.is_valid() && claim.fencing_token() < current.fencing_token())
    );

    let [first, second, third] = <[_; 3]>::try_from(stale).unwrap();
    assert_matches!(first.extend(ms(1_000)).await, Err(Error::LockLost(_)));
    for ended in [
        first.complete().await,
        second.retry_in(ms(0)).await,
        third.release().await,
    ] {
        assert_matches!(ended, Err(Error::LockLost(lost)) if lost.reason == LossReason::Expired);
    }
    assert_eq!(numbers(&patient).await, [0, 0, 1, 0]);
    assert!(current.is_valid());
    current.complete().await.unwrap();
    assert_eq!(patient.counts().await.unwrap().completed, 1);
}

#[tokio::test(start_paused = true)]
async fn expired_claim_can_be_completed_until_it_is_replaced() {
    let (_, _, patient) = start();
    let queue = patient.configure(short).unwrap();
    queue.add("a", "").await.unwrap();
    let late = next(&queue).await;
    late.lost().await;
    late.complete().await.unwrap();
    assert_eq!(
        (
            numbers(&queue).await,
            queue.counts().await.unwrap().completed
        ),
        ([0; 4], 1)
    );
}
