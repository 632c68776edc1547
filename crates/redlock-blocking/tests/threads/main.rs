//! The blocking API, used by several threads. Most tests have a server in memory.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod contracts;
mod deployments;
mod lease;
mod listener;
mod several;

use std::assert_matches;
use std::time::Duration;

use redlock_blocking::{BackgroundThread, Config, Error, Manager, MemoryServer};

/// How long a test waits for something that must happen before it fails.
const HANG: Duration = Duration::from_secs(60);

fn server() -> (MemoryServer, Manager) {
    let server = MemoryServer::new(BackgroundThread::default());
    // Long enough for a busy machine.
    let config = Config::builder()
        .ttl(HANG)
        .operation_timeout(HANG / 4)
        .fencing_by_clock(false)
        .build()
        .unwrap();
    let manager = Manager::single(&server, config).unwrap();
    (server, manager)
}

#[test]
fn lease_outlives_its_manager_when_it_is_handed_over() {
    let (server, giver) = server();
    let receiver = Manager::single(&server, giver.config().clone()).unwrap();
    let lease = giver
        .lock_any(["a"])
        .shared_fencing("fence")
        .acquire()
        .unwrap();
    drop(giver);
    let ticket = lease.hand_over(HANG).unwrap();
    let lock = receiver.lock("a").shared_fencing("fence");
    assert_eq!(
        lock.take_over(&ticket)
            .unwrap()
            .fencing_token()
            .unwrap()
            .get(),
        2
    );
    assert_matches!(lock.take_over(&ticket), Err(Error::LockLost(_)));
}

#[test]
fn holder_is_read_and_watched() {
    let (_server, manager) = server();
    let mut watch = manager.watch_holder("r");
    assert_eq!(watch.next(), Some(Ok(None)));
    assert_eq!(watch.next_within(Duration::from_millis(10)), None);
    let lease = manager.lock("r").label("one").acquire().unwrap();
    let holder = watch.next().unwrap().unwrap().unwrap();
    assert_eq!(holder.label(), Some("one"));
    assert_eq!(manager.holder("r"), Ok(Some(holder)));
    lease.release().unwrap();
    let _lease = manager.lock_any(["r"]).label("two").acquire().unwrap();
    assert_eq!(
        watch.next_within(HANG).unwrap().unwrap().unwrap().label(),
        Some("two")
    );
    manager.close();
    assert_eq!(watch.collect::<Vec<_>>(), [Err(Error::Closed)]);
}
