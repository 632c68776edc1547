//! Lets several workers share one lease or claim, and extend it after each step of their work.
//!
//! The server is healthy and the ttl is long. So the model allows no loss, and refuses an extension
//! only while another is pending.

use std::sync::atomic::{AtomicUsize, Ordering};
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

/// Shares a lease, the leases of two locks, and a claim. Each worker makes `calls` calls on each.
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
    let extended = Arc::new(AtomicUsize::new(0));
    let worker = |number| {
        let random = Random::new(seed ^ (number << 48));
        work(Arc::clone(held), Arc::clone(&extended), random, calls).boxed()
    };
    threads.run((0..WORKERS).map(worker).collect());

    assert!(extended.load(Ordering::Relaxed) > 0, "no extension at all");
}

async fn work(held: Arc<dyn Shared>, extended: Arc<AtomicUsize>, mut random: Random, calls: usize) {
    for _ in 0..calls {
        let call = Polling::draw(&mut random).run(held.extend()).boxed();

        // The timer comes first, so that its wake-up does not end a call that has lost its own.
        let Either::Right((result, _)) = select(Timer::after(HANG_LIMIT), call).await else {
            panic!("`extend` hangs");
        };
        match result {
            Some(Ok(())) => _ = extended.fetch_add(1, Ordering::Relaxed),
            Some(Err(Error::ExtensionPending)) | None => {}
            Some(Err(error)) => panic!("{error}"),
        }
        assert!(held.is_held());

        // Without steps, the refused workers would use up their calls during one extension.
        Timer::after(Duration::from_micros(random.number() % 300)).await;
    }
}
