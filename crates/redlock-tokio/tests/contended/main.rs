//! Contended leases on five nodes, with random faults of a minority: never two holders, and no key outlives its ttl.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod backlog;
mod eviction;
mod failover;
mod faults;
mod foreign_keys;
mod forgetting;
mod line;
mod many_resources;
mod pool_line;
mod pool_processes;
mod progress;
mod replicas;
mod sick_node;
mod stale_writes;
mod tickets;
mod witness;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use faults::{Fault, Nodes};
use progress::Progress;
use redlock_tests::harness::{HANG_LIMIT, Stopwatch, may_own_servers, wait_until};
use redlock_tokio::{Config, Error, Manager};
use witness::Witness;

const TTL: Duration = Duration::from_millis(2_000);
const OPERATION: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_secs(10);
const RESOURCES: usize = 24;
const CONTENDERS: usize = 3;
const SEED: u64 = 5;

/// Acquires 3,000 leases, or 100,000 with `REDLOCK_LONG`.
#[test]
#[ignore = "slow"]
fn one_holder_at_a_time_while_a_minority_fails() {
    if !may_own_servers() {
        return;
    }
    let cycles = if std::env::var_os("REDLOCK_LONG").is_some() {
        100_000
    } else {
        3_000
    };
    let nodes = Arc::new(Nodes::start(TTL));
    let stop = Arc::new(AtomicBool::new(false));
    let threads = Fault::start(&nodes, SEED, &stop);
    let witness = Arc::new(Witness::start(RESOURCES));

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (manager, taken, tried) = runtime.block_on(contend(&nodes, &witness, cycles));
    stop.store(true, Ordering::Relaxed);
    let faults: Vec<_> = threads
        .into_iter()
        .map(|thread| thread.join().unwrap())
        .collect();

    // All faults are over. Keys that are left expire with their ttl.
    let keys = || {
        nodes
            .nodes()
            .iter()
            .map(|node| node.keys().len())
            .sum::<usize>()
    };
    let left = keys();
    let gone = wait_until("no key is left", HANG_LIMIT, || keys() == 0);
    let idle = wait_until("nothing runs", HANG_LIMIT, || manager.stats().running == 0);
    let stats = manager.stats();
    println!(
        "{} cycles in {taken:.1?} ({:.0} a second), {tried} acquires in vain; faults {faults:?}; {witness:?}; \
         {left} keys left at the end, none after {gone:.1?}, nothing ran after {idle:.1?}; {stats:?}",
        witness.done(),
        witness.done() as f64 / taken.as_secs_f64(),
    );
    witness.verify();
    assert!(witness.done() >= cycles);
    assert!(
        faults
            .iter()
            .flatten()
            .all(|(_, times)| *times > 0 || cycles < 100_000),
        "{faults:?}"
    );
    runtime.block_on(manager.close());
}

async fn contend(
    nodes: &Arc<Nodes>,
    witness: &Arc<Witness>,
    cycles: usize,
) -> (Manager, Duration, usize) {
    let config = Config::builder()
        .ttl(TTL)
        .operation_timeout(OPERATION)
        .retry_delay(Duration::from_millis(4))
        .build()
        .unwrap();
    let manager = Manager::redlock(nodes.urls(), config).unwrap();
    let tried = Arc::new(AtomicUsize::new(0));
    let watch = Stopwatch::start();
    let contenders: Vec<_> = (0..RESOURCES * CONTENDERS)
        .map(|number| {
            let resource = number % RESOURCES;
            let lock = manager.lock(format!("contended-{resource}"));
            let (witness, tried) = (Arc::clone(witness), Arc::clone(&tried));
            tokio::spawn(async move {
                let mut connection = witness.connect().await;
                let mut progress = Progress::start();
                while !witness.has_seen(cycles) {
                    progress.record(witness.done());

                    let asked = Stopwatch::start();
                    let acquired = lock.acquire_within(PATIENCE).await;
                    assert!(
                        asked.elapsed() < PATIENCE + HANG_LIMIT,
                        "{:?}",
                        asked.elapsed()
                    );
                    match acquired {
                        Ok(lease) => {
                            witness.hold(&mut connection, resource, &lease).await;
                            // The result depends on the faults.
                            let _ = lease.release().await;
                        }
                        Err(Error::NotAcquired(_)) => {
                            tried.fetch_add(1, Ordering::Relaxed);
                        }
                        Err(other) => panic!("{other}"),
                    }
                }
            })
        })
        .collect();
    for contender in contenders {
        contender.await.unwrap();
    }
    let taken = watch.elapsed();
    (manager, taken, tried.load(Ordering::Relaxed))
}
