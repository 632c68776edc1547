//! Measures leases on a Redis Cluster of three primaries, beside the cluster client of the `redis` crate.

use std::time::{Duration, Instant};

use redis::cluster::ClusterClient;
use redis::cluster_async::ClusterConnection;
use redis::{Script, cmd};
use redlock_tests::harness::Cluster;
use redlock_tokio::Manager;
use tokio::task::JoinSet;

use crate::failure::Failure;
use crate::holder_change;
use crate::measure::comparison::{self, Comparison, with_control};
use crate::measure::cpu_time::cpu_time;
use crate::measure::figures::Figures;
use crate::measure::runtime::Threads;
use crate::measure::size::Size;
use crate::options::{Group, Options};
use crate::subject::{self, COMPARE_AND_DELETE, Kind, TOKEN};

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    if options.wants(Group::Cluster, CYCLES) {
        compare(&Cluster::start(), options.rounds())?;
    }
    if options.wants(Group::Cluster, HOLDER_CHANGE) {
        println!("\n{}", holder_change::HEAD);
        holder_change::on_cluster(HOLDER_CHANGE, &Cluster::start())?;
    }
    Ok(())
}

fn compare(cluster: &Cluster, rounds: usize) -> Result<(), Failure> {
    let subjects = with_control(&[Kind::Baseline, Kind::Redlock]);

    let comparison = Comparison::measure(&subjects, SIZE.rounds(rounds), |kind, _| {
        Threads::All.runtime()?.block_on(async {
            let client = if *kind == Kind::Baseline {
                Client::bare(cluster).await?
            } else {
                Client::Redlock(subject::manager(&[cluster.url()])?)
            };
            client.run(SIZE.warm_up).await?;
            client.run(SIZE.cycles).await
        })
    })?;

    println!("\n{}", comparison::head());
    comparison.print(CYCLES);
    Ok(())
}

#[derive(Clone)]
enum Client {
    /// With the digest of the release.
    Bare(ClusterConnection, String),
    Redlock(Manager),
}

impl Client {
    async fn bare(cluster: &Cluster) -> Result<Self, Failure> {
        let mut connection = ClusterClient::new(cluster.urls())?
            .get_async_connection()
            .await?;
        let digest = Script::new(COMPARE_AND_DELETE)
            .prepare_invoke()
            .load_async(&mut connection)
            .await?;
        Ok(Self::Bare(connection, digest))
    }

    /// Lets each task acquire and release its own resource this often.
    #[expect(clippy::disallowed_methods, reason = "a bench measures real time")]
    async fn run(&self, cycles: usize) -> Result<Option<Figures>, Failure> {
        let cpu_before = cpu_time()?;
        let started = Instant::now();

        let mut tasks = JoinSet::new();
        for task in 0..TASKS {
            let (mut client, key) = (self.clone(), format!("bench:{task}"));
            tasks.spawn(async move {
                let mut times = Vec::with_capacity(cycles);
                for _ in 0..cycles {
                    times.push(client.cycle(&key).await?);
                }
                Ok::<_, Failure>(times)
            });
        }

        let mut times = Vec::with_capacity(TASKS * cycles);
        while let Some(done) = tasks.join_next().await {
            times.extend(done??);
        }

        let elapsed = started.elapsed();
        let cpu = cpu_time()?.saturating_sub(cpu_before);
        Ok(Figures::new(times, elapsed, cpu))
    }

    /// Acquires and releases once, and returns how long each took.
    #[expect(clippy::disallowed_methods, reason = "a bench measures real time")]
    async fn cycle(&mut self, key: &str) -> Result<[Duration; 2], Failure> {
        let started = Instant::now();
        let acquired;

        match self {
            Self::Bare(connection, digest) => {
                cmd("SET")
                    .arg(key)
                    .arg(TOKEN)
                    .arg("NX")
                    .arg("PX")
                    .arg(30_000)
                    .exec_async(connection)
                    .await?;
                acquired = started.elapsed();
                cmd("EVALSHA")
                    .arg(&*digest)
                    .arg(1)
                    .arg(key)
                    .arg(TOKEN)
                    .exec_async(connection)
                    .await?;
            }
            Self::Redlock(manager) => {
                let lease = manager.lock(key).acquire().await?;
                acquired = started.elapsed();
                lease.release().await?;
            }
        }

        Ok([acquired, started.elapsed() - acquired])
    }
}

const CYCLES: &str = "64 tasks, cluster";
const HOLDER_CHANGE: &str = "two processes, cluster";
const TASKS: usize = 64;
const SIZE: Size = Size::new(2, 5, 50);
