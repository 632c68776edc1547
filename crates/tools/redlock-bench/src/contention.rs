//! Measures many tasks of one client that acquire the same lease, hold it for 1 ms and request it again at once.

use std::time::Duration;

use redlock_tests::harness::Server;

use crate::failure::Failure;
use crate::measure::command_count;
use crate::measure::monotonic::now;
use crate::measure::runtime::Threads;
use crate::measure::servers::urls;
use crate::subject::Kind;
use crate::workers::contention_worker::Worker;
use crate::workers::hold_record::Summary;
use crate::workers::running::Running;

/// The number of workers and nodes, and how long the workers contend.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contention {
    pub(crate) name: &'static str,
    pub(crate) nodes: usize,
    workers: usize,
    duration: Duration,
    /// Runs only with `--long`.
    pub(crate) long: bool,
}

impl Contention {
    pub(crate) const ALL: [Self; 4] = [
        Self::new("8 tasks, 1 node", 1, 8, 5),
        Self::new("8 tasks, 5 nodes", 5, 8, 5),
        Self::new("50 tasks, 1 node", 1, 50, 10),
        Self::new("50 tasks, 1 node, 60 s", 1, 50, 60),
    ];

    const fn new(name: &'static str, nodes: usize, workers: usize, seconds: u64) -> Self {
        let duration = Duration::from_secs(seconds);
        Self {
            name,
            nodes,
            workers,
            duration,
            long: seconds >= 60,
        }
    }

    pub(crate) fn run(&self, servers: &[Server]) -> Result<(), Failure> {
        Threads::All.runtime()?.block_on(async {
            for kind in [Kind::Redlock, Kind::Rslock] {
                let worker = Worker::connect(kind, &urls(servers), kind.name(), 0).await?;
                let before = command_count::executed(servers)?;
                let from = now()? + Duration::from_millis(50);
                let (span, mut running) = (from..from + self.duration, Running::default());
                for _ in 0..self.workers {
                    running.start(&worker, HOLD, span.clone());
                }
                let summary = Summary::of(running.finish().await?, self.workers, span)?;
                self.print(
                    kind.name(),
                    summary,
                    command_count::executed(servers)? - before,
                );
            }
            Ok(())
        })
    }

    fn print(&self, library: &str, summary: Summary, commands: u64) {
        let seconds = self.duration.as_secs_f64();
        let Summary {
            acquisitions,
            changes,
            longest_wait,
            least_wins,
            most_wins,
            ..
        } = summary;
        // There is no change if at most one worker acquired the lease.
        let commands = commands as f64 / changes.max(1) as f64;
        println!(
            "{:<25} | {library:<7} | {:>9.0} | {:>14.0} | {:>16.0} | {least_wins:>5} / {most_wins:>5} ({:.2}) | {commands:>15.1}",
            self.name,
            changes as f64 / seconds,
            acquisitions as f64 / seconds,
            longest_wait.as_secs_f64() * 1e3,
            least_wins as f64 / most_wins.max(1) as f64,
        );
    }
}

pub(crate) const HEAD: &str = "\
contention                | subject | changes/s | acquisitions/s | longest wait, ms | least / most wins    | commands/change";
const HOLD: Duration = Duration::from_millis(1);
