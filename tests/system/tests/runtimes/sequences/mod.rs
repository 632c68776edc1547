//! Draws sequences of public calls, with drops and cancellations, and runs them on real threads.
//! Each result must be that of a plain sequential model. The simulators run on one thread, so they
//! cannot find a command that overtakes another.
//!
//! Each test runs 4 seeds, or 50 with `REDLOCK_LONG`, from `REDLOCK_FIRST_SEED` on. A seed decides
//! the calls, but not the schedule of the threads, so a failure may take several runs to repeat.

mod callers;
mod claims;
mod client;
mod ending;
mod leases;
mod rivals;
mod sharing;

use std::env;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use redlock_driver::{Config, Connect, Manager};
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Primary, may_own_servers, shared_primaries};
use redlock_tokio::{MemoryServer, Tokio};
use tokio::runtime::{Builder, Runtime};

use self::callers::Threads;
use self::claims::ClaimSequence;
use self::client::{Client, TTL};
use self::leases::LeaseSequence;
use self::rivals::Rivals;

#[test]
fn leases_in_block_on_of_tokio() {
    check_leases_on_redis(&Threads::TokioBlockOn(two_workers()), manager::<Tokio>);
}

#[test]
fn leases_in_tasks_of_tokio() {
    check_leases_on_redis(&Threads::TokioTasks(two_workers()), manager::<Tokio>);
}

#[test]
fn leases_in_tasks_of_smol() {
    check_leases_on_redis(&Threads::SmolTasks, manager::<redlock_smol::Smol>);
}

#[test]
fn leases_in_block_on_of_smol() {
    check_leases_on_redis(&Threads::Plain, manager::<redlock_smol::Smol>);
}

#[test]
fn leases_in_tasks_of_async_std() {
    let manager = manager::<redlock_async_std::AsyncStd>;
    check_leases_on_redis(&Threads::AsyncStdTasks, manager);
}

#[test]
fn leases_of_the_blocking_adapter() {
    let can_cancel = false;

    for count in [1, 3] {
        let urls = urls(count);
        check_leases(&Threads::Plain, can_cancel, CALLS, || match &urls[..] {
            [url] => redlock_blocking::Manager::single(url, config()).unwrap(),
            urls => redlock_blocking::Manager::redlock(urls, config()).unwrap(),
        });
    }
}

#[test]
fn leases_on_a_connection_of_the_user() {
    let runtime = two_workers();
    let client = redis::Client::open(urls(1).remove(0)).unwrap();
    let settings = redis::AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    let connecting = client.get_multiplexed_async_connection_with_config(&settings);
    let connection = runtime.block_on(connecting).unwrap();

    let can_cancel = true;
    check_leases(&Threads::TokioBlockOn(runtime), can_cancel, CALLS, || {
        let connection = redlock_tokio::AioConnection::from(connection.clone());
        let node = redlock_tokio::Node::connection("redis", connection);
        Manager::<Tokio>::single(node, config()).unwrap()
    });
}

#[test]
fn leases_in_memory() {
    let threads = Threads::TokioBlockOn(two_workers());

    let can_cancel = true;
    check_leases(&threads, can_cancel, CALLS, || {
        let server = MemoryServer::new(Tokio::default());
        Manager::<Tokio>::single(&server, config()).unwrap()
    });
}

#[test]
fn leases_on_etcd() {
    if !may_own_servers() {
        return;
    }
    let etcd = EtcdCluster::start(1);
    let threads = Threads::TokioBlockOn(two_workers());

    // A call takes far longer than on Redis.
    let calls = CALLS / 5;
    let can_cancel = true;
    check_leases(&threads, can_cancel, calls, || {
        Manager::single(EtcdNode::new(etcd.urls()), config()).unwrap()
    });
}

#[test]
fn claims_in_block_on_of_tokio() {
    check_claims(&Threads::TokioBlockOn(two_workers()));
}

#[test]
fn claims_in_tasks_of_tokio() {
    check_claims(&Threads::TokioTasks(two_workers()));
}

fn check_leases_on_redis<C: Client + 'static>(threads: &Threads, manager: fn(&[String]) -> C) {
    let can_cancel = true;

    for count in [1, 3] {
        let urls = urls(count);
        check_leases(threads, can_cancel, CALLS, || manager(&urls));
    }
}

/// Runs each seed on a new manager: with one caller, with several that take turns with their
/// sequences, with several that compete for one resource, and with several that share a handle.
fn check_leases<C: Client + 'static>(
    threads: &Threads,
    can_cancel: bool,
    calls: usize,
    manager: impl Fn() -> C,
) {
    for seed in seeds() {
        let client: Arc<dyn Client> = Arc::new(manager());
        if seed % 2 == 1 {
            client.listen();
        }

        let sequence = |seed| LeaseSequence::new(Arc::clone(&client), can_cancel, seed);
        threads.run_sequences(vec![sequence(seed)], calls);
        threads.run_sequences(seeds_of_callers(seed).map(sequence).into(), calls / 2);

        let rivals = Rivals::new(Arc::clone(&client));
        let rival = |seed| Arc::clone(&rivals).compete(seed, calls / 8).boxed();
        threads.run(seeds_of_callers(seed).map(rival).into());

        sharing::check(threads, &client, seed, calls / 8);
    }
}

fn check_claims(threads: &Threads) {
    let urls = urls(1);

    for seed in seeds() {
        let manager = manager::<Tokio>(&urls);

        let sequence = |seed| ClaimSequence::new(&manager, seed);
        threads.run_sequences(vec![sequence(seed)], CALLS);
        threads.run_sequences(seeds_of_callers(seed).map(sequence).into(), CALLS / 2);
    }
}

/// How many calls a lone caller makes for each seed.
const CALLS: usize = 400;

/// Returns the seeds of this run, and prints each, so that a failure shows its seed.
fn seeds() -> impl Iterator<Item = u64> {
    let first = env::var("REDLOCK_FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let is_long = env::var_os("REDLOCK_LONG").is_some();
    let count = if is_long { 50 } else { 4 };

    (first..first + count).inspect(|seed| println!("REDLOCK_FIRST_SEED={seed}"))
}

fn seeds_of_callers(seed: u64) -> [u64; 3] {
    [1, 2, 3].map(|caller| seed ^ (caller << 48))
}

fn two_workers() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(2).enable_all().build().unwrap()
}

fn urls(count: usize) -> Vec<String> {
    shared_primaries(count).iter().map(Primary::url).collect()
}

fn manager<R: Connect + Default>(urls: &[String]) -> Manager<R> {
    match urls {
        [url] => Manager::single(url, config()).unwrap(),
        urls => Manager::redlock(urls, config()).unwrap(),
    }
}

/// Returns settings with which no call times out on a busy machine, and a refusal comes soon.
fn config() -> Config {
    let builder = Config::builder()
        .ttl(TTL)
        .operation_timeout(HANG_LIMIT)
        .attempts(2)
        .retry_delay(Duration::from_millis(1));
    builder.build().unwrap()
}
