//! One lease, used by one thread or by several.

use std::assert_matches;
use std::env;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use redlock_blocking::{Error, LeaseEnd, LockLost, LossReason, Renewal, RunError};
use redlock_tests::harness::wait_until;

use crate::{HANG, server};

#[test]
fn lease_is_acquired_extended_and_released() {
    let (server, manager) = server();
    let lock = manager.lock("orders:42").fencing("orders:42:fence");
    let lease = lock.acquire().unwrap();
    assert_eq!(
        server.get("orders:42").as_deref(),
        Some(lease.token().to_hex().as_str())
    );
    assert_eq!(
        (
            lease.resource(),
            lease.fencing_token().map(|token| token.get())
        ),
        ("orders:42", Some(1))
    );
    assert_matches!(lock.try_acquire(), Err(Error::NotAcquired(_)));
    lease.extend(3 * HANG).unwrap();
    assert!(lease.is_valid() && lease.valid_for() > HANG);
    lease.release().unwrap();
    assert_eq!(server.get("orders:42"), None);
    assert_eq!(manager.stats().released, 1);
}

#[test]
fn lease_is_renewed_while_its_thread_is_busy() {
    let (_server, manager) = server();
    let lock = manager
        .lock("report")
        .auto_renew(Renewal::Every(Duration::from_millis(20)));

    let kept = lock.run(|lease| {
        // Reading the counters drives no task, so only the background thread can renew.
        wait_until("three renewals", HANG, || manager.stats().renewed >= 3);
        lease.check()
    });

    assert_eq!(kept.unwrap(), Ok(()));
}

#[test]
fn result_of_the_work_is_kept_if_the_lease_is_lost() {
    let (server, manager) = server();
    let lock = manager
        .lock("report")
        .auto_renew(Renewal::Every(Duration::from_millis(20)));
    let outcome = lock.run(|lease| {
        assert!(server.remove("report"));
        assert_eq!(lease.lost().wait(), LeaseEnd::Lost(LossReason::Refused));
        assert_eq!(
            lease.check(),
            Err(LockLost {
                reason: LossReason::Refused
            })
        );
        7
    });
    let Err(RunError::LostMeanwhile { lost, done }) = outcome else {
        panic!("{outcome:?}")
    };
    assert_eq!((lost.reason, done), (LossReason::Refused, 7));
}

#[test]
fn lost_returns_when_the_lease_is_released() {
    let (server, manager) = server();
    let lease = manager.lock("watched").acquire().unwrap();
    let lost = lease.lost();
    assert_eq!(lost.wait_for(Duration::from_millis(1)), None);
    let watcher = thread::spawn(move || lost.wait_for(HANG));
    // The watcher returns when the release starts, not when its reply arrives.
    server.hang();
    let releaser = thread::spawn(move || lease.release());
    assert_eq!(watcher.join().unwrap(), Some(LeaseEnd::Released));
    server.resume();
    let _ = releaser.join().unwrap();
}

#[test]
fn panic_releases_the_lease() {
    let (server, manager) = server();
    let work = || manager.lock("report").run(|_| panic!("for the test"));
    assert!(catch_unwind(AssertUnwindSafe(work)).is_err());
    // The lease is released in the background, and the next caller waits for that.
    manager
        .lock("report")
        .acquire_within(HANG)
        .unwrap()
        .release()
        .unwrap();
    assert_eq!(server.get("report"), None);
}

#[test]
fn last_handle_waits_until_the_key_is_deleted() {
    let (server, manager) = server();
    server.set_request_delay(Duration::from_millis(20));
    let lease = manager.lock("report").acquire().unwrap();
    drop(manager);
    assert!(lease.is_valid(), "a lease is a handle too");
    drop(lease);
    assert_eq!(server.get("report"), None);
}

#[test]
fn close_ends_the_wait_of_other_threads() {
    let (server, manager) = server();
    server.set("report", "another client's", None);
    let waiting = manager.clone();
    let waiter = thread::spawn(move || waiting.lock("report").acquire_within(HANG).map(drop));
    while manager.stats().running == 0 {
        thread::yield_now();
    }
    manager.close();
    assert!(waiter.join().unwrap().is_err());
    assert_matches!(manager.lock("other").acquire(), Err(Error::Closed));
}

/// The test runs itself in a new process, because other tests start the background thread.
#[test]
fn manager_closed_before_its_first_use_stays_closed() {
    const INNER: &str = "REDLOCK_TEST_NEW_PROCESS";
    if env::var_os(INNER).is_none() {
        let mut inner = Command::new(env::current_exe().unwrap());
        inner
            .args([
                "--exact",
                "lease::manager_closed_before_its_first_use_stays_closed",
            ])
            .env(INNER, "1");
        let output = inner.output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains(" 1 passed"), "{text}");
        return;
    }
    let (_server, manager) = server();
    manager.close();
    assert_matches!(manager.lock("report").acquire(), Err(Error::Closed));
}

/// Each runtime has one thread. A call that needed that runtime would hang.
#[test]
fn calls_from_async_tasks_neither_panic_nor_hang() {
    let (_server, manager) = server();
    let done = Arc::new(AtomicU32::new(0));
    let work = |name: &'static str| {
        let (manager, done) = (manager.clone(), Arc::clone(&done));
        async move {
            manager
                .lock(name)
                .run(|lease| lease.check())
                .unwrap()
                .unwrap();
            drop(manager);
            done.fetch_add(1, Ordering::Relaxed);
        }
    };
    let tokio = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    tokio.block_on(tokio.spawn(work("tokio"))).unwrap();
    tokio.block_on(work("tokio, blocked on"));
    smol::block_on(smol::spawn(work("smol")));
    async_std::task::block_on(async_std::task::spawn(work("async-std")));
    assert_eq!(done.load(Ordering::Relaxed), 4);
}

/// Only the lease protects the counter.
#[test]
fn threads_exclude_each_other() {
    let (_server, manager) = server();
    let counter = AtomicU32::new(0);
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..25 {
                    let lease = manager.lock("counter").acquire_within(HANG).unwrap();
                    let seen = counter.load(Ordering::Relaxed);
                    thread::yield_now();
                    counter.store(seen + 1, Ordering::Relaxed);
                    lease.release().unwrap();
                }
            });
        }
    });
    assert_eq!(counter.load(Ordering::Relaxed), 200);
}

#[test]
fn one_of_several_resources_is_locked() {
    let (_server, manager) = server();
    let any = manager.lock_any(["gpu:0", "gpu:1"]);
    let leases = [any.acquire().unwrap(), any.acquire().unwrap()];
    let mut resources = leases.each_ref().map(redlock_blocking::Lease::resource);
    resources.sort_unstable();
    assert_eq!(resources, ["gpu:0", "gpu:1"]);
    assert_matches!(any.try_acquire(), Err(Error::NotAcquired(failure)) if failure.is_taken());
    drop(leases);
    assert!(
        any.run(|lease| lease.resource().starts_with("gpu:"))
            .unwrap()
    );
}
