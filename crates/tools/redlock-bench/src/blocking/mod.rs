//! Measures `redlock-blocking` beside other blocking libraries and the bare commands.

mod library;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::sync::{PoisonError, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use redlock_tests::harness::Server;

use crate::failure::Failure;
use crate::measure::comparison::{self, CONTROL, Comparison, ROUNDS_OF_SLOW_SUBJECT};
use crate::measure::cpu_time::cpu_time;
use crate::measure::figures::Figures;
use crate::measure::servers::urls;
use crate::measure::size::Size;
use library::{Cycle, Library};

/// Threads that acquire and release, each its own resource.
pub(crate) struct Blocking {
    pub(crate) name: &'static str,
    pub(crate) nodes: usize,
    threads: usize,
    size: Size,
    /// The last node is frozen after the warm-up.
    frozen: bool,
}

/// Returns the head of the table.
pub(crate) fn head() -> String {
    format!(
        "threads: redlock is redlock-blocking, rslock is blocked on, and the floor sends to one \
         node after the other; a round without an end in {} s is not counted\n{}",
        MAX_TIME.as_secs(),
        comparison::head()
    )
}

/// How long a round may take. A library without a timeout waits for a frozen node until it is thawed.
const MAX_TIME: Duration = Duration::from_secs(5);

impl Blocking {
    pub(crate) const ALL: [Self; 5] = [
        Self::new("1 node", 1, 1, Size::ALONE),
        Self::new("1 node, 4 threads", 1, 4, Size::new(12, 10, 100)),
        Self::new("1 node, 16 threads", 1, 16, Size::new(8, 5, 60)),
        Self::new("3 nodes", 3, 1, Size::ALONE_SLOWER),
        Self {
            frozen: true,
            ..Self::new("3 nodes, 1 frozen", 3, 1, Size::new(1, 3, 3))
        },
    ];

    const fn new(name: &'static str, nodes: usize, threads: usize, size: Size) -> Self {
        Self {
            name,
            nodes,
            threads,
            size,
            frozen: false,
        }
    }

    pub(crate) fn run(&self, servers: &[Server], rounds: usize) -> Result<(), Failure> {
        let mut subjects = Vec::from(Library::ALL.map(|library| (library.name(), library)));

        // With a frozen node, a round of the bare commands takes all of `MAX_TIME`.
        let rounds = if self.frozen {
            1
        } else {
            subjects.push((CONTROL, Library::BareCommands));
            self.size.rounds(rounds)
        };

        let comparison = Comparison::measure(&subjects, rounds, |library, round| {
            if library.is_slow() && round >= ROUNDS_OF_SLOW_SUBJECT {
                return Ok(None);
            }
            self.round(*library, servers)
        })?;
        comparison.print(self.name);
        Ok(())
    }

    /// Runs one round on new connections and threads. Returns `None` if the library did not finish
    /// within [`MAX_TIME`].
    fn round(&self, library: Library, servers: &[Server]) -> Result<Option<Figures>, Failure> {
        let cycle = &library.connect(&urls(servers), self.threads)?;
        let frozen = servers.last().filter(|_| self.frozen);
        let quota = &Quota::new(self.threads * self.size.cycles);

        // Nothing is sent. A channel closes when each thread has dropped its sender, which a thread
        // that fails or panics does too.
        let (warming_up, warmed_up) = sync_channel::<()>(0);
        let (running, ended) = sync_channel::<()>(0);
        let start = &RwLock::new(());

        thread::scope(|scope| {
            let before_start = start.write().unwrap_or_else(PoisonError::into_inner);

            let mut threads = Vec::new();
            for thread in 0..self.threads {
                let (warming_up, running) = (warming_up.clone(), running.clone());
                threads.push(scope.spawn(move || {
                    let _running = running;

                    // Opens connections, loads scripts and fills caches.
                    for _ in 0..self.size.warm_up {
                        cycle(thread)?;
                    }
                    drop(warming_up);

                    drop(start.read());
                    Run::measure(cycle, thread, quota)
                }));
            }
            drop((warming_up, running));
            let _ = warmed_up.recv();

            if let Some(node) = frozen {
                node.freeze();
            }
            let cpu_before = cpu_time();
            drop(before_start);

            let has_ended = ended.recv_timeout(MAX_TIME) == Err(RecvTimeoutError::Disconnected);
            let cpu_after = cpu_time();

            // A thread that waits for the node ends when that replies.
            if let Some(node) = frozen {
                node.thaw();
            }
            let runs: Vec<_> = threads.into_iter().map(|thread| thread.join()).collect();
            if !has_ended {
                return Ok(None);
            }

            let mut all = Vec::new();
            for run in runs {
                all.push(run.map_err(|_| "a library panicked")??);
            }
            Ok(figures(all, cpu_after?.saturating_sub(cpu_before?)))
        })
    }
}

/// The cycles that are left in a round.
///
/// The threads share them. With a number for each, the threads that the system prefers would end
/// early, and the rest of the round would have fewer threads than its name says.
struct Quota(AtomicUsize);

impl Quota {
    const fn new(cycles: usize) -> Self {
        Self(AtomicUsize::new(cycles))
    }

    /// Takes a cycle, and returns whether one was left.
    fn take(&self) -> bool {
        let one_less = |left: usize| left.checked_sub(1);
        let taken = self
            .0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
        taken.is_ok()
    }
}

/// The cycles of one thread in one round.
struct Run {
    started: Instant,
    ended: Instant,
    times: Vec<[Duration; 2]>,
}

impl Run {
    #[expect(clippy::disallowed_methods, reason = "a bench measures real time")]
    fn measure(cycle: &Cycle, thread: usize, quota: &Quota) -> Result<Self, Failure> {
        let started = Instant::now();

        let mut times = Vec::new();
        while quota.take() {
            times.push(cycle(thread)?);
        }

        Ok(Self {
            started,
            ended: Instant::now(),
            times,
        })
    }
}

/// Summarizes the threads of a round, from the start of the first to the end of the last.
fn figures(runs: Vec<Run>, cpu: Duration) -> Option<Figures> {
    let started = runs.iter().map(|run| run.started).min()?;
    let ended = runs.iter().map(|run| run.ended).max()?;
    let times = runs.into_iter().flat_map(|run| run.times).collect();
    Figures::new(times, ended.duration_since(started), cpu)
}
