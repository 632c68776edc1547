//! Measures `Locks` beside one lock after the other, and many callers that wait in vain beside a lease that is renewed.
//! [`busy_pool`] measures a semaphore under a backlog.

#![expect(clippy::disallowed_methods, reason = "a bench measures real time")]

mod busy_pool;

use std::time::{Duration, Instant};

use redlock_tests::harness::Server;
use redlock_tokio::{Error, Locks, Renewal};
use tokio::task::JoinSet;

use crate::failure::Failure;
use crate::measure::command_count::executed;
use crate::measure::runtime::Threads;
use crate::measure::servers::{servers, urls};
use crate::options::{Group, Options};
use crate::subject::manager;

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    for (clients, count) in [(8, 1), (16, 2)] {
        let name = format!("Locks, {clients} clients, {count} servers");
        if options.wants(Group::Several, &name, false) {
            let (runtime, servers) = (Threads::All.runtime()?, servers(count)?);
            let by_hand = runtime.block_on(two_locks(&urls(&servers), clients, false))?;
            let together = runtime.block_on(two_locks(&urls(&servers), clients, true))?;
            println!(
                "{name:<40} | {HOLDS} holds in {together:.2?}, one lock after the other {by_hand:.2?}"
            );
        }
    }
    let rows = [
        (true, 100, 100),
        (true, 1, 10_000),
        (true, 10_000, 8),
        (false, 10_000, 1),
        (false, 10_000, 10_000),
    ];
    for (is_any, callers, resources) in rows {
        let name = format!(
            "{}, {callers} callers, {resources} resources",
            if is_any { "lock_any" } else { "lock" }
        );
        if options.wants(Group::Several, &name, false) {
            let row = Threads::All.runtime()?.block_on(wait_in_vain(
                &servers(1)?,
                is_any,
                callers,
                resources,
            ))?;
            println!("{name:<40} | {row}");
        }
    }
    busy_pool::run(options)
}

/// Lets clients with managers of their own hold two locks for 2 ms. With two servers, each has one of the locks.
async fn two_locks(
    urls: &[String],
    clients: usize,
    is_together: bool,
) -> Result<Duration, Failure> {
    let (started, mut tasks) = (Instant::now(), JoinSet::new());
    for _ in 0..clients {
        let (a, b) = (
            manager(&urls[..1])?.lock("a"),
            manager(&urls[urls.len() - 1..])?.lock("b"),
        );
        tasks.spawn(async move {
            for _ in 0..HOLDS / clients {
                let _leases = if is_together {
                    Vec::from_iter(
                        Locks::new([b.clone(), a.clone()])
                            .acquire_within(PATIENCE)
                            .await?,
                    )
                } else {
                    vec![
                        a.acquire_within(PATIENCE).await?,
                        b.acquire_within(PATIENCE).await?,
                    ]
                };
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
            Ok::<_, Error>(())
        });
    }
    tasks
        .join_all()
        .await
        .into_iter()
        .collect::<Result<(), _>>()?;
    Ok(started.elapsed())
}

/// Lets callers of one manager wait for resources that another client has: each for any of them, or for one.
async fn wait_in_vain(
    servers: &[Server],
    is_any: bool,
    callers: usize,
    resources: usize,
) -> Result<String, Failure> {
    let names: Vec<_> = (0..resources)
        .map(|number| format!("slot:{number}"))
        .collect();
    let (other, manager) = (manager(&urls(servers))?, manager(&urls(servers))?);
    let _taken = Locks::new(names.iter().map(|name| other.lock(&**name)))
        .acquire_within(PATIENCE)
        .await?;
    let held = manager
        .lock("held")
        .ttl(Duration::from_secs(2))
        .auto_renew(Renewal::ThirdOfTtl)
        .acquire()
        .await?;
    let (before, started, mut tasks) = (executed(servers)?, Instant::now(), JoinSet::new());
    let any = manager.lock_any(names.clone());
    for name in names.iter().cycle().take(callers) {
        let (any, one) = (any.clone(), manager.lock(&**name));
        tasks.spawn(async move {
            let waited = if is_any {
                any.acquire_within(PATIENCE).await
            } else {
                one.acquire_within(PATIENCE).await
            };
            usize::from(matches!(waited, Err(Error::NotAcquired(failure)) if failure.is_taken()))
        });
    }
    let taken: usize = tasks.join_all().await.into_iter().sum();
    Ok(format!(
        "a wait of {PATIENCE:?} ends after {:.2?}, {taken} as taken, {} commands; another lease is {}, {} renewals failed",
        started.elapsed(),
        executed(servers)? - before,
        if held.is_valid() { "held" } else { "LOST" },
        manager.stats().renewals_failed,
    ))
}

const HOLDS: usize = 160;
const PATIENCE: Duration = Duration::from_secs(5);
