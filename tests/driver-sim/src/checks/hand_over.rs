//! Checks that a ticket keeps its resource locked, and gives one lease.

use std::sync::Arc;

use redlock_core::{Ticket, Token};

use super::call::Call;
use crate::choices::Millis;
use crate::coverage::Situation;
use crate::world::history::Short;
use crate::world::state::State;

impl State {
    /// Records a ticket. A majority must keep it until this time, or until a caller uses it.
    pub(crate) fn check_handed_over(&mut self, ticket: Ticket, until: Millis) {
        let token = ticket.token();
        let lease = self.history.leases.get_mut(&token).unwrap();
        lease.kept_until = until;
        self.history
            .tickets
            .push((Arc::clone(&lease.resources[0]), ticket));
        self.check_span(token);
    }

    /// Checks that the lease with this token has replaced the ticket at a majority.
    pub(crate) fn check_taken_over(&mut self, ticket: Token, token: Token) {
        self.count(Situation::TakenOver.name());
        let swaps = self
            .history
            .grants(token)
            .filter(|grant| grant.found == [ticket])
            .count();
        let message = format_args!(
            "{} has replaced {} at {swaps} nodes",
            Short(token),
            Short(ticket)
        );
        self.require("ticket", swaps >= self.scenario.quorum(), message);
    }

    pub(super) fn check_ticket_refused(&mut self, call: &Call) {
        self.count(Situation::TicketRefused.name());
        let refusals = self.count_nodes(|node| {
            self.acquires_of(call).any(|command| {
                self.replies_for(command.node, node)
                    && command.found.first() != call.ticket.as_ref()
            })
        });
        let message = format_args!(
            "only {refusals} nodes lack the ticket of client {}",
            call.client
        );
        self.require("ticket", refusals >= self.scenario.quorum(), message);
    }
}
