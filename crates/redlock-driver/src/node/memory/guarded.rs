//! A server in memory with a restart guard.

use std::sync::Mutex;
use std::time::Duration;

use redlock_core::{Fault, Quarantine};

use super::server::MemoryServer;
use crate::runtime::{Runtime, lock};
use crate::transport::Request;

/// A server in memory that does not vote for some time after a restart. It follows the same rule as connections to real
/// servers.
pub(crate) struct GuardedMemory<R> {
    runtime: R,
    server: MemoryServer,
    quarantine: Mutex<(Quarantine, Option<u64>)>,
}

impl<R: Runtime> GuardedMemory<R> {
    pub(crate) fn new(runtime: R, server: MemoryServer, guard: Duration) -> Self {
        Self { runtime, server, quarantine: Mutex::new((Quarantine::new(guard), None)) }
    }

    pub(crate) const fn runtime(&self) -> &R {
        &self.runtime
    }

    pub(crate) const fn server(&self) -> &MemoryServer {
        &self.server
    }

    /// Returns what the last request has learnt of the server.
    pub(crate) fn quarantine(&self) -> Option<Quarantine> {
        let (quarantine, connected) = &*lock(&self.quarantine);
        connected.map(|_| quarantine.clone())
    }

    /// Fails if the restart guard does not allow the command yet.
    pub(crate) fn check(&self, command: &Request) -> Result<(), Fault> {
        let (run, uptime) = self.server.with(|node, now| (node.restarts(), node.uptime(now)));
        let now = self.runtime.now();
        let mut guarded = lock(&self.quarantine);
        let (quarantine, connected) = &mut *guarded;
        if connected.replace(run) != Some(run) {
            quarantine.observe(now, &run.to_string(), uptime);
        }
        command.check(quarantine, now)
    }
}
