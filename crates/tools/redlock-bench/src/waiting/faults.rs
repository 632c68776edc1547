//! Measures how long a resource is idle when waiters, or the node with their line, are killed or frozen.

use std::time::Duration;

use nix::sys::signal::Signal;
use redlock_tests::harness::Server;
use tokio::time::sleep;

use super::relay::Zones;
use super::{HOLD, allow_connections, connect, resource};
use crate::Head;
use crate::failure::Failure;
use crate::measure::monotonic::now;
use crate::measure::runtime::Threads;
use crate::measure::servers::{servers, urls};
use crate::options::{Group, Options};
use crate::subject::{Kind, manager};
use crate::workers::hold_record::Summary;
use crate::workers::running::Running;
use crate::workers::worker_process::WorkerProcess;

#[derive(Clone, Copy)]
enum Fault {
    /// A tenth of the waiters get a signal: the first in line, and others at this distance from each other.
    Waiters(Signal, usize),
    /// Hits the node that has the line.
    Node(fn(&Server)),
}

const ROWS: [(&str, Fault); 6] = [
    (
        "each tenth waiter killed",
        Fault::Waiters(Signal::SIGKILL, 10),
    ),
    (
        "each tenth waiter frozen",
        Fault::Waiters(Signal::SIGSTOP, 10),
    ),
    (
        "first 20 waiters killed",
        Fault::Waiters(Signal::SIGKILL, 1),
    ),
    (
        "first 20 waiters frozen",
        Fault::Waiters(Signal::SIGSTOP, 1),
    ),
    ("node of the line killed", Fault::Node(Server::kill)),
    ("node of the line frozen", Fault::Node(Server::freeze)),
];

/// Runs the chosen rows.
pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let mut head = Head::new(HEAD.to_owned());
    for (name, fault) in ROWS
        .into_iter()
        .filter(|(name, _)| options.wants(Group::Faults, name, false))
    {
        head.print();
        allow_connections(CLIENTS, NODES)?;
        let summary = Threads::All
            .runtime()?
            .block_on(measure(fault, &servers(NODES)?))?;
        let rate = summary.acquisitions as f64 / DURATION.as_secs_f64();
        println!(
            "{name:<28} | {:>16} | {rate:>8.0}",
            summary.longest_idle.as_millis()
        );
    }
    Ok(())
}

/// Lets all clients line up behind a holder, so that the fault hits no holder, whose key would stay for its ttl.
async fn measure(fault: Fault, servers: &[Server]) -> Result<Summary, Failure> {
    let (urls, resource) = (urls(servers), resource(Kind::Redlock));
    let (count, distance) = match fault {
        Fault::Waiters(_, distance) => (CLIENTS / 10, distance),
        Fault::Node(_) => (0, 1),
    };
    let mut processes = Vec::new();
    for _ in 0..count {
        let mut process = WorkerProcess::start(&urls, &resource)?;
        process.read_time("ready ")?;
        processes.push(process);
    }
    let workers = connect(Kind::Redlock, &Zones::start(servers, 0)?, CLIENTS - count).await?;
    let lease = manager(&urls)?.lock(&*resource).acquire().await?;

    let from = now()? + LINING_UP;
    let (mut running, mut live) = (Running::default(), workers.iter());
    for place in 0..CLIENTS {
        match processes
            .get_mut(place / distance)
            .filter(|_| place % distance == 0)
        {
            Some(process) => process.send("acquire")?,
            None => {
                running.start(
                    live.next().ok_or("too few clients")?,
                    HOLD,
                    Duration::ZERO..from + DURATION,
                );
            }
        }
        sleep(Duration::from_millis(2)).await;
    }
    sleep(
        from.checked_sub(now()?)
            .ok_or("the machine is too busy: the clients were late")?,
    )
    .await;
    match fault {
        Fault::Waiters(signal, _) => processes
            .iter()
            .try_for_each(|process| process.signal(signal))?,
        Fault::Node(hit) => {
            let has_line = |server: &&Server| !server.keys_matching("*:redlock-line*").is_empty();
            hit(servers.iter().find(has_line).ok_or("no node has a line")?);
        }
    }
    lease.release().await?;
    Summary::of(
        running.finish().await?,
        workers.len(),
        from..from + DURATION,
    )
}

const HEAD: &str = "faults, 3 nodes, 200 clients | longest idle, ms | leases/s";
const NODES: usize = 3;
const CLIENTS: usize = 200;
const LINING_UP: Duration = Duration::from_millis(1500);
const DURATION: Duration = Duration::from_secs(4);
