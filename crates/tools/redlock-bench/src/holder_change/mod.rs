//! Measures how long a released lease is free before the next waiter has it.
//!
//! This gap is the time from the call of `release` to the return of the waiter's `acquire`. The releaser does not
//! request the lease again before the waiter has it.

mod ping;

use std::time::{Duration, Instant};

use redlock_tests::harness::{Cluster, Server};

use crate::failure::Failure;
use crate::measure::command_count;
use crate::measure::monotonic::now;
use crate::measure::runtime::{Threads, in_one_thread};
use crate::measure::servers::urls;
use crate::measure::statistics::{Median, mean, micros, quantile};
use crate::subject;
use crate::workers::contention_worker::MAX_WAIT;
use crate::workers::worker_process::WorkerProcess;
use ping::Ping;

/// The number of nodes, and whether the lease goes from task to task or from process to process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HolderChange {
    pub(crate) name: &'static str,
    pub(crate) nodes: usize,
    between_processes: bool,
}

impl HolderChange {
    pub(crate) const ALL: [Self; 4] = [
        Self::new("one process, 1 node", 1, false),
        Self::new("one process, 5 nodes", 5, false),
        Self::new("two processes, 1 node", 1, true),
        Self::new("two processes, 5 nodes", 5, true),
    ];

    const fn new(name: &'static str, nodes: usize, between_processes: bool) -> Self {
        Self {
            name,
            nodes,
            between_processes,
        }
    }

    pub(crate) fn run(&self, servers: &[Server]) -> Result<(), Failure> {
        let measured = if self.between_processes {
            between_processes(servers, &urls(servers))?
        } else {
            in_one_thread(within_one_process(servers))?
        };
        let sent = command_count::executed(servers)?.saturating_sub(measured.sent_before);
        measured.print(self.name, sent);
        Ok(())
    }
}

/// Measures the change of holder between two processes on a cluster.
pub(crate) fn on_cluster(name: &str, cluster: &Cluster) -> Result<(), Failure> {
    // One member only, because the processes split their nodes at commas.
    let url = first(&cluster.urls())?.replace("redis:", "redis+cluster:");
    let measured = between_processes(cluster.shards(), &[url])?;
    let sent = command_count::executed(cluster.shards())?.saturating_sub(measured.sent_before);
    measured.print(name, sent);
    Ok(())
}

pub(crate) const HEAD: &str = "\
change of holder         | count | gap p50, us | round trips (95 % interval) | gap mean, us (round trips) | gap p99, us | PING p50, us | PING mean, us | commands each";

/// The gaps, and the round trips measured between them.
#[derive(Debug, Default)]
struct Measured {
    gaps: Vec<f64>,
    pings: Vec<f64>,
    /// The number of commands that were sent before the first gap.
    sent_before: u64,
}

impl Measured {
    fn is_complete(&self, started: Instant) -> bool {
        self.gaps.len() >= MAX_COUNT || started.elapsed() >= MAX_TIME
    }

    /// Divides each gap by the round trip that followed it.
    fn gap_in_round_trips(&self) -> Option<Median> {
        let pairs = self.gaps.iter().zip(&self.pings);
        Median::of(pairs.map(|(gap, ping)| gap / ping).collect())
    }

    fn print(mut self, name: &str, sent: u64) {
        // This comes first, because `quantile` sorts the gaps.
        let round_trips = self.gap_in_round_trips();
        let round_trips = round_trips.map_or_else(String::new, |median| median.to_string());

        let count = self.gaps.len() as f64;
        let p50 = quantile(&mut self.gaps, 50).unwrap_or(f64::NAN);
        let p99 = quantile(&mut self.gaps, 99).unwrap_or(f64::NAN);
        let ping = quantile(&mut self.pings, 50).unwrap_or(f64::NAN);
        let (gap_mean, ping_mean) = (mean(&self.gaps), mean(&self.pings));
        // Each round trip was a command too.
        let commands = (sent as f64 - self.pings.len() as f64) / count;
        println!(
            "{name:<24} | {count:>5} | {p50:>11.0} | {round_trips:>27} | {gap_mean:>18.0} ({:>5.2}) | \
             {p99:>11.0} | {ping:>12.0} | {ping_mean:>13.0} | {commands:>13.1}",
            gap_mean / ping_mean
        );
    }
}

