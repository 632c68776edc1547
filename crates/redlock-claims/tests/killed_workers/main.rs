//! 32 workers in 4 processes that are killed, stopped and continued at random, on a server that is killed and restarted
//! with its data: each item is completed exactly once. `poison` has an item that kills its workers.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod poison;
mod worker;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use futures_util::future::join_all;
use redlock_claims::{Claims, Counts};
use redlock_tests::harness::{HANG_LIMIT, Random, Server, Stopwatch, may_own_servers};
use redlock_tokio::{Config, Manager, Tokio};

use worker::{Record, WORKERS, WorkerProcess};

const PROCESSES: usize = 4;
const QUEUE: &str = "work";
/// Short, so that the items of killed workers come back soon.
const TTL: Duration = Duration::from_millis(1_000);
const SEED: u64 = 22;

/// Completes 4,000 items, or 100,000 with `REDLOCK_LONG`.
#[test]
#[ignore = "slow"]
fn each_item_is_completed_exactly_once() {
    if !may_own_servers() {
        return;
    }
    let items: u64 = if std::env::var_os("REDLOCK_LONG").is_some() {
        100_000
    } else {
        4_000
    };
    let server = Arc::new(Server::builder().appendonly(true).start());
    let (record, stop) = (
        Arc::new(Record::default()),
        Arc::new(AtomicBool::new(false)),
    );
    let mut faults = vec![disturb_server(&server, &stop)];
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let queue = queue(&server.url());
    // An item that is added again after it was completed would be a new one, so the workers start afterwards.
    runtime.block_on(add(&queue, items));
    let watch = Stopwatch::start();
    faults.extend(
        (0..PROCESSES).map(|number| disturb_workers(number, &server.url(), &record, &stop)),
    );
    let counts = runtime.block_on(wait_until_empty(&queue));
    let took = watch.elapsed();
    stop.store(true, Ordering::Relaxed);
    let faults: Vec<_> = faults
        .into_iter()
        .map(|thread| thread.join().unwrap())
        .collect();

    println!(
        "{} items completed in {took:.1?} ({:.0} a second); {}; server killed {} times; workers [killed, stopped]: {:?}",
        counts.completed,
        counts.completed as f64 / took.as_secs_f64(),
        record.summary(),
        faults[0][0],
        &faults[1..],
    );
    // By the count of the server, which grows with each completion that it accepts.
    assert_eq!(counts.completed, items);
    record.verify(
        items,
        faults[1..]
            .iter()
            .map(|[killed, _]| killed * WORKERS as u64)
            .sum(),
    );
}

fn queue(url: &str) -> Claims<Tokio> {
    let config = Config::builder()
        .ttl(TTL)
        .operation_timeout(Duration::from_millis(400))
        // The server loses no write, and is killed so often that the guard would never end.
        .restart_guard(Duration::ZERO)
        .build()
        .unwrap();
    let queue = Claims::new(&Manager::single(url, config).unwrap(), QUEUE).unwrap();
    // No item is set aside, however often its workers are killed.
    queue
        .configure(|settings| {
            settings
                .attempts(u32::MAX)
                .retry_delay(Duration::from_millis(20))
        })
        .unwrap()
}

/// Adds all items. An item without a reply is added again, which changes nothing if it is known.
async fn add(queue: &Claims<Tokio>, items: u64) {
    const PARTS: u64 = 16;
    let adding = (0..PARTS).map(|part| {
        let queue = queue.clone();
        tokio::spawn(async move {
            for number in (part..items).step_by(PARTS as usize) {
                while queue.add(&number.to_string(), "").await.is_err() {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        })
    });
    for part in join_all(adding).await {
        part.unwrap();
    }
}

async fn wait_until_empty(queue: &Claims<Tokio>) -> Counts {
    let (mut last, mut progress) = (0, Stopwatch::start());
    loop {
        if let Ok(counts) = queue.counts().await {
            if counts.ready + counts.later + counts.claimed + counts.failed == 0 {
                return counts;
            }
            if counts.completed > last {
                (last, progress) = (counts.completed, Stopwatch::start());
            }
            assert!(
                progress.elapsed() < HANG_LIMIT,
                "no item was completed for long: {counts:?}"
            );
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Kills the server now and then, and starts it again with its data. Returns how often.
fn disturb_server(server: &Arc<Server>, stop: &Arc<AtomicBool>) -> thread::JoinHandle<[u64; 2]> {
    let (server, stop) = (Arc::clone(server), Arc::clone(stop));
    thread::spawn(move || {
        let (mut random, mut killed) = (Random::new(SEED), 0);
        while !stop.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(700 + random.number() % 1_500));
            server.kill();
            thread::sleep(Duration::from_millis(random.number() % 300));
            server.restart();
            killed += 1;
        }
        [killed, 0]
    })
}

/// Runs a worker process, and replaces it when it was killed. Returns how often it was killed, and how often stopped
/// for longer than the ttl.
fn disturb_workers(
    number: usize,
    url: &str,
    record: &Arc<Record>,
    stop: &Arc<AtomicBool>,
) -> thread::JoinHandle<[u64; 2]> {
    let (url, record, stop) = (url.to_owned(), Arc::clone(record), Arc::clone(stop));
    thread::spawn(move || {
        let (mut random, mut done) = (Random::new(SEED + 1 + number as u64), [0, 0]);
        let mut workers = WorkerProcess::start(&url, &record);
        while !stop.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(300 + random.number() % 1_200));
            if random.below(3) == 0 {
                drop(workers);
                workers = WorkerProcess::start(&url, &record);
                done[0] += 1;
            } else {
                workers.signal("STOP");
                thread::sleep(TTL + Duration::from_millis(random.number() % 500));
                workers.signal("CONT");
                done[1] += 1;
            }
        }
        done
    })
}
