//! Measures many clients that acquire the same lease, hold it for 1 ms and request it again at once.

use std::time::Duration;

use redlock_tests::harness::Server;
use tokio::task::JoinSet;

use crate::failure::Failure;
use crate::measure::command_count;
use crate::measure::monotonic::now;
use crate::measure::servers::urls;
use crate::subject::{self, Kind};
use crate::workers::contention_worker::Worker;
use crate::workers::hold_record::Summary;
use crate::workers::worker_process::WorkerProcess;

/// The number of workers and nodes, and how long the workers contend.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contention {
    pub(crate) name: &'static str,
    pub(crate) nodes: usize,
    workers: usize,
    /// Each worker is a process instead of a task.
    processes: bool,
    duration: Duration,
    /// Runs only with `--long`.
    pub(crate) long: bool,
}

impl Contention {
    pub(crate) const ALL: [Self; 7] = [
        Self::new("8 tasks, 1 node", 1, 8, false, 5),
        Self::new("8 tasks, 5 nodes", 5, 8, false, 5),
        Self::new("8 processes, 1 node", 1, 8, true, 5),
        Self::new("8 processes, 5 nodes", 5, 8, true, 5),
        Self::new("50 tasks, 1 node", 1, 50, false, 10),
        Self::new("50 tasks, 1 node, 60 s", 1, 50, false, 60),
        Self::new("8 processes, 1 node, 60 s", 1, 8, true, 60),
    ];

    const fn new(name: &'static str, nodes: usize, workers: usize, processes: bool, seconds: u64) -> Self {
        let duration = Duration::from_secs(seconds);
        Self { name, nodes, workers, processes, duration, long: seconds >= 60 }
    }

    pub(crate) fn run(&self, servers: &[Server]) -> Result<(), Failure> {
        let urls = urls(servers);
        if self.processes {
            let mut workers = Vec::with_capacity(self.workers);
            for _ in 0..self.workers {
                workers.push(WorkerProcess::start(&urls, RESOURCE)?);
            }
            for worker in &mut workers {
                worker.read_time("ready ")?;
            }
            for kind in [Kind::Redlock, Kind::Rslock] {
                let before = command_count::sent(servers)?;
                let summary = self.among_processes(kind, &mut workers)?;
                self.print(kind.name(), summary, command_count::sent(servers)? - before);
            }
            return Ok(());
        }
        let lock = subject::manager(&urls)?.lock(RESOURCE);
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let rslock = runtime.block_on(Worker::rslock(&urls, RESOURCE))?;
        for worker in [Worker::redlock(lock), rslock] {
            runtime.block_on(worker.contend(0, Duration::ZERO, now()? + WARM_UP))?;
            let before = command_count::sent(servers)?;
            let summary = runtime.block_on(self.among_tasks(&worker))?;
            self.print(worker.library(), summary, command_count::sent(servers)? - before);
        }
        Ok(())
    }

    async fn among_tasks(&self, worker: &Worker) -> Result<Summary, Failure> {
        let from = now()? + Duration::from_millis(50);
        let until = from + self.duration;
        let mut tasks = JoinSet::new();
        for id in 0..self.workers {
            let worker = worker.clone();
            tasks.spawn(async move { worker.contend(id, from, until).await });
        }
        let mut records = Vec::new();
        while let Some(done) = tasks.join_next().await {
            records.extend(done??);
        }
        Summary::of(records, self.workers)
    }

    fn among_processes(&self, kind: Kind, workers: &mut [WorkerProcess]) -> Result<Summary, Failure> {
        let from = now()? + Duration::from_millis(200);
        let until = from + self.duration;
        for (id, worker) in workers.iter_mut().enumerate() {
            worker.send(&format!("contend {} {id} {} {}", kind.name(), from.as_nanos(), until.as_nanos()))?;
        }
        let mut records = Vec::new();
        for worker in workers {
            records.extend(worker.read_records()?);
        }
        Summary::of(records, self.workers)
    }

    fn print(&self, library: &str, summary: Summary, sent: u64) {
        let seconds = self.duration.as_secs_f64();
        let Summary { acquisitions, changes, longest_wait, least_wins, most_wins } = summary;
        // There is no change if at most one worker acquired the lease.
        let sent = sent as f64 / changes.max(1) as f64;
        println!(
            "{:<25} | {library:<7} | {:>9.0} | {:>14.0} | {:>16.0} | {least_wins:>5} / {most_wins:>5} ({:.2}) | {:>7.1} ({:>5.1})",
            self.name,
            changes as f64 / seconds,
            acquisitions as f64 / seconds,
            longest_wait.as_secs_f64() * 1e3,
            least_wins as f64 / most_wins.max(1) as f64,
            sent,
            sent / if self.processes { self.workers as f64 } else { 1.0 },
        );
    }
}

pub(crate) const HEAD: &str = "\
contention                | subject | changes/s | acquisitions/s | longest wait, ms | least / most wins    | commands/change (and process)";
const RESOURCE: &str = "bench:contention";
const WARM_UP: Duration = Duration::from_millis(50);
