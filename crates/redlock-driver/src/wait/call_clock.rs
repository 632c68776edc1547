//! Stops the time of a call while its nodes pause.
//!
//! A lease that a pause refuses keeps its own time. These clocks are for the calls that wait behind
//! it, or for several leases.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use redlock_core::{Instant, NodePause};

use crate::runtime::{NotRunning, Runtime, lock, timeout};

/// For how long the leases of a manager have waited for the pauses of a server.
#[derive(Default)]
pub(crate) struct PauseLog(Mutex<PausedTimes>);

#[derive(Default)]
struct PausedTimes {
    all: PausedTime,
    /// Without the pauses that count towards the limit of a caller.
    outside_limits: PausedTime,
}

#[derive(Clone, Copy, Default)]
struct PausedTime {
    total: Duration,
    /// The total counts up to this instant, which may be in the future.
    until: Instant,
}

impl PauseLog {
    /// Notes that a pause lasts at least until then.
    pub(crate) fn add(&self, pause: NodePause, until: Instant) {
        let mut times = lock(&self.0);

        times.all.add(pause.since, until);
        if !pause.is_for_replica {
            times.outside_limits.add(pause.since, until);
        }
    }

    pub(crate) fn is_paused(&self, now: Instant) -> bool {
        now < lock(&self.0).all.until
    }

    /// Returns whether leases wait for the end of the pause after a lost replica.
    pub(crate) fn is_paused_for_replica(&self, now: Instant) -> bool {
        let times = lock(&self.0);
        now < times.all.until && now >= times.outside_limits.until
    }

    fn total(&self, has_limit: bool) -> Duration {
        let times = lock(&self.0);
        if has_limit {
            times.outside_limits.total
        } else {
            times.all.total
        }
    }
}

impl PausedTime {
    fn add(&mut self, since: Instant, until: Instant) {
        let further = until.saturating_since(since.max(self.until));
        self.total = self.total.saturating_add(further);
        self.until = self.until.max(until);
    }
}

/// The clock of a runtime, without the pauses since the start of one call.
pub(crate) struct CallClock<'a, R> {
    runtime: &'a R,
    begun: Instant,
    has_limit: bool,
    /// Each with its total at the start.
    logs: Vec<(Arc<PauseLog>, Duration)>,
}

impl<'a, R: Runtime> CallClock<'a, R> {
    /// Starts a clock. If the caller `has_limit`, it runs on after the loss of a replica.
    pub(crate) fn start(
        runtime: &'a R,
        logs: impl IntoIterator<Item = Arc<PauseLog>>,
        has_limit: bool,
    ) -> Self {
        let with_total = |log: Arc<PauseLog>| {
            let total = log.total(has_limit);
            (log, total)
        };
        let mut logs: Vec<_> = logs.into_iter().map(with_total).collect();
        logs.sort_by_key(|(log, _)| Arc::as_ptr(log));
        logs.dedup_by_key(|(log, _)| Arc::as_ptr(log));

        Self {
            runtime,
            begun: runtime.now(),
            has_limit,
            logs,
        }
    }

    pub(crate) const fn begun(&self) -> Instant {
        self.begun
    }

    pub(crate) fn now(&self) -> Instant {
        let now = self.runtime.now();
        now.saturating_sub(self.paused()).max(self.begun)
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.now().saturating_since(self.begun)
    }

    /// Resolves when this clock has reached `deadline`, or the runtime stops.
    pub(crate) async fn sleep_until(&self, deadline: Instant) -> Result<(), NotRunning> {
        loop {
            let paused = self.paused();
            timeout::sleep_in_task(self.runtime, deadline.saturating_add(paused)).await?;

            if self.paused() == paused {
                return Ok(());
            }
        }
    }

    fn paused(&self) -> Duration {
        let since_start = |(log, at_start): &(Arc<PauseLog>, Duration)| {
            log.total(self.has_limit).saturating_sub(*at_start)
        };
        let longest = self.logs.iter().map(since_start).max();
        longest.unwrap_or_default().min(NodePause::MAX_WAIT)
    }
}
