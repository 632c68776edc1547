//! Fencing tokens on three nodes, where leases expire all the time and clients go on as if they had not.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use redlock_tests::harness::{Random, Server, may_own_servers};
use redlock_tokio::{Config, Error, Lock, Manager, Renewal};

use crate::progress::Progress;

const TTL: Duration = Duration::from_millis(30);
const PATIENCE: Duration = Duration::from_secs(1);
const RESOURCES: usize = 12;
const CLIENTS: usize = 4;
const SEED: u64 = 11;

/// A resource that remembers the largest token that it has seen.
#[derive(Debug, Default)]
struct Resource {
    /// All tokens that clients got.
    tokens: BTreeSet<u64>,
    /// The token of the last write.
    written: u64,
    refused: usize,
}

impl Resource {
    /// A client got this token. `before` is the largest token that any client had when it asked.
    fn on_token(&mut self, token: u64, before: u64) {
        assert!(
            token > before,
            "{token} is not larger than {before}, which was there before"
        );
        assert!(self.tokens.insert(token), "{token} was given twice");
    }

    fn largest(&self) -> u64 {
        self.tokens.last().copied().unwrap_or_default()
    }

    /// Refuses a write whose token is smaller than that of an earlier one.
    fn write(&mut self, token: u64) {
        if token < self.written {
            self.refused += 1;
        } else {
            self.written = token;
        }
    }
}

/// Acquires 2,000 leases, or 100,000 with `REDLOCK_LONG`.
///
/// Runs alone, because most attempts exceed their timeout of 15 ms on a busy machine.
#[test]
#[ignore = "needs a quiet machine"]
fn serial_fencing_tokens_are_unique_and_in_order_while_leases_expire() {
    if !may_own_servers() {
        return;
    }
    let cycles = if std::env::var_os("REDLOCK_LONG").is_some() {
        100_000
    } else {
        2_000
    };
    let nodes: Vec<_> = (0..3)
        .map(|_| Server::builder().appendonly(true).start())
        .collect();
    let urls: Vec<_> = nodes.iter().map(|node| node.url()).collect();
    let stop = Arc::new(AtomicBool::new(false));
    let faults = {
        let stop = Arc::clone(&stop);
        thread::spawn(move || inject_faults(&nodes, &stop))
    };

    let resources: Arc<Vec<Mutex<Resource>>> =
        Arc::new((0..RESOURCES).map(|_| Mutex::default()).collect());
    let done = Arc::new(AtomicUsize::new(0));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let managers = runtime.block_on(async {
        // Each has its own manager, as in a process of its own.
        let managers: Vec<_> = (0..CLIENTS).map(|_| manager(&urls)).collect();
        let clients: Vec<_> = (0..RESOURCES * CLIENTS)
            .map(|number| {
                let lock = managers[number % CLIENTS].lock(format!("fenced-{}", number / CLIENTS));
                let lock = lock.fencing(format!("fence-{}", number / CLIENTS));
                let (resources, done) = (Arc::clone(&resources), Arc::clone(&done));
                tokio::spawn(async move {
                    let mut random = Random::new(SEED + number as u64);
                    let mut progress = Progress::start();
                    while done.load(Ordering::Relaxed) < cycles {
                        progress.record(done.load(Ordering::Relaxed));
                        if use_once(&lock, &resources[number / CLIENTS], &mut random).await {
                            done.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                })
            })
            .collect();
        for client in clients {
            client.await.unwrap();
        }
        managers
    });
    stop.store(true, Ordering::Relaxed);
    let faults = faults.join().unwrap();
    let refused: usize = resources
        .iter()
        .map(|resource| resource.lock().unwrap().refused)
        .sum();
    let failed: u64 = managers
        .iter()
        .map(|manager| manager.stats().attempts_failed)
        .sum();
    println!(
        "{cycles} leases, {refused} writes refused, {failed} attempts failed, {faults} faults"
    );
    assert!(
        refused > 0,
        "no client wrote after its lease had expired and another one had written"
    );
}

fn manager(urls: &[String]) -> Manager {
    let config = Config::builder()
        .ttl(TTL)
        .auto_renew(Renewal::Off)
        // Each node restarts about every 2 s, so a majority would hardly ever be past its guard.
        .restart_guard(Duration::ZERO)
        .operation_timeout(TTL / 2)
        .retry_delay(TTL / 10)
        .build()
        .unwrap();
    Manager::redlock(urls.to_vec(), config).unwrap()
}

/// Acquires a lease and writes to the resource, sometimes much too late. Returns whether there was a lease.
async fn use_once(lock: &Lock, resource: &Mutex<Resource>, random: &mut Random) -> bool {
    let before = resource.lock().unwrap().largest();
    let lease = match lock.acquire_within(PATIENCE).await {
        Ok(lease) => lease,
        Err(Error::NotAcquired(_)) => return false,
        Err(other) => panic!("{other}"),
    };
    let token = lease.fencing_token().unwrap().get();
    resource.lock().unwrap().on_token(token, before);
    if random.below(20) == 0 {
        // The client is paused, and does not notice that its lease expires.
        tokio::time::sleep(TTL * 2).await;
    }
    resource.lock().unwrap().write(token);
    // The lease may be lost.
    let _ = lease.release().await;
    true
}

/// Freezes, or kills and restarts, one node at a time until `stop` is set. Returns how often.
fn inject_faults(nodes: &[Server], stop: &AtomicBool) -> usize {
    let mut random = Random::new(SEED);
    let mut faults = 0;
    while !stop.load(Ordering::Relaxed) {
        let node = &nodes[random.below(nodes.len())];
        if random.below(2) == 0 {
            node.freeze();
            thread::sleep(Duration::from_millis(random.below(200) as u64));
            node.thaw();
        } else {
            node.kill();
            node.restart();
        }
        faults += 1;
        thread::sleep(Duration::from_millis(100));
    }
    faults
}
