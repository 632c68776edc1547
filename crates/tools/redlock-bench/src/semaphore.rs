//! Measures how busy a semaphore stays under a backlog, and how evenly its clients get their turns.
//!
//! The bare commands and `rslock` have no semaphore. Their tasks try one resource after the other,
//! and pause if all are taken.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use redlock_tests::harness::Server;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::failure::Failure;
use crate::measure::command_count::executed;
use crate::measure::runtime::Threads;
use crate::measure::servers::{servers, urls};
use crate::options::{Group, Options};
use crate::subject::{Kind, Subject, TTL};

/// Clients whose tasks ask again right after each lease.
#[derive(Clone, Copy)]
struct Workload {
    nodes: usize,
    resources: usize,
    clients: usize,
    tasks: usize,
    /// The mean length of the work.
    work: Duration,
}

/// What the clients of one subject have got.
struct Outcome {
    /// The share of the time in which the resources were used.
    busy: f64,
    /// The leases of the client with the fewest, where 1 is the mean.
    least_share: f64,
    commands_per_lease: f64,
}

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    for workload in Workload::ALL {
        let name = workload.name();
        if !options.wants(Group::Semaphore, &name) {
            continue;
        }

        println!("{name}");
        let mut bare_busy = None;
        for kind in Kind::ALL {
            // The bare commands do not clean up after a split vote.
            if kind == Kind::Baseline && workload.nodes > 1 {
                continue;
            }

            let servers = servers(workload.nodes)?;
            let outcome = Threads::All
                .runtime()?
                .block_on(workload.measure(kind, &servers))?;
            if kind == Kind::Baseline {
                bare_busy = Some(outcome.busy);
            }

            let ratio = bare_busy.map(|bare| format!(" ({:.2} of floor)", outcome.busy / bare));
            println!(
                "  {:<8} | busy {:.2}{}, least share {:.2}, {:.0} commands for a lease",
                kind.name(),
                outcome.busy,
                ratio.unwrap_or_default(),
                outcome.least_share,
                outcome.commands_per_lease,
            );
        }
    }
    Ok(())
}

impl Workload {
    const ALL: [Self; 6] = [
        Self::new(1, 10, 1, 20, 200),
        Self::new(1, 10, 2, 20, 200),
        Self::new(1, 10, 2, 20, 10),
        Self::new(1, 10, 40, 1, 200),
        Self::new(1, 100, 4, 50, 200),
        Self::new(3, 10, 8, 10, 200),
    ];

    const fn new(nodes: usize, resources: usize, clients: usize, tasks: usize, ms: u64) -> Self {
        Self {
            nodes,
            resources,
            clients,
            tasks,
            work: Duration::from_millis(ms),
        }
    }

    fn name(&self) -> String {
        format!(
            "busy pool, {} resources, {} clients with {} tasks, {:?} of work, {} nodes",
            self.resources, self.clients, self.tasks, self.work, self.nodes
        )
    }

    async fn measure(self, kind: Kind, servers: &[Server]) -> Result<Outcome, Failure> {
        let names = (0..self.resources).map(|number| format!("slot:{number}"));
        let names: Arc<[String]> = names.collect();

        let mut tasks = JoinSet::new();
        let mut counters = Vec::new();
        for client in 0..self.clients {
            let subject = Subject::new(kind, &urls(servers)).await?;
            let leases = Arc::new(AtomicU64::new(0));
            for task in 0..self.tasks {
                let seed = 13 * client + 37 * task;
                let (names, leases) = (Arc::clone(&names), Arc::clone(&leases));
                tasks.spawn(self.keep_working(subject.clone(), names, seed, leases));
            }
            counters.push(leases);
        }

        let take_counts = || counters.iter().map(|it| it.swap(0, Ordering::Relaxed));
        sleep(WARM_UP).await;
        take_counts().for_each(drop);
        let commands_before = executed(servers)?;

        sleep(SPAN).await;
        let leases = Vec::from_iter(take_counts());
        let commands = executed(servers)? - commands_before;

        // A task ends only with an error.
        if let Some(ended) = tasks.try_join_next() {
            ended??;
        }

        let total = leases.iter().sum::<u64>() as f64;
        let least = leases.iter().copied().min().unwrap_or_default() as f64;
        Ok(Outcome {
            busy: total * self.work.div_duration_f64(SPAN) / self.resources as f64,
            least_share: least * self.clients as f64 / total,
            commands_per_lease: commands as f64 / total,
        })
    }

    /// Holds one resource after the other, each for 50 to 150 % of the mean length of the work.
    async fn keep_working(
        self,
        subject: Subject,
        names: Arc<[String]>,
        seed: usize,
        leases: Arc<AtomicU64>,
    ) -> Result<(), Failure> {
        for round in 0.. {
            let choice = seed + 61 * round;
            let work = async {
                leases.fetch_add(1, Ordering::Relaxed);
                sleep(self.work * (50 + choice % 100) as u32 / 100).await;
            };
            hold_any(&subject, &names, choice, work).await?;
        }
        Ok(())
    }
}

/// Does the work with a lease on one of the resources. Subjects that poll begin at `first`.
async fn hold_any(
    subject: &Subject,
    names: &[String],
    first: usize,
    work: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let mut round = names.iter().cycle().skip(first % names.len()).zip(1..);
    let mut next_name = async || {
        let (name, number) = round.next().ok_or("no resource")?;
        if number % (names.len() + 1) == 0 {
            sleep(POLL_INTERVAL).await;
        }
        Ok::<_, Failure>(name)
    };

    match subject {
        Subject::Redlock(manager) => {
            let any = manager.lock_any(names.iter().map(String::as_str));
            let lease = any.acquire_within(Duration::MAX).await?;
            work.await;
            lease.release().await?;
        }
        Subject::Baseline(baseline) => {
            let mut name = next_name().await?;
            while baseline.acquire(name).await.is_err() {
                name = next_name().await?;
            }
            work.await;
            drop(baseline.release(name).await?);
        }
        Subject::Rslock(manager) => {
            let mut manager = manager.clone();
            manager.set_retry(1, Duration::from_millis(1));
            let lock = loop {
                if let Ok(lock) = manager.lock(next_name().await?.as_bytes(), TTL).await {
                    break lock;
                }
            };
            work.await;
            manager.unlock(&lock).await;
        }
    }
    Ok(())
}

const WARM_UP: Duration = Duration::from_secs(1);
const SPAN: Duration = Duration::from_secs(6);

/// The default `retry_delay`.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
