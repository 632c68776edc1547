//! Callers that are refused, and callers that wait.

use std::assert_matches;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use redlock_driver::Transport as _;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT};
use redlock_tokio::{Config, Error, Manager, Tokio};

use crate::relay::{DENIED, GrpcRelay};
use crate::{eventually, manager, node, patient, require_password};

/// The keys of the waiters for `r`.
fn places(servers: &EtcdCluster) -> Vec<String> {
    servers
        .ctl(&["get", "--prefix", "r:", "--keys-only"])
        .split_whitespace()
        .map(String::from)
        .collect()
}

#[tokio::test]
async fn refused_attempt_writes_nothing() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let _lease = manager(&servers, patient())
        .lock("r")
        .acquire()
        .await
        .unwrap();
    let writes = ["LeaseGrant", "Txn", "LeaseRevoke"].map(|method| relay.refuse(method, DENIED));
    let other = Manager::single(relay.node(), patient().build().unwrap()).unwrap();
    let refused = other.lock("r").label("other").try_acquire().await;
    assert_matches!(&refused, Err(Error::NotAcquired(failure)) if failure.is_taken());
    other.close().await;
    assert_eq!(relay.clear(), writes.len());
}

#[tokio::test]
async fn acquire_does_not_overtake_the_release_before_it() {
    let servers = EtcdCluster::start(1);
    let lock = manager(&servers, patient()).lock("r");
    for _ in 0..10 {
        drop(lock.try_acquire().await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn place_of_a_dead_waiter_expires_and_refuses_no_acquire() {
    let (servers, key, runtime) = (EtcdCluster::start(1), "r".into(), Tokio::default());
    let [dead, live] = [(); 2].map(|()| node(&servers).transport(&runtime).unwrap());
    let mut first = pin!(dead.join_line(&key).unwrap());
    assert_eq!(first.next().await, Some(true));
    let mut second = Box::pin(live.join_line(&key).unwrap());
    assert_eq!(second.next().await, Some(false));
    let listed = node(&servers)
        .reader(&runtime)
        .unwrap()
        .list("", None, HANG_LIMIT)
        .await
        .unwrap();
    assert!(listed.keys.is_empty());
    dead.close();
    manager(&servers, patient())
        .lock("r")
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    assert_eq!(
        (first.next().await, second.next().await),
        (None, Some(true))
    );

    // The same as if this process had been frozen.
    let lost = places(&servers).remove(0);
    servers.ctl(&["lease", "revoke", lost.rsplit(':').next().unwrap()]);
    eventually("it joins again", async || {
        places(&servers).iter().any(|place| *place != lost)
    })
    .await;
    drop(second);
    live.cleaned_up().await;
    assert!(places(&servers).is_empty());
}

/// The leader renews each lease after the outage, so only a revocation removes the place in time.
#[tokio::test(flavor = "multi_thread")]
async fn place_that_is_left_in_an_outage_is_revoked_after_it_and_delays_no_close() {
    let (servers, key) = (EtcdCluster::start(1), "r".into());
    let transport = node(&servers).transport(&Tokio::default()).unwrap();
    let mut place = pin!(transport.join_line(&key).unwrap());
    assert_eq!(place.next().await, Some(true));

    servers.kill(0);
    assert_eq!(place.next().await, None);

    // `close` waits for this, which ends with the first try to revoke the place.
    let cleaned_up = tokio::time::timeout(HANG_LIMIT, transport.cleaned_up());
    cleaned_up.await.unwrap();

    servers.restart(0);
    servers.wait_until_ready();
    eventually("the place is gone", async || places(&servers).is_empty()).await;

    let expired = servers.metric("etcd_debugging_server_lease_expired_total");
    assert_eq!(expired, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn user_with_the_right_to_one_key_waits_without_a_line() {
    let servers = EtcdCluster::builder().arg("--bcrypt-cost", "4").start(1);
    require_password(&servers);
    servers.ctl(&["role", "grant-permission", "locker", "readwrite", "r"]);
    let node = node(&servers).user("locker", "secret");
    let transport = node.clone().transport(&Tokio::default()).unwrap();
    assert_eq!(
        pin!(transport.join_line(&"r".into()).unwrap()).next().await,
        None
    );
    assert_eq!(
        pin!(transport.join_line(&"locks/r".into()).unwrap())
            .next()
            .await,
        Some(true)
    );

    let lock = || {
        Manager::single(node.clone(), patient().build().unwrap())
            .unwrap()
            .lock("r")
    };
    let (lease, waiter) = (lock().acquire().await.unwrap(), lock());
    let waits = tokio::spawn(async move { waiter.acquire_within(HANG_LIMIT).await });
    eventually("the key is watched", async || {
        servers.metric("etcd_debugging_mvcc_watcher_total") > 0
    })
    .await;
    lease.release().await.unwrap();
    waits.await.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_are_served_in_order_and_leave_nothing_after_close() {
    serve_in_order(Config::default().retry_delay()).await;
}

/// The next scheduled attempt becomes due while the attempt after a release is in flight.
#[tokio::test(flavor = "multi_thread")]
async fn waiter_keeps_its_turn_if_an_attempt_outlasts_the_retry_delay() {
    serve_in_order(Duration::from_millis(4)).await;
}

async fn serve_in_order(retry_delay: Duration) {
    let servers = EtcdCluster::start(1);
    let lease = manager(&servers, patient())
        .lock("r")
        .acquire()
        .await
        .unwrap();
    let mut waiters = Vec::new();
    for count in 1..=4 {
        let manager = manager(&servers, patient().retry_delay(retry_delay));
        let lock = manager.lock("r");
        let token =
            tokio::spawn(
                async move { lock.acquire_within(HANG_LIMIT).await.ok()?.fencing_token() },
            );
        waiters.push((manager, token));
        eventually("it has a place", async || places(&servers).len() == count).await;
    }
    waiters.remove(1).0.close().await;
    assert_eq!(places(&servers).len(), 3);
    lease.release().await.unwrap();
    let mut tokens = Vec::new();
    for (manager, token) in waiters {
        tokens.push(token.await.unwrap().unwrap());
        manager.close().await;
    }
    assert!(tokens.is_sorted(), "{tokens:?}");
    assert_eq!(
        servers.ctl(&["get", "--prefix", "", "--keys-only"]).trim(),
        ""
    );
}
