//! Queues for programs with threads.

use std::thread;
use std::time::Duration;

use redlock_blocking::claims::{Added, Claims};
use redlock_blocking::{Config, LeaseEnd, LossReason, Manager};
use redlock_tests::harness::HANG_LIMIT;

use crate::support::Fixture;

/// A queue that is the only handle of its manager.
fn client(fixture: &Fixture) -> Claims {
    let config = Config::builder()
        .ttl(HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap();
    Claims::new(
        &Manager::single(fixture.node.url(), config).unwrap(),
        &*fixture.name,
    )
    .unwrap()
}

#[test]
fn threads_get_each_item_once() {
    let queue = client(&Fixture::new());
    let work = || {
        let claim = queue.claim_within(HANG_LIMIT).unwrap().unwrap();
        let payload = claim.payload()[0];
        claim.complete().unwrap();
        payload
    };
    let mut done = thread::scope(|scope| {
        let workers = [(); 8].map(|()| scope.spawn(work));
        (0..8_u8).for_each(|id| assert_eq!(queue.add(&id.to_string(), [id]), Ok(Added::New)));
        workers.map(|worker| worker.join().unwrap())
    });
    done.sort_unstable();
    assert_eq!(done, [0, 1, 2, 3, 4, 5, 6, 7]);
}

#[test]
fn item_goes_through_each_state() {
    let queue = client(&Fixture::new())
        .configure(|settings| settings.attempts(1))
        .unwrap();
    queue.add_in(Duration::from_millis(1), "a", "old").unwrap();
    assert_eq!(queue.add_or_update("a", "new"), Ok(Added::Known));
    queue
        .claim_within(HANG_LIMIT)
        .unwrap()
        .unwrap()
        .release()
        .unwrap();
    let claim = queue.try_claim().unwrap().unwrap();
    claim.postpone(Duration::from_millis(1)).unwrap();
    assert_eq!(queue.counts().unwrap().later, 1);
    let claim = queue.claim_within(HANG_LIMIT).unwrap().unwrap();
    assert_eq!(
        (claim.id(), claim.payload(), claim.attempt()),
        ("a", &b"new"[..], 1)
    );
    claim.extend(3 * HANG_LIMIT).unwrap();
    assert!(claim.is_valid() && claim.valid_for() > HANG_LIMIT && claim.fencing_token().is_some());
    assert_eq!(
        queue.claimed_after(&queue.claimed(9).unwrap()[0], 9),
        Ok(Vec::new())
    );
    assert!(claim.is_last_attempt());
    claim.retry_in(HANG_LIMIT).unwrap();
    assert_eq!(queue.revive("a"), Ok(true));
    queue
        .try_claim()
        .unwrap()
        .unwrap()
        .set_aside("why")
        .unwrap();
    assert_eq!(queue.status().unwrap().unwrap().counts.failed, 1);
    assert_eq!(
        queue.failed_after(&queue.failed(9).unwrap()[0], 9),
        Ok(Vec::new())
    );
    assert_eq!((queue.revive("a"), queue.remove("a")), (Ok(true), Ok(true)));
}

#[test]
fn many_items_are_added_in_one_call() {
    let added = client(&Fixture::new()).add_many(&[("a", [1]), ("b", [2]), ("a", [3])]);
    assert_eq!(added, [Added::New, Added::New, Added::Known].map(Ok));
}

#[test]
fn last_handle_waits_until_its_item_is_given_back() {
    let fixture = Fixture::new();
    let queue = client(&fixture);
    queue.add("a", "").unwrap();
    let claim = client(&fixture).try_claim().unwrap().unwrap();
    assert_eq!(claim.check(), Ok(()));
    drop(claim);
    assert_eq!(queue.counts().unwrap().ready, 1);
}

#[test]
fn close_ends_claims_and_waiting_threads() {
    let queue = client(&Fixture::new());
    queue.add("a", "").unwrap();
    let claim = queue.try_claim().unwrap().unwrap();
    thread::scope(|scope| {
        let waiters = [(); 2].map(|()| scope.spawn(|| queue.claim_within(Duration::MAX)));
        thread::sleep(Duration::from_millis(50));
        queue.close();
        for waiter in waiters {
            // A claim that was on its way may get the item that is given back, and ends too.
            match waiter.join().unwrap() {
                Ok(claim) => assert!(!claim.unwrap().is_valid()),
                Err(error) => assert!(!error.is_transient(), "{error}"),
            }
        }
    });
    assert_eq!(claim.lost().wait(), LeaseEnd::Lost(LossReason::Closed));
}
