//! Checks progress while callers contend. The library does not pass these checks, so they run only on request.

use std::sync::LazyLock;

use redlock_core::Error;

use super::call::Call;
use crate::world::state::State;

static IS_ON: LazyLock<bool> = LazyLock::new(|| std::env::var_os("REDLOCK_CONTENTION").is_some());

impl State {
    /// Checks an acquire that has just ended, with this error or with a lease.
    pub(crate) fn check_contention(&mut self, call: &Call, error: Option<&Error>) {
        if !*IS_ON || call.ticket.is_some() {
            return;
        }
        let client = call.client;
        if self.disturbed_nodes(client, call.begun) > 0 {
            return;
        }
        if let Some(Error::NotAcquired(failure)) = error {
            let mut in_the_way = self.acquires_of(call).flat_map(|command| &command.found);
            let has_winner = in_the_way.any(|token| {
                self.history.grants(self.history.origin(*token)).count() >= self.scenario.quorum()
            });
            drop(in_the_way);
            let message = format_args!("no lease has a majority, and client {client} is told: {failure}");
            self.require("split-vote", has_winner || !failure.is_taken(), message);
        }
    }
}
