//! A node whose server is in memory.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use redlock_core::{Fault, Quarantine, Reply};

use super::FutureNode;
use crate::node::memory::MemoryServer;
use crate::runtime::{Runtime, lock};
use crate::transport::{KeyWatch, Request};

/// Passes commands to a server in memory. A restart guard follows the same rule as for real servers.
pub(in crate::node) struct InMemory<R> {
    runtime: R,
    server: MemoryServer,
    /// The restart guard, and the run of the server that the last request has seen.
    guard: Option<Mutex<(Quarantine, Option<u64>)>>,
}

impl<R: Runtime> InMemory<R> {
    pub(in crate::node) const fn new(runtime: R, server: MemoryServer) -> Self {
        Self { runtime, server, guard: None }
    }

    /// Fails if the restart guard does not allow the command yet.
    fn check_guard(&self, command: &Request) -> Result<(), Fault> {
        let Some(guard) = &self.guard else { return Ok(()) };
        let (run, uptime) = self.server.with(|node, now| (node.restarts(), node.uptime(now)));
        let now = self.runtime.now();
        let (quarantine, connected) = &mut *lock(guard);
        if connected.replace(run) != Some(run) {
            quarantine.observe(now, &run.to_string(), uptime);
        }
        command.check(quarantine, now)
    }
}

impl<R: Runtime> FutureNode for InMemory<R> {
    fn send(&self, command: &Request) -> BoxFuture<'static, Result<Reply, Fault>> {
        match self.check_guard(command) {
            Ok(()) => Box::pin(self.server.send(&self.runtime, command)),
            Err(fault) => Box::pin(std::future::ready(Err(fault))),
        }
    }

    fn is_ordered_by_polls(&self) -> bool {
        false
    }

    fn watch(&self, key: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        Some(Box::new(self.server.watch(&self.runtime, key)))
    }

    fn join_line(&self, key: &Arc<str>) -> Option<BoxStream<'static, bool>> {
        Some(Box::pin(self.server.join_line(key)))
    }

    fn guarded(&self, guard: Duration) -> Option<Arc<dyn FutureNode>> {
        let guard = Some(Mutex::new((Quarantine::new(guard), None)));
        Some(Arc::new(Self { runtime: self.runtime.clone(), server: self.server.clone(), guard }))
    }

    fn quarantine(&self) -> Option<Quarantine> {
        let (quarantine, connected) = &*lock(self.guard.as_ref()?);
        connected.map(|_| quarantine.clone())
    }

    fn ignores_replicas(&self) -> bool {
        true
    }
}
