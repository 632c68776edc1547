//! Checks that `acquire` does not take a split vote for a holder.

use redlock_core::Error;

use super::call::{Call, LockKind, Mode, overlap};
use crate::exemptions::Exemption;
use crate::world::history::Role;
use crate::world::state::State;

impl State {
    /// Checks an acquire that has just ended, with this error or with a lease.
    pub(crate) fn check_contention(&mut self, call: &Call, error: Option<&Error>) {
        let (Some(Error::NotAcquired(failure)), Mode::Acquire | Mode::Run) = (error, call.mode)
        else {
            return;
        };
        let client = call.client;
        let is_closed = self.closed_at[client].is_some();
        // With pauses, `Locks` waits as `acquire_within` does.
        let waits = call.kind == LockKind::Locks && call.config.attempts().get() > 1;
        if is_closed || waits || call.ticket.is_some() || !failure.is_taken() {
            return;
        }
        let in_the_way = self.acquires_of(call).flat_map(|command| &command.found);
        // The winner may come between the last attempt and the read.
        let later = self.history.commands.iter().filter(|(_, commands)| {
            commands.iter().any(|it| {
                it.role == Role::Acquire
                    && it.at >= call.begun
                    && overlap(&it.keys, &call.resources)
            })
        });
        let has_winner = in_the_way
            .chain(later.map(|(token, _)| token))
            .any(|token| {
                self.history.grants(self.history.origin(*token)).count() >= self.scenario.quorum()
            });
        let message =
            format_args!("no lease has a majority, and client {client} is told: {failure}");
        let outage = (
            Exemption::Outage,
            self.disturbed_nodes(client, call.begun) > 0,
        );
        self.require_unless("split-vote", has_winner, &[outage], message);
    }
}
