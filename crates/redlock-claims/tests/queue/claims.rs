//! A claim behaves as a lease does.

use std::pin::pin;
use std::task::{Context, Waker};

use redis::cmd;
use redlock_tests::harness::HANG_LIMIT;
use redlock_tokio::{LossReason, Renewal};

use crate::support::{Fixture, claim, eventually, ms, next, numbers};

#[tokio::test]
async fn claim_renews_itself() {
    let fixture = Fixture::new();
    let queue = fixture.client(|settings| settings.ttl(ms(30_000)).auto_renew(ms(100)));
    queue.add("a", "").await.unwrap();
    let claim = claim(&queue).await;
    let score = || -> Vec<(String, f64)> {
        fixture.ask(
            cmd("ZRANGE")
                .arg(fixture.key("claimed"))
                .arg(0)
                .arg(-1)
                .arg("WITHSCORES"),
        )
    };
    let first = score()[0].1;
    while score()[0].1 < first + 300.0 {
        assert!(claim.is_valid());
        tokio::time::sleep(ms(10)).await;
    }
    claim.extend(ms(60_000)).await.unwrap();
    assert!(claim.valid_for() > ms(30_000));
    claim.complete().await.unwrap();
}

#[tokio::test]
async fn loss_is_noticed_and_ends_the_work() {
    let fixture = Fixture::new();
    let queue = fixture.client(|settings| settings.auto_renew(ms(20)));
    queue.add("a", "").await.unwrap();
    let claim = claim(&queue).await;
    let token: Vec<String> = fixture.ask(cmd("ZRANGE").arg(fixture.key("claimed")).arg(0).arg(0));
    fixture.ask::<()>(
        cmd("HDEL")
            .arg(fixture.key("items"))
            .arg(format!("t:{}", token[0])),
    );
    let lost = claim.run(std::future::pending::<()>()).await.unwrap_err();
    assert_eq!(
        (lost.reason, claim.is_valid()),
        (LossReason::Refused, false)
    );
    assert!(claim.complete().await.is_err());
}

#[tokio::test]
async fn waiting_worker_is_woken_by_a_new_item() {
    let fixture = Fixture::new();
    let (worker, queue) = (fixture.client(|settings| settings), &fixture.queue);
    // Without the wake-up each of them would take seconds, and all of them longer than the limit.
    let work = tokio::spawn(async move {
        for _ in 0..30 {
            next(&worker).await.complete().await.unwrap();
        }
    });
    for number in 0..30 {
        queue.add(&number.to_string(), "").await.unwrap();
        eventually(queue, [0; 4]).await;
    }
    tokio::time::timeout(HANG_LIMIT, work)
        .await
        .expect("the worker is woken")
        .unwrap();
}

#[tokio::test]
async fn each_of_several_waiting_workers_gets_an_item() {
    let fixture = Fixture::new();
    let worker = fixture.client(|settings| settings);
    let workers: Vec<_> = (0..8)
        .map(|_| {
            let worker = worker.clone();
            tokio::spawn(async move { next(&worker).await.complete().await })
        })
        .collect();
    tokio::time::sleep(ms(50)).await;
    for number in 0..8 {
        fixture.queue.add(&number.to_string(), "").await.unwrap();
    }
    for worker in workers {
        worker.await.unwrap().unwrap();
    }
    assert_eq!(numbers(&fixture.queue).await, [0; 4]);
}

#[tokio::test]
async fn wait_for_an_item_ends() {
    let fixture = Fixture::new();
    assert!(fixture.queue.claim_within(ms(0)).await.unwrap().is_none());
    assert!(fixture.queue.claim_within(ms(60)).await.unwrap().is_none());
}

/// Drops the future after each number of polls from 0 to completion.
#[tokio::test]
async fn claim_dropped_at_any_poll_gives_its_item_back() {
    let fixture = Fixture::new();
    fixture.queue.add("a", "").await.unwrap();
    for polls in 0.. {
        let queue = fixture.client(|settings| settings.auto_renew(Renewal::Off));
        let mut completed = None;
        {
            let mut claim = pin!(queue.try_claim());
            for _ in 0..polls {
                if let std::task::Poll::Ready(claim) =
                    claim.as_mut().poll(&mut Context::from_waker(Waker::noop()))
                {
                    completed = claim.unwrap();
                    break;
                }
                tokio::time::sleep(ms(1)).await;
            }
        }
        if let Some(claim) = completed {
            assert_eq!(
                claim.attempt(),
                1,
                "an attempt that no caller got has counted"
            );
            assert!(polls > 1);
            return;
        }
        queue.close().await;
        eventually(&fixture.queue, [1, 0, 0, 0]).await;
    }
}

#[tokio::test]
async fn claim_dropped_outside_of_the_runtime_gives_its_item_back() {
    let fixture = Fixture::new();
    fixture.queue.add("a", "").await.unwrap();
    let claimed = claim(&fixture.queue).await;
    std::thread::spawn(move || drop(claimed)).join().unwrap();
    eventually(&fixture.queue, [1, 0, 0, 0]).await;
    // From there, also a claim can be completed.
    let claimed = next(&fixture.queue).await;
    let completed = std::thread::spawn(move || {
        futures_util::future::FutureExt::now_or_never(claimed.complete())
    });
    drop(completed.join().unwrap());
    eventually(&fixture.queue, [0; 4]).await;
    assert_eq!(fixture.queue.counts().await.unwrap().completed, 1);
}
