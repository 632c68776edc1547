//! `lock_any` of many resources, with faults, cancelled callers, and a manager that is closed.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::assert_matches;
use std::time::Duration;

use futures_util::future::join_all;
use redlock_tokio::{AnyLock, Config, Error, Manager, MemoryServer, Tokio};
use tokio::time::{Instant, sleep, timeout};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns three servers, at which another client has the first `taken` of 50 resources.
fn pool(taken: usize) -> ([MemoryServer; 3], Manager, AnyLock) {
    let servers = [(); 3].map(|()| MemoryServer::new(Tokio::default()));
    let manager = Manager::redlock(&servers, Config::default()).unwrap();
    let any = manager.lock_any((0..50).map(|number| format!("slot:{number}")));
    for server in &servers {
        server.set_reply_delay(ms(2));
        any.resources()
            .take(taken)
            .for_each(|name| server.set(name, "another client", None));
    }
    (servers, manager, any)
}

#[tokio::test(start_paused = true)]
async fn free_resources_cost_one_attempt_each() {
    let (_servers, manager, any) = pool(0);
    let leases = join_all((0..50).map(|_| any.acquire())).await;
    assert!(leases.iter().all(Result::is_ok));
    assert_eq!(
        (manager.stats().acquired, manager.stats().not_acquired),
        (50, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn outage_is_reported_only_while_it_lasts() {
    let (servers, _manager, any) = pool(50);
    let (during, after, ()) = tokio::join!(
        any.acquire_within(ms(2_000)),
        any.acquire_within(ms(4_000)),
        async {
            for (pause, refuses) in [(1_000, true), (2_000, false)] {
                sleep(ms(pause)).await;
                servers.iter().for_each(|server| server.refuse(refuses));
            }
        }
    );
    assert_matches!(&during, Err(Error::NotAcquired(failure)) if failure.is_unreachable());
    assert_matches!(&after, Err(error) if error.is_taken());

    servers.iter().for_each(MemoryServer::hang);
    let start = Instant::now();
    assert_matches!(
        any.acquire().await,
        Err(Error::NotAcquired(failure)) if failure.is_unreachable()
    );
    assert!(start.elapsed() < ms(600), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn attempt_of_a_cancelled_caller_goes_to_the_next_while_a_node_is_down() {
    let (servers, _manager, any) = pool(50);
    servers[0].refuse(true);
    let (start, wait) = (Instant::now(), || any.acquire_within(ms(9_000)));
    let (first, second, ()) = tokio::join!(timeout(ms(101), wait()), wait(), async {
        sleep(ms(100)).await;
        servers[1..]
            .iter()
            .for_each(|server| assert!(server.remove("slot:7")));
    });
    assert!(
        first.is_err() && start.elapsed() < ms(120),
        "{first:?} after {:?}",
        start.elapsed()
    );
    assert_eq!(second.unwrap().resource(), "slot:7");
}

#[tokio::test(start_paused = true)]
async fn close_ends_the_wait() {
    let (_servers, manager, any) = pool(50);
    let (waited, ()) = tokio::join!(timeout(ms(101), any.acquire_within(Duration::MAX)), async {
        sleep(ms(100)).await;
        manager.close().await;
    });
    assert_matches!(waited, Ok(Err(Error::Closed)));
    assert_matches!(any.acquire().await, Err(Error::Closed));
}
