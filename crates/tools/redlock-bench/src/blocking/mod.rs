//! Measures `redlock-blocking` beside other blocking libraries and the bare commands.

mod library;

use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread;
use std::time::Duration;

use redlock_tests::harness::Server;

use crate::failure::Failure;
use crate::measure::servers::urls;
use crate::measure::statistics::{micros, quantile};
use library::Library;

/// Threads that acquire and release, each its own resource.
pub(crate) struct Blocking {
    pub(crate) name: &'static str,
    pub(crate) nodes: usize,
    threads: usize,
    /// The last node is frozen after the warm-up.
    frozen: bool,
}

pub(crate) const HEAD: &str = "\
medians of interleaved rounds; in brackets the ratio to the bare commands, sent one after the other
blocking                 | subject                  | acquire p50, us  | release p50, us";

/// The number of cycles in a round.
const CYCLES: usize = 100;

/// How long a round may take. A library without a timeout waits for a frozen node until it is thawed.
const MAX_TIME: Duration = Duration::from_secs(10);

impl Blocking {
    pub(crate) const ALL: [Self; 4] = [
        Self {
            name: "1 node",
            nodes: 1,
            threads: 1,
            frozen: false,
        },
        Self {
            name: "1 node, 16 threads",
            nodes: 1,
            threads: 16,
            frozen: false,
        },
        Self {
            name: "3 nodes",
            nodes: 3,
            threads: 1,
            frozen: false,
        },
        Self {
            name: "3 nodes, 1 frozen",
            nodes: 3,
            threads: 1,
            frozen: true,
        },
    ];

    pub(crate) fn run(&self, servers: &[Server], rounds: usize) -> Result<(), Failure> {
        let urls = urls(servers);
        let cycles = if self.frozen { 3 } else { CYCLES };
        let mut measured = Library::ALL.map(|_| Vec::new());
        for _ in 0..if self.frozen { 1 } else { rounds } {
            for (library, measured) in Library::ALL.into_iter().zip(&mut measured) {
                measured.extend(self.round(library, &urls, servers, cycles)?);
            }
        }
        let baseline = measured.first().and_then(|rounds| medians(rounds));
        for (library, rounds) in Library::ALL.into_iter().zip(&measured) {
            let cells = medians(rounds).map_or_else(
                || format!("no end within {} s", MAX_TIME.as_secs()),
                |medians| {
                    let cell = |place: usize| {
                        let ratio =
                            baseline.map(|bare| format!("({:>5.2})", medians[place] / bare[place]));
                        format!("{:>8.0} {:7}", medians[place], ratio.unwrap_or_default())
                    };
                    format!("{} | {}", cell(0), cell(1))
                },
            );
            println!("{:<24} | {:<24} | {cells}", self.name, library.name());
        }
        Ok(())
    }

    /// Runs one round, and returns the median times of acquiring and releasing. Returns `None` if the library did not
    /// finish within [`MAX_TIME`].
    fn round(
        &self,
        library: Library,
        urls: &[String],
        servers: &[Server],
        cycles: usize,
    ) -> Result<Option<[f64; 2]>, Failure> {
        let (ready, is_ready) = sync_channel(1);
        let (go, may_go) = sync_channel::<()>(1);
        let (done, is_done) = sync_channel(1);
        let (urls, threads) = (urls.to_vec(), self.threads);
        let work = move || -> Result<Vec<[Duration; 2]>, Failure> {
            let cycle = &library.connect(&urls, threads)?;
            // Opens connections, loads scripts and fills caches.
            for _ in 0..3 {
                cycle(0)?;
            }
            ready.send(())?;
            may_go.recv()?;
            thread::scope(|scope| {
                let run = move |thread| {
                    (0..cycles)
                        .map(|_| cycle(thread))
                        .collect::<Result<Vec<_>, _>>()
                };
                let others: Vec<_> = (1..threads)
                    .map(|thread| scope.spawn(move || run(thread)))
                    .collect();
                let mut times = run(0)?;
                for other in others {
                    times.extend(other.join().map_err(|_| "a library panicked")??);
                }
                Ok(times)
            })
        };
        let thread = thread::spawn(move || {
            // Fails if the main thread has stopped waiting.
            let _ = done.send(work());
        });
        if is_ready.recv().is_err() {
            return is_done.recv()?.map(|_| None);
        }
        let frozen = servers.last().filter(|_| self.frozen);
        if let Some(node) = frozen {
            node.freeze();
        }
        go.send(())?;
        let times = is_done.recv_timeout(MAX_TIME);
        if let Some(node) = frozen {
            node.thaw();
        }
        match times {
            Ok(times) => {
                let (mut acquires, mut releases): (Vec<_>, Vec<_>) = times?
                    .into_iter()
                    .map(|[acquire, release]| (micros(acquire), micros(release)))
                    .unzip();
                Ok(quantile(&mut acquires, 50)
                    .zip(quantile(&mut releases, 50))
                    .map(Into::into))
            }
            Err(RecvTimeoutError::Timeout) => {
                // The thread ends when the thawed node replies. It must not disturb the next library.
                thread.join().map_err(|_| "a library panicked")?;
                Ok(None)
            }
            Err(RecvTimeoutError::Disconnected) => Err("a library panicked".into()),
        }
    }
}

fn medians(rounds: &[[f64; 2]]) -> Option<[f64; 2]> {
    let median = |place: usize| {
        quantile(
            &mut rounds
                .iter()
                .filter_map(|round| round.get(place).copied())
                .collect::<Vec<_>>(),
            50,
        )
    };
    Some([median(0)?, median(1)?])
}
