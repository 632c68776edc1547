//! The back end of a server in memory.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream::BoxStream;
use redlock_core::{Fault, Instant, Quarantine};

use super::memory_guard::MemoryGuard;
use super::tasks::{Destination, RequestTasks, Target};
use super::{BackendOptions, ReplyFuture, Services};
use crate::node::memory::MemoryServer;
use crate::request::{KeyWatch, Request};
use crate::runtime::{Runtime, lock};

/// Passes commands to a server in memory. Both restart guards follow the same rules as for real
/// servers.
pub(in crate::node) struct InMemory<R> {
    runtime: R,
    server: MemoryServer,
    /// `None` if the guard is off.
    short_guard: Option<MemoryGuard<R>>,
    restart_guard: Option<Duration>,
    last_restart: Arc<LastRestart>,
}

/// What the restart guard knows. `None` before the first request.
pub(super) type LastRestart = Mutex<Option<KnownRun>>;

pub(super) struct KnownRun {
    quarantine: Quarantine,
    /// How often the server had restarted at the last request. It stands for the `run_id` of Redis.
    run: Option<u64>,
}

impl<R: Runtime> InMemory<R> {
    pub(in crate::node) fn backend(
        runtime: R,
        server: MemoryServer,
        options: &BackendOptions,
    ) -> RequestTasks {
        let has_short_guard = options.settings.applies_short_guard();
        let short_guard =
            has_short_guard.then(|| MemoryGuard::new(runtime.clone(), server.clone()));

        let target = Self {
            runtime,
            server,
            short_guard,
            restart_guard: options.settings.restart_guard,
            last_restart: Arc::clone(&options.health.last_restart),
        };
        RequestTasks::new(Box::new(target), Destination::Memory, options)
    }

    /// Fails if the long restart guard does not allow the request yet.
    ///
    /// A server that has restarted may have lost keys, so the guard keeps it in *quarantine* until
    /// they would have expired. The number of its restarts stands for the run id of a real server.
    fn check_guard(&self, request: &Request) -> Result<(), Fault> {
        let Some(guard) = self.restart_guard else {
            return Ok(());
        };
        let (run, uptime) = self
            .server
            .with(|node, now| (node.restarts(), node.uptime(now)));
        let now = self.runtime.now();

        let mut last_restart = lock(&self.last_restart);
        let known = last_restart.get_or_insert_with(|| KnownRun {
            quarantine: Quarantine::new(guard),
            run: None,
        });
        if known.run != Some(run) {
            known.run = Some(run);
            known.quarantine.observe(now, now, &run.to_string(), uptime);
        }

        request.check(&known.quarantine, now)
    }
}

impl<R: Runtime> Target for InMemory<R> {
    fn start(&self, request: &Request) -> ReplyFuture {
        if let Err(fault) = self.check_guard(request) {
            return Box::pin(std::future::ready(Err(fault)));
        }

        match &self.short_guard {
            Some(guard) => guard.send(request),
            None => Box::pin(self.server.send(&self.runtime, request)),
        }
    }

    fn quarantine(&self) -> Option<Quarantine> {
        let last_restart = lock(&self.last_restart);
        last_restart.as_ref().map(|known| known.quarantine.clone())
    }
}

impl<R: Runtime> Services for InMemory<R> {
    /// Reports no lag, because a test that advances a paused clock expects its timeouts at once.
    fn read_until(&self, now: Instant) -> Option<Instant> {
        Some(now)
    }

    fn watch(&self, key: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        Some(Box::new(self.server.watch(&self.runtime, key)))
    }

    fn join_line(&self, key: &Arc<str>) -> Option<BoxStream<'static, bool>> {
        Some(Box::pin(self.server.join_line(key)))
    }
}
