//! Items that come back after crashes go one at a time.

use std::mem::forget;

use futures_util::future::join_all;
use redlock_tokio::Renewal;
use redlock_tokio::claims::Claims;
use tokio::time::{Instant, sleep};

use super::{HOUR, start};
use crate::support::{Claim, claim, ms, next, numbers, short};

async fn claim_all(queue: &Claims) -> Vec<Claim> {
    let mut claims = Vec::new();
    while let Some(claim) = queue.try_claim().await.unwrap() {
        claims.push(claim);
    }
    claims
}

/// Adds items, and lets all of their claims end together.
async fn crash(queue: &Claims, items: usize, times: u32, end: fn(Vec<Claim>)) {
    for id in 0..items {
        queue.add(&id.to_string(), "").await.unwrap();
    }
    for _ in 0..times {
        let claims = claim_all(queue).await;
        assert_eq!(claims.len(), items);
        end(claims);
        sleep(HOUR).await;
    }
}

#[tokio::test(start_paused = true)]
async fn items_go_alone_after_two_crashes_or_before_their_last_attempt() {
    for end in [forget as fn(Vec<Claim>), drop] {
        for (attempts, crashes) in [(5, 2), (3, 2), (2, 1)] {
            let queue = start().2.configure(|settings| short(settings).attempts(attempts)).unwrap();
            crash(&queue, 4, crashes, end).await;
            // It still goes alone after a claim that was not used.
            claim(&queue).await.release().await.unwrap();
            let alone = claim(&queue).await;
            alone.extend(HOUR).await.unwrap();
            queue.add("new", "").await.unwrap();
            let beside = claim(&queue).await;
            assert_eq!(beside.id(), "new");
            beside.complete().await.unwrap();
            assert!(queue.claim_within(HOUR / 60).await.unwrap().is_none());
            alone.complete().await.unwrap();
            let begun = Instant::now();
            for _ in 0..3 {
                let alone = next(&queue).await;
                assert_eq!(alone.attempt(), crashes + 1);
                assert!(queue.try_claim().await.unwrap().is_none());
                alone.complete().await.unwrap();
            }
            assert!(begun.elapsed() <= 3 * ms(250), "{:?}", begun.elapsed());
            assert_eq!(numbers(&queue).await, [0; 4]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn items_that_are_retried_do_not_wait_for_each_other() {
    let queue = start().2;
    crash(&queue, 4, 1, drop).await;
    for _ in 2..=5 {
        let claims = claim_all(&queue).await;
        assert_eq!(claims.len(), 4);
        join_all(claims.into_iter().map(|claim| claim.retry_in(ms(0)))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn distant_worker_gets_past_many_items_that_are_put_off() {
    let (server, _, queue) = start();
    let queue = queue.configure(|settings| settings.auto_renew(Renewal::Off)).unwrap();
    crash(&queue, 1_000, 2, forget).await;
    let alone = claim(&queue).await;
    alone.extend(HOUR).await.unwrap();
    server.set_reply_delay(ms(50));
    assert!(tokio::time::timeout(ms(5_000), queue.try_claim()).await.unwrap().unwrap().is_none());
    queue.add("new", "").await.unwrap();
    assert_eq!(claim(&queue).await.id(), "new");
}
