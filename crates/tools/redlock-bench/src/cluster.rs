//! Measures leases on a Redis Cluster of three primaries, beside the cluster client of the `redis` crate.

use std::time::Instant;

use redis::cluster::ClusterClient;
use redis::cluster_async::ClusterConnection;
use redis::{Script, cmd};
use redlock_tests::harness::Cluster;
use redlock_tokio::Manager;
use tokio::task::JoinSet;

use crate::failure::Failure;
use crate::holder_change;
use crate::measure::runtime::Threads;
use crate::measure::statistics::quantile;
use crate::options::{Group, Options};
use crate::subject::{self, COMPARE_AND_DELETE, TOKEN};

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    if options.wants(Group::Cluster, CYCLES, false) {
        compare(&Cluster::start(), options.rounds())?;
    }
    if options.wants(Group::Cluster, HOLDER_CHANGE, false) {
        println!("\n{}", holder_change::HEAD);
        holder_change::on_cluster(HOLDER_CHANGE, &Cluster::start())?;
    }
    Ok(())
}

fn compare(cluster: &Cluster, rounds: usize) -> Result<(), Failure> {
    let mut measured = Vec::new();
    for round in 0..rounds {
        let mut rates = [0.0; 2];
        for kind in [round % 2, 1 - round % 2] {
            rates[kind] = Threads::All.runtime()?.block_on(async {
                let client = if kind == 0 {
                    Client::bare(cluster).await?
                } else {
                    Client::Redlock(subject::manager(&[cluster.url()])?)
                };
                client.rate(15).await?;
                client.rate(150).await
            })?;
        }
        measured.push([rates[0], rates[1], rates[1] / rates[0]]);
    }
    let [floor, redlock, ratio] = [0, 1, 2].map(|column| {
        quantile(
            &mut measured
                .iter()
                .map(|round| round[column])
                .collect::<Vec<_>>(),
            50,
        )
        .unwrap_or(f64::NAN)
    });
    println!("\n{CYCLES}, cycles/s: floor {floor:.0}, redlock {redlock:.0} ({ratio:.2})");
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

    /// Lets each task acquire and release its own resource, and returns the cycles per second.
    #[expect(clippy::disallowed_methods, reason = "a bench measures real time")]
    async fn rate(&self, cycles: u32) -> Result<f64, Failure> {
        let (started, mut tasks) = (Instant::now(), JoinSet::new());
        for task in 0..TASKS {
            let (mut client, key) = (self.clone(), format!("bench:{task}"));
            tasks.spawn(async move {
                for _ in 0..cycles {
                    client.cycle(&key).await?;
                }
                Ok::<_, Failure>(())
            });
        }
        tasks
            .join_all()
            .await
            .into_iter()
            .collect::<Result<(), _>>()?;
        Ok(f64::from(TASKS * cycles) / started.elapsed().as_secs_f64())
    }

    async fn cycle(&mut self, key: &str) -> Result<(), Failure> {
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
                cmd("EVALSHA")
                    .arg(&*digest)
                    .arg(1)
                    .arg(key)
                    .arg(TOKEN)
                    .exec_async(connection)
                    .await?;
            }
            Self::Redlock(manager) => manager.lock(key).acquire().await?.release().await?,
        }
        Ok(())
    }
}

const CYCLES: &str = "64 tasks, cluster";
const HOLDER_CHANGE: &str = "two processes, cluster";
const TASKS: u32 = 64;
