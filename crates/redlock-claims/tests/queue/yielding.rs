//! A task that repeats a failing call lets its runtime run other tasks, and shut down.

use std::pin::pin;
use std::sync::mpsc;
use std::thread;

use futures_util::FutureExt as _;
use redlock_claims::Claims;
use redlock_tests::harness::{HANG_LIMIT, Stopwatch, own_servers};
use redlock_tokio::{Config, Locks, Manager, MemoryServer, Tokio};
use tokio::runtime::{Builder, Runtime};

use crate::support::{Fixture, claim, ms};

/// Checks that each call is pending at its first poll, and then fails.
macro_rules! assert_yield_and_fail {
    ($($call:expr),+ $(,)?) => {$({
        let name = stringify!($call);
        let mut call = pin!($call);
        assert!(call.as_mut().now_or_never().is_none(), "{name} has not yielded");
        assert!(call.await.is_err(), "{name} has not failed");
    })+};
}

fn manager_in_memory() -> Manager {
    Manager::single(MemoryServer::new(Tokio::default()), Config::default()).unwrap()
}

#[test]
fn runtime_is_dropped_while_tasks_repeat_an_add() {
    let queue = Fixture::new().queue;
    let runtime = Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();

    let (started, has_started) = mpsc::channel();
    runtime.spawn(async move {
        queue.add("first", "").await.unwrap();
        started.send(()).unwrap();

        // A runtime that shuts down drops each new task at once.
        while !matches!(tokio::spawn(async {}).now_or_never(), Some(Err(_))) {
            thread::sleep(ms(1));
        }
        loop {
            let _ = queue.add("next", "").await;
        }
    });
    has_started.recv_timeout(HANG_LIMIT).unwrap();

    let (dropped, was_dropped) = mpsc::channel();
    thread::spawn(move || {
        drop(runtime);
        dropped.send(())
    });
    was_dropped.recv_timeout(HANG_LIMIT).unwrap();
}

#[tokio::test]
async fn loop_without_a_pause_gets_a_lease_when_the_server_is_back() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let manager = Manager::single(servers[0].url(), Config::default()).unwrap();
    let lock = manager.lock("resource");

    servers[0].kill();
    for _ in 0..10 {
        assert_yield_and_fail!(lock.try_acquire());
    }

    servers[0].restart();
    let watch = Stopwatch::start();
    while let Err(error) = lock.try_acquire().await {
        assert!(watch.elapsed() < HANG_LIMIT, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn calls_on_a_closed_manager_yield() {
    let manager = manager_in_memory();
    let second = ms(1_000);

    let lock = manager.lock("one");
    let ticket = lock
        .acquire()
        .await
        .unwrap()
        .hand_over(second)
        .await
        .unwrap();
    let lease = manager.lock("held").acquire().await.unwrap();
    let any = manager.lock_any(["a", "b"]);
    let locks = Locks::new([manager.lock("c"), manager.lock("d")]);
    let leases = locks.acquire().await.unwrap();

    let queue = Claims::new(&manager, "jobs").unwrap();
    queue.add("id", "").await.unwrap();
    let claim = claim(&queue).await;

    manager.close().await;
    assert_yield_and_fail!(
        lock.acquire(),
        lock.try_acquire(),
        lock.acquire_within(second),
        lock.take_over(&ticket),
        lock.run(async |_| ()),
        any.acquire(),
        any.try_acquire(),
        locks.acquire(),
        locks.try_acquire(),
        lease.extend(second),
        lease.run(async {}),
        leases.extend(second),
        leases.run(async {}),
        manager.holder("one"),
        queue.add("id", ""),
        queue.add_many(&[("id", "")]).map(|mut all| all.remove(0)),
        queue.add_or_update("id", ""),
        queue.try_claim(),
        queue.claim_within(second),
        queue.counts(),
        queue.failed(1),
        queue.remove("id"),
        claim.extend(second),
        claim.run(async {}),
    );
}

#[tokio::test(start_paused = true)]
async fn calls_with_invalid_input_yield() {
    let manager = manager_in_memory();
    let lock = manager.lock("");
    let any = manager.lock_any([""]);
    let locks = Locks::new([]);
    let queue = Claims::new(&manager, "jobs").unwrap();

    assert_yield_and_fail!(
        lock.acquire(),
        lock.try_acquire(),
        any.acquire(),
        locks.acquire(),
        manager.holder(""),
        manager.probe(""),
        queue.add("", ""),
        queue.add_many(&[("", "")]).map(|mut all| all.remove(0)),
        queue.add_or_update("", ""),
    );
}

#[test]
fn calls_on_a_runtime_that_has_stopped_yield() {
    let stopped = Runtime::new().unwrap().handle().clone();
    let _entered = stopped.enter();

    let manager = manager_in_memory();
    let lock = manager.lock("resource");
    let queue = Claims::new(&manager, "jobs").unwrap();

    smol::block_on(async {
        assert_yield_and_fail!(
            lock.acquire(),
            manager.holder("resource"),
            manager.probe("resource"),
            manager.verify(HANG_LIMIT),
            queue.add("id", ""),
            queue.counts(),
            queue.claim_within(HANG_LIMIT),
        );
    });
}
