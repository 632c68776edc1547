//! Names beyond 256 KiB are refused before anything is sent.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

use redlock_tokio::topology::Trial;
use redlock_tokio::{Config, ConfigError, Error, Locks, Manager, MemoryServer, Tokio};

const LIMIT: usize = 256 * 1_024;

fn name(letter: &str, bytes: usize) -> String {
    letter.repeat(bytes)
}

fn manager() -> Manager {
    let server = MemoryServer::new(Tokio::default());
    Manager::single(&server, Config::default()).unwrap()
}

#[track_caller]
fn assert_too_long<T>(result: Result<T, Error>) {
    let Err(Error::Config(error @ ConfigError::TooMany { max: LIMIT, .. })) = result else {
        panic!("not refused as too long");
    };
    assert!(error.to_string().contains("bytes in names"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn names_of_one_lease_count_together() {
    let manager = manager();
    let locks = |bytes: usize| {
        let [first, second] = [name("a", LIMIT / 2), name("b", bytes - LIMIT / 2)];
        [
            manager.lock(name("a", bytes)),
            manager.lock_all([first.as_str(), second.as_str()]),
            manager.lock(first.as_str()).fencing(second.as_str()),
            manager.lock(first.as_str()).shared_fencing(second.as_str()),
        ]
    };

    for lock in locks(LIMIT + 1) {
        assert_too_long(lock.try_acquire().await);
    }
    for lock in locks(LIMIT) {
        lock.try_acquire().await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn name_in_any_other_call_has_the_same_limit() {
    let manager = manager();
    let long = &*name("a", LIMIT + 1);

    assert_too_long(manager.holder(long).await);
    assert_too_long(manager.probe(long).await);
    assert_too_long(manager.lock_any(["free", long]).try_acquire().await);

    let locks = Locks::new([manager.lock("free"), manager.lock(long)]);
    assert_too_long(locks.try_acquire().await.map_err(|part| part.error));

    let trial = Trial::default().key_prefix(long);
    let limit = manager.config().operation_timeout();
    assert_too_long(manager.verify_with(limit, &trial).await);
}

#[tokio::test(start_paused = true)]
async fn longest_name_works_in_other_calls() {
    let manager = manager();
    let longest = &*name("a", LIMIT);
    assert_eq!(manager.holder(longest).await, Ok(None));
}
