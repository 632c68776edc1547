//! A listener that owns handles of its manager.

use std::sync::{Mutex, mpsc};

use redlock_blocking::events::Event;
use redlock_blocking::{BackgroundThread, Config, Lease, Manager, MemoryServer};
use redlock_tests::harness::{HANG_LIMIT, wait_until};

#[test]
fn listener_may_drop_the_last_handle() {
    let server = MemoryServer::new(BackgroundThread::default());
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT);
    let manager = Manager::single(&server, config.build().unwrap()).unwrap();

    let (give, given) = mpsc::sync_channel::<Lease>(1);
    let (dropped, has_dropped) = mpsc::sync_channel(1);
    let given = Mutex::new(given);
    manager.set_listener(move |resource, event| {
        if resource == "first" && matches!(event, Event::Lost { .. }) {
            drop(given.lock().unwrap().recv_timeout(HANG_LIMIT).unwrap());
            dropped.send(()).unwrap();
        }
    });

    let first = manager.lock("first").acquire().unwrap();
    let last = manager.lock("last").acquire().unwrap();
    drop(manager);
    drop(first);
    give.send(last).unwrap();

    has_dropped.recv_timeout(HANG_LIMIT).unwrap();
    wait_until("no key is left", HANG_LIMIT, || server.keys().is_empty());
}
