//! Tasks that acquire and release, each its own resource.

use std::sync::Arc;
use std::time::{Duration, Instant};

use redlock_tests::harness::Server;
use tokio::task::JoinSet;
use tracing::Instrument as _;

use super::figures::Figures;
use crate::failure::Failure;
use crate::measure::cpu_time::cpu_time;
use crate::measure::runtime::Threads;
use crate::subject::{Call, Kind, Stragglers, Subject};

/// The number of nodes and tasks, and the conditions under which they run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    pub(crate) nodes: usize,
    tasks: usize,
    /// How often each task acquires and releases in a round.
    cycles: usize,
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
        Self::new("alone, 1 node", 1, 1, 2_000, Outage::None),
        Self {
            threads: Threads::All,
            ..Self::new("alone, on all threads", 1, 1, 2_000, Outage::None)
        },
        Self::new("alone, 3 nodes", 3, 1, 1_000, Outage::None),
        Self::new("alone, 5 nodes", 5, 1, 1_000, Outage::None),
        Self::new("64 tasks, 1 node", 1, 64, 150, Outage::None),
        Self::new("64 tasks, 5 nodes", 5, 64, 50, Outage::None),
        Self::new("1024 tasks, 1 node", 1, 1_024, 10, Outage::None),
        Self::new("1024 tasks, 5 nodes", 5, 1_024, 4, Outage::None),
        Self::new("alone, one of 5 frozen", 5, 1, 500, Outage::Frozen),
        Self::new("alone, one of 5 down", 5, 1, 500, Outage::Down),
    ];

    pub(crate) const IN_SPAN: Self = Self {
        call: Call::RunInSpan,
        ..Self::new("alone, run in a span", 1, 1, 2_000, Outage::None)
    };

    pub(super) const fn new(
        name: &'static str,
        nodes: usize,
        tasks: usize,
        cycles: usize,
        outage: Outage,
    ) -> Self {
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
            cycles,
            outage,
            threads,
            call: Call::Acquire,
        }
    }

    /// Runs a tenth of a round, without figures.
    pub(super) async fn warm_up(&self, subject: &Subject) -> Result<(), Failure> {
        Self {
            cycles: self.cycles.div_ceil(10),
            ..*self
        }
        .run(subject, 0)
        .await
        .map(drop)
    }

    /// Runs one round of a subject. During an outage `rslock` runs only 3 cycles, because each takes it very long.
    #[expect(clippy::disallowed_methods, reason = "a bench measures real time")]
    pub(super) async fn run(
        &self,
        subject: &Subject,
        round: usize,
    ) -> Result<Option<Figures>, Failure> {
        let is_slow = self.outage != Outage::None && subject.kind() == Kind::Rslock;
        let cycles = if is_slow { 3 } else { self.cycles };
        let cpu_before = cpu_time()?;
        let started = Instant::now();
        let mut tasks = JoinSet::new();
        for task in 0..self.tasks {
            let subject = subject.clone();
            let resource: Arc<str> =
                format!("bench:{}:{round}:{task}", subject.kind().name()).into();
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
