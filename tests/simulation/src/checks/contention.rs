//! Checks progress while callers contend. The library does not pass these checks, so they run only on request.

use std::sync::LazyLock;

use redlock_core::Error;

use super::call::{Call, LockKind, Mode, overlap};
use super::progress::acquire_bound;
use crate::choices::millis;
use crate::world::history::Role;
use crate::world::state::State;

static IS_ON: LazyLock<bool> = LazyLock::new(|| std::env::var_os("REDLOCK_CONTENTION").is_some());

impl State {
    /// Checks an acquire that has just ended, with this error or with a lease.
    pub(crate) fn check_contention(&mut self, call: &Call, error: Option<&Error>) {
        if !*IS_ON || call.ticket.is_some() {
            return;
        }
        let (client, timeout) = (call.client, millis(call.config.operation_timeout()));
        if call.kind != LockKind::LockAny || matches!(call.mode, Mode::AcquireWithin(1..)) {
            self.check_duration(client, "acquire", call.begun, acquire_bound(call, timeout));
        }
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
        let due = call.begun + timeout;
        let was_granted = self.history.commands.values().flatten().any(|command| {
            command.role == Role::Acquire
                && command.is_done
                && command.at <= due
                && overlap(&command.keys, &call.resources)
        });
        let message =
            format_args!("client {client} waits since {} for unused {:?}", call.begun, call.resources);
        self.require("blocked", was_granted || self.now <= due, message);
    }
}
