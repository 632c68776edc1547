//! Where a listener runs, and whether its events add up.

#![cfg(test)]

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use futures_util::FutureExt as _;
use redlock_tests::harness::HANG_LIMIT;
use redlock_tokio::events::{Event, ReleaseOutcome};
use redlock_tokio::{Config, Lease, LossReason, Manager, MemoryServer, Renewal, Tokio};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};

const MOMENT: Duration = Duration::from_millis(1);
const TTL: Duration = Duration::from_secs(600);

fn start() -> (MemoryServer, Manager) {
    let server = MemoryServer::new(Tokio::default());
    let config = Config::builder().ttl(TTL).operation_timeout(HANG_LIMIT);
    let manager = Manager::single(&server, config.build().unwrap()).unwrap();
    (server, manager)
}

fn recipe(manager: &Manager, held: Arc<AtomicI64>, lost: Arc<AtomicI64>) {
    manager.set_listener(move |_resource, event| match event {
        Event::Acquired { .. } => {
            held.fetch_add(1, Relaxed);
        }
        // `Closed` is no loss: the program has dropped the lease, or closed the manager.
        Event::Lost {
            reason: LossReason::Closed,
        }
        | Event::Released(ReleaseOutcome::Released)
        | Event::ReleaseFailed(_)
        | Event::HandedOver => {
            held.fetch_sub(1, Relaxed);
        }
        Event::Lost { .. } | Event::LostAtRelease => {
            held.fetch_sub(1, Relaxed);
            lost.fetch_add(1, Relaxed);
        }
        _ => {}
    });
}

#[derive(Default)]
struct Metrics {
    held: Arc<AtomicI64>,
    lost: Arc<AtomicI64>,
}

impl Metrics {
    fn of(manager: &Manager) -> Self {
        let metrics = Self::default();
        recipe(manager, metrics.held.clone(), metrics.lost.clone());
        metrics
    }
}

/// Ends a lease, checks that the gauge returns to 0, and returns the count of losses.
async fn losses(end: impl AsyncFnOnce(Lease, &MemoryServer, &Manager)) -> i64 {
    let (server, manager) = start();
    let metrics = Metrics::of(&manager);
    let lease = manager
        .lock("a")
        .auto_renew(Renewal::Off)
        .acquire()
        .await
        .unwrap();
    assert_eq!(metrics.held.load(Relaxed), 1);

    end(lease, &server, &manager).await;
    sleep(MOMENT).await;
    assert_eq!(metrics.held.load(Relaxed), 0);

    manager.close().await;
    assert_eq!(metrics.held.load(Relaxed), 0);
    metrics.lost.load(Relaxed)
}

#[tokio::test(start_paused = true)]
async fn lease_that_the_program_ends_is_no_loss() {
    let released = losses(async |lease, _, _| lease.release().await.unwrap());
    assert_eq!(released.await, 0);

    let dropped = losses(async |lease, _, _| drop(lease));
    assert_eq!(dropped.await, 0);

    let closed = losses(async |_lease, _, manager| manager.close().await);
    assert_eq!(closed.await, 0);

    let handed_over = losses(async |lease, _, _| {
        let _ticket = lease.hand_over(TTL).await.unwrap();
    });
    assert_eq!(handed_over.await, 0);

    let not_handed_over = losses(async |lease, server, _| {
        server.refuse(true);
        lease.hand_over(TTL).await.unwrap_err();
    });
    assert_eq!(not_handed_over.await, 0);

    let not_released = losses(async |lease, server, _| {
        server.hang();
        lease.release().await.unwrap_err();
    });
    assert_eq!(not_released.await, 0);

    let cancelled = losses(async |_lease, _, manager| {
        let lock = manager.lock_any(["a", "b"]);
        let run = lock.run(async |_| pending::<()>().await);
        timeout(HANG_LIMIT, run).await.unwrap_err();
    });
    assert_eq!(cancelled.await, 0);
}

