//! Measures what fencing tokens cost on several nodes, and how often the nodes give different numbers.

use std::time::{Duration, Instant};

use redlock_tests::harness::{Relay, Server};
use redlock_tokio::{Error, Lock, Stats};
use tokio::task::JoinSet;

use crate::failure::Failure;
use crate::measure::runtime::{Threads, in_one_thread};
use crate::measure::servers::urls;
use crate::measure::statistics::{micros, quantile};
use crate::subject::manager;

/// The number of nodes, and of clients that acquire the same lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fencing {
    pub(crate) name: &'static str,
    pub(crate) nodes: usize,
    clients: usize,
    /// By how much a relay delays replies, as a network does.
    delay: Duration,
}

impl Fencing {
    pub(crate) const ALL: [Self; 9] = [
        Self::alone("fenced, 1 node", 1),
        Self::alone("fenced, 3 nodes", 3),
        Self::alone("fenced, 5 nodes", 5),
        Self {
            delay: Duration::from_millis(1),
            ..Self::alone("fenced, 3 nodes, 1 ms away", 3)
        },
        Self {
            delay: Duration::from_millis(1),
            ..Self::alone("fenced, 5 nodes, 1 ms away", 5)
        },
        Self {
            clients: 8,
            ..Self::alone("fenced, 3 nodes, 8 clients", 3)
        },
        Self {
            clients: 64,
            ..Self::alone("fenced, 3 nodes, 64 clients", 3)
        },
        Self {
            clients: 8,
            ..Self::alone("fenced, 5 nodes, 8 clients", 5)
        },
        Self {
            clients: 64,
            ..Self::alone("fenced, 5 nodes, 64 clients", 5)
        },
    ];

    const fn alone(name: &'static str, nodes: usize) -> Self {
        Self {
            name,
            nodes,
            clients: 1,
            delay: Duration::ZERO,
        }
    }

    pub(crate) fn run(&self, servers: &[Server]) -> Result<(), Failure> {
        let mut urls = urls(servers);
        let relays: Vec<_> = match self.delay {
            Duration::ZERO => Vec::new(),
            _ => servers
                .iter()
                .map(|server| Relay::start(server.address()))
                .collect(),
        };
        for (url, relay) in urls.iter_mut().zip(&relays) {
            relay.delay_replies(self.delay);
            *url = relay.url();
        }
        let (cost, stats) = if self.clients == 1 {
            in_one_thread(compare(&urls))?
        } else {
            let stats = Threads::All
                .runtime()?
                .block_on(contend(&urls, self.clients))?;
            (String::new(), stats)
        };
        let Stats {
            acquired,
            fencing_disagreements: repeated,
            ..
        } = stats;
        let share = 100.0 * repeated as f64 / acquired as f64;
        println!(
            "{:<27} | {cost:>28} | {acquired:>8} | {repeated:>8} ({share:.2} %)",
            self.name
        );
        Ok(())
    }
}

pub(crate) const HEAD: &str = "\
fencing                     | acquire p50, us, plain: with | acquired | asked again";

/// Acquires with and without a fencing token in turns.
async fn compare(urls: &[String]) -> Result<(String, Stats), Failure> {
    let manager = manager(urls)?;
    let plain = manager.lock("plain");
    let fenced = manager.lock("fenced").fencing("fence");
    let mut times = [Vec::new(), Vec::new()];
    for round in 0..CYCLES {
        for (lock, times) in [&plain, &fenced].into_iter().zip(&mut times) {
            let time = cycle(lock).await?;
            // The first cycles connect and load scripts.
            if round >= CYCLES / 10 {
                times.push(micros(time));
            }
        }
    }
    let [plain, fenced] = times.map(|mut times| quantile(&mut times, 50).unwrap_or(f64::NAN));
    let cost = format!("{plain:.0}: {fenced:.0} ({:.2})", fenced / plain);
    manager.close().await;
    Ok((cost, manager.stats()))
}

#[expect(clippy::disallowed_methods, reason = "a bench measures real time")]
async fn cycle(lock: &Lock) -> Result<Duration, Failure> {
    let started = Instant::now();
    let lease = lock.acquire().await?;
    let taken = started.elapsed();
    lease.release().await?;
    Ok(taken)
}

/// Lets clients acquire the same lease again and again. Each has its own manager, as in a process of its own.
#[expect(clippy::disallowed_methods, reason = "a bench measures real time")]
async fn contend(urls: &[String], clients: usize) -> Result<Stats, Failure> {
    let end = Instant::now() + CONTENTION;
    let mut tasks = JoinSet::new();
    for _ in 0..clients {
        let manager = manager(urls)?;
        tasks.spawn(async move {
            let lock = manager.lock("contended").fencing("contended-fence");
            while Instant::now() < end {
                match lock.acquire_within(CONTENTION).await {
                    Ok(lease) => lease.release().await?,
                    Err(Error::NotAcquired(_)) => {}
                    Err(other) => return Err(other.into()),
                }
            }
            manager.close().await;
            Ok::<_, Failure>(manager.stats())
        });
    }
    let mut sum = Stats::default();
    while let Some(stats) = tasks.join_next().await {
        let stats = stats??;
        sum.acquired += stats.acquired;
        sum.fencing_disagreements += stats.fencing_disagreements;
    }
    Ok(sum)
}

const CYCLES: usize = 2_000;
const CONTENTION: Duration = Duration::from_secs(5);
