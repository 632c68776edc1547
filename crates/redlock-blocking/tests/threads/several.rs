//! Several resources: all of them, or one of them.

use std::assert_matches;
use std::time::Duration;

use redlock_blocking::{Error, Lease, LeaseEnd, Locks, LocksRunError, MemoryServer};

use crate::{HANG, server};

/// Returns locks for `b` on the first server and `a` on the second. They are the only handles of their managers.
fn two_servers() -> ([MemoryServer; 2], Locks) {
    let [(first, one), (second, other)] = [server(), server()];
    (
        [first, second],
        Locks::new([one.lock("b"), other.lock("a").fencing("fence")]),
    )
}

#[test]
fn leases_are_extended_and_released_together() {
    let ([first, second], both) = two_servers();
    let leases = both.acquire().unwrap();
    drop(both);
    assert_eq!(
        Vec::from_iter(leases.iter().map(Lease::resource)),
        ["b", "a"]
    );
    assert_eq!(leases[1].require_fencing_token().unwrap().get(), 1);
    assert_matches!(leases[0].require_fencing_token(), Err(Error::Config(_)));
    leases[0].extend(3 * HANG).unwrap();
    assert!(leases.is_valid() && leases.valid_for() < HANG);
    leases.extend(3 * HANG).unwrap();
    assert!(leases.valid_for() > HANG);
    let lost = leases.lost();
    leases.release().unwrap();
    assert_eq!(
        (lost.wait(), first.get("b"), second.get("a")),
        (LeaseEnd::Released, None, None)
    );
}

#[test]
fn nothing_is_held_if_one_resource_is_taken() {
    let ([first, second], both) = two_servers();
    second.set("a", "another client's", None);
    assert_eq!(both.try_acquire().unwrap_err().part, 1);
    drop(both);
    assert_eq!(first.get("b"), None);
}

#[test]
fn loss_of_one_lease_is_the_loss_of_all() {
    let ([first, second], both) = two_servers();
    let outcome = both.run(|leases| {
        assert!(second.remove("a"));
        assert_eq!(leases.extend(HANG).unwrap_err().part, 1);
        assert_matches!(
            leases.lost().wait_for(Duration::ZERO),
            Some(LeaseEnd::Lost(_))
        );
        assert!(!leases.is_valid() && leases[0].is_valid());
        leases.check().unwrap_err().part
    });
    assert_matches!(outcome, Err(LocksRunError::LostMeanwhile { lost, done: 1 }) if lost.part == 1);
    assert_eq!(first.get("b"), None);
}

#[test]
fn lease_that_is_kept_alone_keeps_its_manager_and_is_watched() {
    let leases = two_servers().1.acquire().unwrap();
    let lost = leases.lost();
    let [released, kept] = Vec::from_iter(leases).try_into().unwrap();
    released.release().unwrap();
    kept.extend(HANG).unwrap();
    assert_eq!(lost.wait_for(Duration::ZERO), None);
    drop(kept);
    assert_matches!(lost.wait(), LeaseEnd::Lost(_));
}

#[test]
fn run_within_waits_longer_than_the_attempts_last() {
    let (server, manager) = server();
    let lock = manager.lock("a").configure(|settings| settings.attempts(1));
    let any = manager
        .lock_any(lock.resources())
        .configure(|settings| settings.attempts(1));
    assert!(any.resources().eq(["a"]));
    let take = || server.set("a", "another client's", Some(Duration::from_millis(100)));
    take();
    assert!(lock.run_within(HANG, Lease::is_valid).unwrap());
    take();
    assert!(
        Locks::new([lock.clone()])
            .run_within(HANG, |leases| leases.is_valid())
            .unwrap()
    );
    take();
    assert!(
        any.hold_at_least(2 * HANG)
            .run_within(HANG, Lease::is_valid)
            .unwrap()
    );
    assert_matches!(lock.try_acquire(), Err(Error::NotAcquired(_)));
}