/// Hands the lease over between two tasks with one manager.
#[expect(clippy::disallowed_methods, reason = "a bench measures real time")]
async fn within_one_process(servers: &[Server]) -> Result<Measured, Failure> {
    let urls = urls(servers);
    let mut ping = Ping::connect(first(&urls)?).await?;
    let lock = subject::manager(&urls)?.lock("bench:change:one");
    for _ in 0..WARM_UP {
        lock.acquire().await?.release().await?;
    }
    let mut measured = Measured {
        sent_before: command_count::executed(servers)?,
        ..Measured::default()
    };
    let mut lease = lock.acquire().await?;
    let started = Instant::now();
    while !measured.is_complete(started) {
        let waiting = lock.clone();
        let waiter = tokio::spawn(async move {
            let lease = waiting.acquire_within(MAX_WAIT).await?;
            Ok::<_, Failure>((lease, now()?))
        });
        tokio::time::sleep(pause(measured.gaps.len())).await;
        let released = now()?;
        lease.release().await?;
        let (next, acquired) = waiter.await??;
        measured
            .gaps
            .push(micros(acquired.saturating_sub(released)));
        lease = next;
        // Paused as long as before the release, so that an idle processor slows both down alike.
        tokio::time::sleep(pause(measured.gaps.len())).await;
        measured.pings.push(micros(ping.round_trip().await?));
    }
    lease.release().await?;
    Ok(measured)
}

/// Hands the lease over between two processes with a manager each.
#[expect(clippy::disallowed_methods, reason = "a bench measures real time")]
fn between_processes(servers: &[Server], nodes: &[String]) -> Result<Measured, Failure> {
    let runtime = Threads::One.runtime()?;
    let urls = urls(servers);
    let mut ping = runtime.block_on(Ping::connect(first(&urls)?))?;
    let resource = "bench:change:two";
    let (mut holder, mut waiter) = (
        WorkerProcess::start(nodes, resource)?,
        WorkerProcess::start(nodes, resource)?,
    );
    for process in [&mut holder, &mut waiter] {
        process.read_time("ready ")?;
    }
    let mut measured = Measured {
        sent_before: command_count::executed(servers)?,
        ..Measured::default()
    };
    holder.send("acquire")?;
    holder.read_time("acquired ")?;
    let started = Instant::now();
    while !measured.is_complete(started) {
        waiter.send("acquire")?;
        std::thread::sleep(pause(measured.gaps.len()));
        holder.send("release")?;
        let acquired = waiter.read_time("acquired ")?;
        let released = holder.read_time("released ")?;
        measured
            .gaps
            .push(micros(acquired.saturating_sub(released)));
        std::mem::swap(&mut holder, &mut waiter);
        std::thread::sleep(pause(measured.gaps.len()));
        measured
            .pings
            .push(micros(runtime.block_on(ping.round_trip())?));
    }
    Ok(measured)
}

fn first(urls: &[String]) -> Result<&str, Failure> {
    Ok(urls.first().ok_or("no node")?)
}

/// Returns how long the waiter waits before the release. The time varies, so that the timer of a client that polls does
/// not fall into step with it.
fn pause(index: usize) -> Duration {
    Duration::from_micros(5_000 + (index as u64 * 1_237) % 5_000)
}

/// A workload ends after this number of changes of holder or after [`MAX_TIME`].
const MAX_COUNT: usize = 200;
const MAX_TIME: Duration = Duration::from_secs(10);
/// How often the lease is acquired and released before the first change of holder.
const WARM_UP: usize = 20;
