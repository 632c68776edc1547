//! Queues on a server that has just started, or has lost its data.

use std::time::Duration;

use redis::cmd;
use redlock_claims::Claims;
use redlock_tests::harness::{HANG_LIMIT, Server, Stopwatch, may_own_servers, own_servers};
use redlock_tokio::{Config, Manager};
use tokio::time::timeout;

use crate::support::{claim, queue};

#[tokio::test]
async fn fencing_tokens_grow_after_the_data_is_lost() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let mut tokens = Vec::new();

    for _ in 0..2 {
        let queue = queue(&servers[0].url(), "jobs", |settings| settings);
        queue.add("a", "").await.unwrap();
        tokens.push(claim(&queue).await.fencing_token());
        servers[0].restart();
    }

    assert!(tokens[0] < tokens[1], "{tokens:?}");
}

#[tokio::test]
async fn long_guard_refuses_claims_and_takes_items() {
    redlock_tests::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().new_to_clients().start();
    let guarded = |guard: Duration| {
        let config = Config::builder().ttl(guard / 2).restart_guard(guard);
        let config = config.operation_timeout(HANG_LIMIT).build().unwrap();
        Claims::new(&Manager::single(server.url(), config).unwrap(), "jobs").unwrap()
    };

    let for_long = guarded(10 * HANG_LIMIT);
    for_long.add("a", "").await.unwrap();
    let refused = for_long.try_claim().await.unwrap_err();
    assert!(refused.to_string().contains("restart guard"), "{refused}");

    let briefly = guarded(Duration::from_secs(4));
    let claimed = briefly.claim_within(HANG_LIMIT).await.unwrap();
    assert_eq!(claimed.unwrap().id(), "a");
}

#[tokio::test]
#[ignore = "slow"]
async fn claim_that_a_crash_forgets_ends_and_its_item_waits_for_the_guard() {
    redlock_tests::needs!(VisibleRestarts);
    if !may_own_servers() {
        return;
    }
    let server = Server::start();
    let worker = || queue(&server.url(), "jobs", |it| it.ttl(10 * HANG_LIMIT));
    let first = worker();
    first.add("a", "").await.unwrap();
    cmd("SAVE").exec(&mut server.connection()).unwrap();
    let forgotten = claim(&first).await;

    let watch = Stopwatch::start();
    server.restart();
    let second = worker().claim_within(HANG_LIMIT).await.unwrap().unwrap();

    assert_eq!(second.id(), "a");
    assert!(watch.elapsed() >= Duration::from_secs(2));
    timeout(HANG_LIMIT, forgotten.lost()).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn worker_is_told_when_its_queue_is_deleted() {
    // Without a restart guard, no key is read.
    redlock_tests::needs!(AllCommands);
    let Some(servers) = own_servers(1) else {
        return;
    };
    let queue = queue(&servers[0].url(), "jobs", |it| it.ttl(10 * HANG_LIMIT));
    queue.add("a", "").await.unwrap();
    let claimed = claim(&queue).await;

    timeout(Duration::from_millis(1_500), claimed.lost())
        .await
        .unwrap_err();
    for key in servers[0].keys() {
        servers[0].del(&key);
    }
    timeout(HANG_LIMIT, claimed.lost()).await.unwrap();
}
