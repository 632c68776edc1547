//! Lets several workers share one lease or claim, and extend it after each step of their work.
//!
//! The server is healthy and the ttl is long. So the model allows no loss, and refuses an extension
//! only while another is pending.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{Either, select};
use redlock_driver::Error;
use redlock_tests::harness::{HANG_LIMIT, Random, unique};
use smol::Timer;

use super::callers::Threads;
use super::client::{Client, Method, Shared, Target};
use super::ending::Polling;

const WORKERS: u64 = 4;

/// Shares a lease, the leases of two locks, and a claim. Each worker makes at least `calls` calls on each.
pub(super) fn check(threads: &Threads, client: &Arc<dyn Client>, seed: u64, calls: usize) {
    let (sender, handles) = mpsc::channel();
    let client = Arc::clone(client);

    let acquire = async move {
        let [a, b, c] = ["a", "b", "c"].map(|name| unique(name).into());
        for target in [Target::Renewed(a), Target::Locks([b, c])] {
            let held = client.acquire(&target, Method::TryAcquire).await.unwrap();
            sender.send(held as Box<dyn Shared>).unwrap();
        }

        if let Some(claim) = client.claim().await {
            sender.send(claim).unwrap();
        }
    };
    threads.run(vec![acquire.boxed()]);

    for held in handles {
        share(threads, &held.into(), seed, calls);
    }
}

fn share(threads: &Threads, held: &Arc<dyn Shared>, seed: u64, calls: usize) {
    let worker = |number| {
        let random = Random::new(seed ^ (number << 48));
        work(Arc::clone(held), random, calls).boxed()
    };
    threads.run((0..WORKERS).map(worker).collect());
}

async fn work(held: Arc<dyn Shared>, mut random: Random, calls: usize) {
    for _ in 0..calls {
        step_and_extend(&*held, &mut random).await;
    }

    // All calls so far may have been cancelled or refused. But each worker must get its turn.
    let mut limit = Timer::after(HANG_LIMIT);
    while !step_and_extend(&*held, &mut random).await {
        let is_over = (&mut limit).now_or_never().is_some();
        assert!(!is_over, "no extension succeeds");
    }
}

/// Returns whether the call has extended the lease, and was not cancelled or refused.
async fn step_and_extend(held: &dyn Shared, random: &mut Random) -> bool {
    // Without steps, the refused workers would use up their calls during one extension.
    Timer::after(Duration::from_micros(random.number() % 300)).await;

    // The timer comes first, so that its wake-up does not end a call that has lost its own.
    let call = Polling::draw(random).run(held.extend()).boxed();
    let Either::Right((result, _)) = select(Timer::after(HANG_LIMIT), call).await else {
        panic!("`extend` hangs");
    };
    assert!(held.is_held());

    match result {
        Some(Ok(())) => true,
        Some(Err(Error::ExtensionPending)) | None => false,
        Some(Err(error)) => panic!("{error}"),
    }
}
