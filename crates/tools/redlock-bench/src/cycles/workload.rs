//! Tasks that acquire and release, each its own resource.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use redlock_tests::harness::Server;
use tokio::task::JoinSet;
use tracing::Instrument as _;

use crate::failure::Failure;
use crate::measure::cpu_time::cpu_time;
use crate::measure::figures::Figures;
use crate::measure::runtime::Threads;
use crate::measure::size::Size;
use crate::subject::{Call, Stragglers, Subject};

/// The number of nodes and tasks, and the conditions under which they run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    pub(crate) nodes: usize,
    tasks: usize,
    pub(super) size: Size,
    pub(super) outage: Outage,
    pub(super) threads: Threads,
    call: Call,
}

/// The state of the last node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    None,
    Frozen,
    Down,
}

impl Outage {
    pub(super) fn begin(self, servers: &[Server]) {
        let Some(last) = servers.last() else { return };
        match self {
            Self::None => return,
            Self::Frozen => last.freeze(),
            Self::Down => last.kill(),
        }
        std::thread::sleep(Duration::from_secs(1));
    }

    pub(super) fn end(self, servers: &[Server]) {
        if let (Self::Frozen, Some(last)) = (self, servers.last()) {
            last.thaw();
        }
    }
}

impl Workload {
    pub(crate) const ALL: [Self; 10] = [
        Self::new("alone, 1 node", 1, 1, Size::ALONE),
        Self {
            threads: Threads::All,
            ..Self::new("alone, on all threads", 1, 1, Size::ALONE)
        },
        Self::new("alone, 3 nodes", 3, 1, Size::ALONE_SLOWER),
        Self::new("alone, 5 nodes", 5, 1, Size::ALONE_SLOWER),
        Self::new("64 tasks, 1 node", 1, 64, Size::new(3, 5, 50)),
        Self::new("64 tasks, 5 nodes", 5, 64, Size::new(2, 3, 30)),
        Self::new("1024 tasks, 1 node", 1, 1_024, Size::new(1, 1, 10)),
        Self::new("1024 tasks, 5 nodes", 5, 1_024, Size::new(1, 1, 4)),
        Self {
            outage: Outage::Frozen,
            ..Self::new("alone, one of 5 frozen", 5, 1, Size::new(8, 50, 60))
        },
        Self {
            outage: Outage::Down,
            ..Self::new("alone, one of 5 down", 5, 1, Size::new(8, 50, 60))
        },
    ];

    pub(crate) const IN_SPAN: Self = Self {
        call: Call::RunInSpan,
        ..Self::new("alone, run in a span", 1, 1, Size::ALONE)
    };

    pub(super) const fn new(name: &'static str, nodes: usize, tasks: usize, size: Size) -> Self {
        // With a single task, a second thread would only wake up and go to sleep again. That makes round trips longer
        // or shorter, differently for each subject.
        let threads = if tasks == 1 {
            Threads::One
        } else {
            Threads::All
        };
        Self {
            name,
            nodes,
            tasks,
            size,
            outage: Outage::None,
            threads,
            call: Call::Acquire,
        }
    }

    /// Opens connections, loads scripts and fills caches.
    pub(super) async fn warm_up(&self, subject: &Subject) -> Result<(), Failure> {
        self.run(subject, self.size.warm_up).await?;
        Ok(())
    }

    /// Lets each task acquire and release this often.
    #[expect(clippy::disallowed_methods, reason = "a bench measures real time")]
    pub(super) async fn run(
        &self,
        subject: &Subject,
        cycles: usize,
    ) -> Result<Option<Figures>, Failure> {
        // A run ends when a quorum has replied, and so may leave keys on the other nodes. Each run
        // has resources of its own, or those keys would add up to a refusal.
        static RUNS: AtomicUsize = AtomicUsize::new(0);
        let run = RUNS.fetch_add(1, Ordering::Relaxed);

        let cpu_before = cpu_time()?;
        let started = Instant::now();
        let mut tasks = JoinSet::new();
        for task in 0..self.tasks {
            let subject = subject.clone();
            let resource: Arc<str> = format!("bench:{run}:{task}").into();
            let call = self.call;
            let work = async move {
                let mut times = Vec::with_capacity(cycles);
                let mut stragglers = Stragglers::default();
                for _ in 0..cycles {
                    times.push(subject.cycle(call, &resource, &mut stragglers).await?);
                }
                Ok::<_, Failure>(times)
            };
            tasks.spawn(work.instrument(call.span()));
        }
        let mut times = Vec::with_capacity(self.tasks * cycles);
        while let Some(done) = tasks.join_next().await {
            times.extend(done??);
        }
        let elapsed = started.elapsed();
        let cpu = cpu_time()?.saturating_sub(cpu_before);
        Ok(Figures::new(times, elapsed, cpu))
    }
}
