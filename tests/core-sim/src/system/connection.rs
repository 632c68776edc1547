//! The connection of a client that restores its keys. It applies the library's `RestartGuard` as the driver does.

use std::time::Duration;

use redlock_core::{
    Fault, Instant, Intent, Override, Problem, Reply, RestartGuard, RunChange, RunIdentity,
    RunInfo, RunReport,
};

use crate::mode::Mode;
use crate::system::server::Server;

/// The knowledge of a client about one server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Connection {
    identity: RunIdentity,
    guard: RestartGuard,
    /// The run of the server that the client has last connected to.
    run: Option<u64>,
    /// The true time at which it has connected.
    connected_at: u64,
}

impl Connection {
    pub(crate) const fn run(&self) -> Option<u64> {
        self.run
    }

    /// Returns the true time since which the client is connected to the current run of the server.
    pub(crate) fn connected_since(&self, server: &Server) -> Option<u64> {
        (self.run == Some(server.restarts())).then_some(self.connected_at)
    }

    pub(crate) fn on_refused(&mut self, local: Instant) {
        self.guard.on_not_serving(local);
    }

    /// Probes a server that is up, connects if it is another run, and reads or leaves the mark. `local` is the client's
    /// time.
    pub(crate) fn probe(&mut self, now: u64, local: Instant, server: &mut Server) -> RunChange {
        let is_connected = self.connected_since(server).is_some();
        let change = if is_connected {
            self.identity.on_served(local);
            self.guard.on_served(local);
            RunChange::Same
        } else {
            self.connect(now, local, server)
        };

        if self.guard.mark_at().is_some_and(|at| at <= local) {
            server.mark();
        }
        if server.is_marked() {
            self.guard.on_marked();
        }
        change
    }

    /// Returns the result of a command that the guard keeps back, or `None` if it may be sent.
    pub(crate) fn keep_back(
        &self,
        mode: Mode,
        local: Instant,
        intent: &Intent,
        overridden: Option<Override>,
    ) -> Option<Result<Reply, Fault>> {
        if matches!(overridden, Some(Override::Restore(_))) {
            let may_restore = self.guard.may_restore(local) || mode == Mode::CutOffWithoutProof;
            return (!may_restore).then_some(Ok(Reply::Nil));
        }

        let is_starting = self.guard.mark_at().is_some() && mode != Mode::RestoreWithoutGuard;
        let must_wait = is_starting && intent.acquires();
        must_wait.then(|| Err(Fault::NotExecuted(Problem::Starting.cause())))
    }

    /// Returns whether the yes to a restore counts.
    pub(crate) fn has_proof(&self, mode: Mode, local: Instant, is_marked: bool) -> bool {
        self.guard.has_proof(local, is_marked) || mode == Mode::CutOffWithoutProof
    }

    fn connect(&mut self, now: u64, local: Instant, server: &Server) -> RunChange {
        let follows_outage = self.run.replace(server.restarts()).is_some();
        self.connected_at = now;

        // Redis tells its uptime as a difference of whole seconds, so a client must allow for a second either way.
        let uptime = server.uptime(now).as_secs();
        let report = RunReport {
            asked_at: local,
            info: Some(RunInfo {
                promotion: None,
                id: server.restarts().to_string().into(),
                min_age: Duration::from_secs(uptime.saturating_sub(1)),
                max_age: Duration::from_secs(uptime.saturating_add(1)),
            }),
            is_marked: server.is_marked(),
        };
        let change = self.identity.observe(local, &report, follows_outage);
        self.guard.observe(local, &report, change);
        change
    }
}
