//! Stops the time of a call while a server pauses that the call needs.
//!
//! A lease that a pause refuses keeps its own time. These clocks are for the calls that wait behind
//! it, or for several leases.

use std::collections::BTreeMap;
use std::ptr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redlock_core::{Instant, NodePause};

use crate::node::Node;
use crate::runtime::{NotRunning, Runtime, lock, timeout};

/// For how long the leases of a manager have waited for the pauses of each server.
pub(crate) struct PauseLog {
    nodes: Arc<[Node]>,
    /// Shared with the clocks that have started since the last pause.
    times: Mutex<Arc<TimesByServer>>,
}

/// A primary of a cluster. `None` stands for all nodes of any other manager.
type Server = Option<Arc<str>>;

type TimesByServer = BTreeMap<Server, PausedTimes>;

#[derive(Clone, Copy, Default)]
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
    pub(crate) fn new(nodes: Arc<[Node]>) -> Self {
        Self {
            nodes,
            times: Mutex::default(),
        }
    }

    /// Notes that a pause at the server of this resource lasts at least until then.
    pub(crate) fn add(&self, resource: &str, pause: NodePause, until: Instant) {
        let server = self.server_of(resource);
        let mut shared = lock(&self.times);
        let servers = Arc::make_mut(&mut shared);

        if servers.len() > MAX_SERVERS {
            servers.retain(|_, times| pause.since < times.all.until);
        }

        let times = servers.entry(server).or_default();
        times.all.add(pause.since, until);
        if !pause.is_for_replica {
            times.outside_limits.add(pause.since, until);
        }
    }

    /// Returns whether leases wait for the end of a pause at the server of this resource.
    pub(crate) fn is_paused(&self, resource: &str, now: Instant) -> bool {
        now < self.times_of(resource).all.until
    }

    /// Does the same, but only for the pause after a lost replica.
    pub(crate) fn is_paused_for_replica(&self, resource: &str, now: Instant) -> bool {
        let times = self.times_of(resource);
        now < times.all.until && now >= times.outside_limits.until
    }

    fn times_of(&self, resource: &str) -> PausedTimes {
        let server = self.server_of(resource);
        lock(&self.times).get(&server).copied().unwrap_or_default()
    }

    fn all_times(&self) -> Arc<TimesByServer> {
        Arc::clone(&lock(&self.times))
    }

    fn server_of(&self, resource: &str) -> Server {
        match &*self.nodes {
            [node] if node.is_cluster() => node.shard_of(resource),
            _ => None,
        }
    }
}

impl PausedTimes {
    const fn total(&self, has_limit: bool) -> Duration {
        if has_limit {
            self.outside_limits.total
        } else {
            self.all.total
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
    managers: Vec<CallPauses<'a>>,
}

/// The pauses that one call meets at one manager.
struct CallPauses<'a> {
    log: &'a PauseLog,
    at_start: Arc<TimesByServer>,
    resources: Vec<&'a [Arc<str>]>,
    /// Whether a server that has paused has one of the resources. At the start of the call that may
    /// be unknown, and a failover changes it.
    is_needed: Mutex<BTreeMap<Server, bool>>,
}

impl<'a, R: Runtime> CallClock<'a, R> {
    /// Starts a clock for a call that wants these resources, each list with the log of its manager.
    /// If the caller `has_limit`, the clock runs on after the loss of a replica.
    pub(crate) fn start(
        runtime: &'a R,
        wanted: impl IntoIterator<Item = (&'a PauseLog, &'a [Arc<str>])>,
        has_limit: bool,
    ) -> Self {
        let mut managers: Vec<CallPauses<'a>> = Vec::new();
        for (log, resources) in wanted {
            match managers.iter_mut().find(|it| ptr::eq(it.log, log)) {
                Some(known) => known.resources.push(resources),
                None => managers.push(CallPauses::new(log, resources)),
            }
        }

        Self {
            runtime,
            begun: runtime.now(),
            has_limit,
            managers,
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
        let of_managers = self.managers.iter().map(|it| it.longest(self.has_limit));
        let longest = of_managers.max().unwrap_or_default();
        longest.min(NodePause::MAX_WAIT)
    }
}

impl<'a> CallPauses<'a> {
    fn new(log: &'a PauseLog, resources: &'a [Arc<str>]) -> Self {
        Self {
            log,
            at_start: log.all_times(),
            resources: vec![resources],
            is_needed: Mutex::default(),
        }
    }

    /// Returns the longest time for which a server of the resources has paused during the call.
    fn longest(&self, has_limit: bool) -> Duration {
        let mut longest = Duration::ZERO;

        for (server, times) in &*self.log.all_times() {
            let at_start = self.at_start.get(server).copied().unwrap_or_default();
            let before = at_start.total(has_limit);
            let since_start = times.total(has_limit).saturating_sub(before);

            if since_start > longest && self.needs(server) {
                longest = since_start;
            }
        }
        longest
    }

    fn needs(&self, server: &Server) -> bool {
        let has_resource = || {
            let mut resources = self.resources.iter().copied().flatten();
            resources.any(|it| self.log.server_of(it) == *server)
        };

        let mut known = lock(&self.is_needed);
        *known.entry(server.clone()).or_insert_with(has_resource)
    }
}

/// With more servers than this, those that do not pause are forgotten, because primaries come and go.
const MAX_SERVERS: usize = 1_024;
