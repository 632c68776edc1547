//! What a lease on etcd does that one on Redis does not.

use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Stopwatch};
use redlock_tokio::{Error, Manager};

use crate::relay::{GrpcRelay, NO_LEADER};
use crate::{eventually, manager, patient};

#[tokio::test]
async fn close_waits_until_etcd_leases_are_revoked() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let manager = Manager::single(relay.node(), patient().build().unwrap()).unwrap();
    for _ in 0..3 {
        relay.refuse("LeaseRevoke", NO_LEADER);
    }
    manager
        .lock("r")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    manager.close().await;
    assert!(servers.ctl(&["lease", "list"]).contains("found 0 leases"));
}

/// The retry delay is much longer than the test.
#[tokio::test]
async fn waiting_manager_is_woken_and_leaves_no_watch() {
    let servers = EtcdCluster::start(1);
    let config = || patient().retry_delay(10 * HANG_LIMIT);
    let (holder, waiter) = (manager(&servers, config()), manager(&servers, config()));
    let lease = holder.lock("r").acquire().await.unwrap();
    let lock = waiter.lock("r");
    let waits = tokio::spawn(async move { lock.acquire_within(5 * HANG_LIMIT).await });
    let watches = || servers.metric("etcd_debugging_mvcc_watcher_total");
    eventually("the key is watched", async || watches() > 0).await;
    let watch = Stopwatch::start();
    lease.release().await.unwrap();
    waits.await.unwrap().unwrap().release().await.unwrap();
    assert!(watch.elapsed() < HANG_LIMIT, "{:?}", watch.elapsed());
    eventually("the watch ends", async || watches() == 0).await;
}

#[tokio::test]
async fn fencing_by_clock_is_refused() {
    let servers = EtcdCluster::start(1);
    let manager = manager(&servers, patient().fencing_by_clock(true));
    for lock in [
        manager.lock("r"),
        manager.lock("r").fencing("counter"),
        manager.lock_all(["a", "b"]),
    ] {
        let refused = lock.try_acquire().await.unwrap_err();
        assert!(
            refused
                .to_string()
                .contains("fencing_by_clock does not work on etcd"),
            "{refused}"
        );
        let lease = lock
            .configure(|settings| settings.fencing_by_clock(false))
            .acquire()
            .await
            .unwrap();
        assert!(lease.fencing_token().is_some());
    }
    assert!(matches!(
        manager.verify(HANG_LIMIT).await,
        Err(Error::FencingUnsupported(_))
    ));
}