#[tokio::test(start_paused = true)]
async fn each_loss_counts_once() {
    let expired = losses(async |_lease, _, _| sleep(TTL).await);
    assert_eq!(expired.await, 1);

    let released_late = losses(async |lease, _, _| {
        sleep(TTL).await;
        lease.release().await.unwrap_err();
    });
    assert_eq!(released_late.await, 1);

    let found_by_release = losses(async |lease, server, _| {
        server.remove("a");
        lease.release().await.unwrap_err();
    });
    assert_eq!(found_by_release.await, 1);

    let found_by_extension = losses(async |lease, server, _| {
        server.remove("a");
        lease.extend(TTL).await.unwrap_err();
        lease.release().await.unwrap_err();
    });
    assert_eq!(found_by_extension.await, 1);

    let held_too_long = losses(async |_lease, _, manager| {
        let lock = manager.lock("b").configure(|it| it.max_hold(TTL / 2));
        lock.run(async |_| pending::<()>().await).await.unwrap_err();
    });
    assert_eq!(held_too_long.await, 1);
}

#[test]
fn close_delivers_the_events_of_a_runtime_that_has_stopped() {
    let (server, manager) = start();
    let metrics = Metrics::of(&manager);
    let runtime = Builder::new_current_thread().enable_time().build().unwrap();
    let _held = runtime.block_on(manager.lock("a").acquire()).unwrap();
    runtime.block_on(async {
        let lease = manager.lock("b").acquire().await.unwrap();
        server.hang();
        timeout(MOMENT, lease.release()).await.unwrap_err();
    });

    drop(runtime);
    assert_eq!(metrics.held.load(Relaxed), 2);

    manager.close().now_or_never().unwrap();
    assert_eq!(metrics.held.load(Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn check_does_not_call_the_listener() {
    let (_server, manager) = start();
    let metrics = Metrics::of(&manager);
    let lease = manager.lock("a").acquire().await.unwrap();

    // One poll moves the clock, and lets no task run.
    tokio::time::advance(TTL).now_or_never();
    lease.check().unwrap_err();
    assert_eq!(metrics.lost.load(Relaxed), 0);

    sleep(MOMENT).await;
    assert_eq!(metrics.lost.load(Relaxed), 1);
}

#[test]
fn listener_may_lock_the_table_from_which_a_lease_is_dropped() {
    let (server, manager) = start();
    let table = Arc::new(Mutex::new(BTreeMap::<String, Lease>::new()));
    let shared = Arc::clone(&table);
    manager.set_listener(move |resource, event| {
        if matches!(event, Event::Lost { .. }) {
            shared.lock().unwrap().remove(resource);
        }
    });

    let (finished, wait) = mpsc::sync_channel(1);
    thread::spawn(move || {
        Runtime::new().unwrap().block_on(async {
            for _ in 0..1_000 {
                let lease = manager.lock("shard").acquire().await.unwrap();
                table.lock().unwrap().insert("shard".into(), lease);
                // The event of the round before must not have removed this lease.
                drop(table.lock().unwrap().remove("shard").unwrap());
            }
            manager.close().await;
        });
        finished.send(()).unwrap();
    });

    wait.recv_timeout(HANG_LIMIT).unwrap();
    assert!(server.keys().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_listener_holds_new_leases_back_and_misses_no_event() {
    let (_server, manager) = start();
    let (sender, events) = mpsc::sync_channel(0);
    let (entered, has_entered) = mpsc::sync_channel(1);
    manager.set_listener(move |_, event| {
        if matches!(event, Event::Lost { .. } | Event::AcquireFailed(_)) {
            _ = entered.try_send(());
            sender.send(()).unwrap();
        }
    });
    drop(manager.lock("first").acquire().await.unwrap());
    has_entered.recv_timeout(HANG_LIMIT).unwrap();

    for number in 0..3_000 {
        let lock = manager.lock(number.to_string());
        assert!(lock.try_acquire().now_or_never().is_none());
    }
    let stats = manager.stats();
    let ended = stats.given_up + stats.not_acquired;
    assert!((500..1_100).contains(&ended), "{ended}");

    for _ in 0..ended {
        events.recv_timeout(HANG_LIMIT).unwrap();
    }
}
