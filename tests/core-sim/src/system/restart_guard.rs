//! The restart guard of a client: the library's own rule, applied to simulated connections.

use std::time::Duration;

use redlock_core::{Fault, Instant, Intent, Quarantine};

use crate::system::server::Server;

/// The knowledge of a client about one server.
#[derive(Debug)]
pub(crate) struct RestartGuard {
    quarantine: Quarantine,
    /// The run of the server that the client is connected to.
    server_run: Option<u64>,
}

impl RestartGuard {
    pub(crate) const fn new(guard: Duration) -> Self {
        Self {
            quarantine: Quarantine::new(guard),
            server_run: None,
        }
    }

    /// Connects to the server's current run if necessary, and checks whether the command may be sent. `local` is the
    /// client's time. Returns the run as well.
    ///
    /// The uptime comes from the server's own clock, to the nanosecond. So a server is avoided for exactly as long as
    /// the rule demands, which is the hardest case.
    pub(crate) fn connect(
        &mut self,
        now: u64,
        local: Instant,
        server: &Server,
        intent: &Intent,
    ) -> (u64, Result<(), Fault>) {
        let run = server.restarts();
        if self.server_run.replace(run) != Some(run) {
            self.quarantine
                .observe(local, local, &run.to_string(), server.uptime(now));
        }
        (run, self.quarantine.check(local, intent))
    }
}
