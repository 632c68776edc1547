//! What a lease on etcd does that one on Redis does not.

use std::assert_matches;
use std::time::Duration;

use redlock_conformance::check_transport;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Stopwatch, wait_until};
use redlock_tokio::{Config, Error, LossReason, Manager, Tokio};

use crate::relay::{GrpcRelay, NO_LEADER};
use crate::{eventually, manager, node, patient};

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
    assert_matches!(
        manager.verify(HANG_LIMIT).await,
        Err(Error::FencingUnsupported(_))
    );
}

/// Runs alone, because `check_transport` gives 100 concurrent commands only 2 s.
#[tokio::test]
async fn serial_transport_conforms() {
    let servers = EtcdCluster::start(1);
    let runtime = Tokio::default();
    let transport = node(&servers).transport(&runtime).unwrap();
    check_transport(runtime, transport)
        .await
        .unwrap_or_else(|violation| panic!("{violation}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_has_a_growing_token_and_leaves_nothing_behind() {
    let servers = EtcdCluster::start(1);
    let manager = manager(&servers, patient());
    let lock = manager.lock("orders:42");
    let mut last = None;
    for _ in 0..3 {
        let lease = lock.acquire().await.unwrap();
        let token = lease.fencing_token();
        assert!(token > last, "{token:?} after {last:?}");
        last = token;
        assert!(lock.try_acquire().await.is_err());
        lease.extend(HANG_LIMIT).await.unwrap();
        assert_eq!(lease.fencing_token(), token);
        lease.release().await.unwrap();
    }
    wait_until("all etcd leases are revoked", HANG_LIMIT, || {
        servers.ctl(&["lease", "list"]).contains("found 0 leases")
    });
    assert_eq!(
        servers.ctl(&["get", "--prefix", "", "--keys-only"]).trim(),
        ""
    );
}

#[tokio::test]
async fn dropped_acquires_leave_no_key() {
    let servers = EtcdCluster::start(1);
    let manager = manager(&servers, patient());
    for delay in 0..30 {
        let lock = manager.lock("r");
        let acquire = tokio::time::timeout(Duration::from_micros(delay * 300), lock.try_acquire());
        drop(acquire.await);
    }
    manager
        .lock("r")
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    manager.close().await;
    assert_eq!(
        servers.ctl(&["get", "--prefix", "", "--keys-only"]).trim(),
        ""
    );
}

#[tokio::test]
async fn deleted_key_ends_the_lease() {
    let servers = EtcdCluster::start(1);
    let lock = manager(&servers, patient())
        .lock("r")
        .auto_renew(Duration::from_millis(100));
    let lease = lock.acquire().await.unwrap();
    servers.ctl(&["del", "r"]);
    assert_matches!(lease.lost().await, LossReason::Refused);
}

#[tokio::test]
async fn restart_guard_is_accepted() {
    let servers = EtcdCluster::start(1);
    let manager = manager(
        &servers,
        Config::builder()
            .restart_guard(HANG_LIMIT)
            .operation_timeout(HANG_LIMIT / 2),
    );
    manager
        .lock("r")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
}

#[test]
fn close_releases_the_leases_of_a_stopped_runtime() {
    let servers = EtcdCluster::start(1);
    let manager = manager(&servers, patient());
    let [main, worker] = [(); 2].map(|()| tokio::runtime::Runtime::new().unwrap());
    let keys = ["a", "b"];
    let stored = || keys.map(|key| main.block_on(crate::time_left(&servers, key)).is_some());

    let [dropped, _owned] = keys.map(|key| worker.block_on(manager.lock(key).acquire()).unwrap());
    drop(worker);
    assert_eq!(stored(), [true, true]);

    drop(dropped);
    main.block_on(manager.close());
    assert_eq!(stored(), [false, false]);
}

#[test]
fn lease_that_is_dropped_in_a_short_runtime_is_released_by_its_own() {
    let servers = EtcdCluster::start(1);
    let manager = manager(&servers, patient());
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().build().unwrap()
    };

    let main = runtime();
    for _ in 0..3 {
        let lease = main.block_on(manager.lock("a").try_acquire()).unwrap();
        runtime().block_on(async move { drop(lease) });
    }
}

#[test]
fn third_runtime_does_not_wait_for_the_idle_runtime_of_a_dropped_lease() {
    let servers = EtcdCluster::start(1);
    let manager = manager(&servers, patient());
    let lock = manager.lock("a");
    let [idle, short, third] = [(); 3].map(|()| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().build().unwrap()
    });

    let lease = idle.block_on(lock.try_acquire()).unwrap();
    short.block_on(async move { drop(lease) });
    drop(short);

    third.block_on(async {
        // This is shorter than the operation timeout, after which the wait would end.
        let acquired = tokio::time::timeout(HANG_LIMIT / 2, lock.try_acquire()).await;
        acquired.unwrap().unwrap().release().await.unwrap();
    });
}
