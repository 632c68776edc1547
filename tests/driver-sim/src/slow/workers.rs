//! A worker backs off after several late replies, but no call fails or outlasts its limit for that.

use std::assert_matches;

use futures_util::future::join;
use redlock_claims::{Claims, Error};
use redlock_driver::{Error as LeaseError, Manager};

use crate::choices::{Millis, duration};
use crate::several::setup::{HOUR, simulate, timed};
use crate::world::handle::{World, pause};
use crate::world::queue::NAME;
use crate::world::runtime::Simulated;

#[test]
fn worker_backs_off_only_after_a_second_late_reply() {
    for (late_replies, expected) in [(1, 0..50), (2, 2_000..STALL)] {
        simulate(1, 1, 1, async |world, managers| {
            let queue = queue_after(late_replies, world, &managers[0]).await;

            let (took, claim) = timed(world, queue.claim_within(HOUR)).await;
            assert!(claim.unwrap().is_some());
            assert!(expected.contains(&took), "{took} ms");
        });
    }
}

#[test]
fn calls_that_cannot_outlast_the_backoff_get_their_items() {
    simulate(1, 1, 1, async |world, managers| {
        let queue = queue_after(2, world, &managers[0]).await;

        let once = timed(world, queue.try_claim()).await;
        let within = timed(world, queue.claim_within(duration(300))).await;

        for ((took, claim), limit) in [(once, 50), (within, 350)] {
            assert!(claim.unwrap().is_some());
            assert!(took < limit, "{took} ms");
        }
    });
}

#[test]
fn close_ends_the_backoff() {
    simulate(1, 1, 1, async |world, managers| {
        let queue = queue_after(2, world, &managers[0]).await;

        let worker = timed(world, queue.claim_within(HOUR));
        let ((took, claim), ()) = join(worker, queue.close()).await;

        assert_matches!(claim, Err(Error::Lease(LeaseError::Closed)));
        assert!(took < 50, "{took} ms");
    });
}

/// Returns a queue with two items, whose last claims have had late replies.
async fn queue_after(
    late_replies: usize,
    world: &World,
    manager: &Manager<Simulated>,
) -> Claims<Simulated> {
    let queue = Claims::new(manager, NAME).unwrap();
    assert!(queue.try_claim().await.unwrap().is_none());

    for _ in 0..late_replies {
        world.state().freeze(0, STALL);
        let (claim, ()) = join(queue.try_claim(), pause(STALL + 100)).await;
        claim.unwrap_err();
    }

    for id in ["a", "b"] {
        queue.add(id, "").await.unwrap();
    }
    queue
}

const STALL: Millis = 3_000;
