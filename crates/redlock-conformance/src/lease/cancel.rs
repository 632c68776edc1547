//! Checks of futures and leases that are dropped.
//!
//! After a failed `should` a check is tried again, because a busy machine may be the cause.

use std::thread;

use redlock_driver::{Lease, Runtime};

use super::super::outcome::{During as _, Failure, Outcome, should};
use super::super::time::ms;
use super::bench::{LONG, LeaseBench, poll_up_to};

/// Checks that a dropped acquire leaves no key and no task. Drops it after each possible number of
/// polls, from none to its end, while commands and replies are in transit.
pub(super) async fn acquire_may_be_dropped<R: Runtime>(runtime: R) -> Outcome {
    for nodes in [1, 3] {
        for polls in 0..MAX_POLLS {
            let bench = slow_bench(runtime.clone(), nodes)?;
            let lock = bench.lock();
            let acquired = poll_up_to(&bench.runtime, polls, lock.acquire()).await;
            let completed = acquired.is_some();
            if let Some(lease) = acquired {
                lease
                    .during("acquiring from slow nodes")?
                    .release()
                    .await
                    .during("releasing at slow nodes")?;
            }

            bench
                .is_clean(&format!(
                    "after an acquire that was dropped after {polls} polls"
                ))
                .await?;
            if completed {
                break;
            }
            check_poll_limit(polls)?;
        }
    }
    Ok(())
}

/// Checks that an extension that is dropped after any number of polls leaves the lease valid.
pub(super) async fn extend_may_be_dropped<R: Runtime>(runtime: R) -> Outcome {
    for polls in 0..MAX_POLLS {
        let (bench, lease) = slow_lease(runtime.clone()).await?;
        let extended = poll_up_to(&bench.runtime, polls, lease.extend(LONG)).await;
        should(
            lease.is_valid(),
            format_args!("an extension that was dropped ended the lease"),
        )?;

        drop(lease);
        bench
            .is_clean(&format!(
                "after an extension that was dropped after {polls} polls"
            ))
            .await?;

        if let Some(extended) = extended {
            return extended.during("extending at slow nodes");
        }
        check_poll_limit(polls)?;
    }
    Ok(())
}

/// Checks that a release that is dropped after any number of polls still deletes the keys.
pub(super) async fn release_may_be_dropped<R: Runtime>(runtime: R) -> Outcome {
    for polls in 0..MAX_POLLS {
        let (bench, lease) = slow_lease(runtime.clone()).await?;
        let released = poll_up_to(&bench.runtime, polls, lease.release()).await;
        bench
            .is_clean(&format!(
                "after a release that was dropped after {polls} polls"
            ))
            .await?;

        if let Some(released) = released {
            return released.during("releasing at slow nodes");
        }
        check_poll_limit(polls)?;
    }
    Ok(())
}

/// Checks that a dropped lease is released, also from a thread outside of the runtime.
pub(super) async fn handle_may_be_dropped<R: Runtime>(runtime: R) -> Outcome {
    let (bench, lease) = slow_lease(runtime).await?;
    drop(lease);
    bench.is_clean("after a lease was dropped").await?;

    let lease = bench
        .lock()
        .acquire()
        .await
        .during("acquiring a lease that was dropped")?;
    let elsewhere = thread::Builder::new()
        .spawn(move || drop(lease))
        .during("starting a thread")?;
    let panicked = |_| Failure::certain("dropping a lease on another thread panicked");
    elsewhere.join().map_err(panicked)?;
    bench
        .is_clean("after a lease was dropped on another thread")
        .await
}

/// Nodes with a delay of a few milliseconds in each direction, which differs from node to node.
fn slow_bench<R: Runtime>(runtime: R, nodes: usize) -> Outcome<LeaseBench<R>> {
    let bench = LeaseBench::new(runtime, nodes, |settings| settings)?;
    for (node, delay) in bench.nodes.iter().zip(1..) {
        node.set_request_delay(ms(delay));
        node.set_reply_delay(ms(delay));
    }
    Ok(bench)
}

async fn slow_lease<R: Runtime>(runtime: R) -> Outcome<(LeaseBench<R>, Lease<R>)> {
    let bench = slow_bench(runtime, 3)?;
    let lease = bench
        .lock()
        .acquire()
        .await
        .during("acquiring from slow nodes")?;
    Ok((bench, lease))
}

/// Fails if an operation has used up its polls without ending.
fn check_poll_limit(polls: usize) -> Outcome {
    let case = "an operation of a few milliseconds had not ended";
    should(
        polls + 1 < MAX_POLLS,
        format_args!("{case} after {polls} polls a millisecond apart"),
    )
}

/// About ten are needed.
const MAX_POLLS: usize = 100;
