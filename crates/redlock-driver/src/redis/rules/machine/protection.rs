//! The steps that tell users which protections are in force.

use std::sync::Arc;

use super::NodeMachine;
use crate::redis::codec::{RunReply, ServerState};
use crate::redis::rules::outbox::{Notice, Output};
use crate::redis::rules::sentinel::SentinelState;
use crate::redis::rules::server::protection::Confirmation;
use crate::request::{Hazard, LoggedOnce, OffReason, Protection};

impl<S> NodeMachine<S> {
    /// Takes the server of a new connection, before its reply is reviewed.
    pub(super) fn begin_protection_review(&mut self, run: &RunReply, server: &ServerState) {
        self.protections.on_run(run, server);

        let shared = self.health.tracker().protections();
        self.protections
            .on_shared_state(shared.against(Hazard::Failover));

        // After a restart or a failover, the replicas have yet to connect. The log reports that as
        // the state of a new server, for which cron sends no mail.
        if self.protections.take_other_run(server) {
            self.report_protection(Hazard::Failover, Protection::Unknown);
        }
    }

    /// Reports the protections that follow from `INFO` and the restart guard.
    pub(super) fn review_server_protections(&mut self) {
        let restart = self.protections.against_restart();
        self.report_protection(Hazard::Restart, restart);

        let eviction = self.protections.against_eviction(self.server.state());
        self.report_protection(Hazard::Eviction, eviction);
    }

    /// Reports the protection that follows from the replicas of the current connection.
    #[inline]
    pub(super) fn review_failover_protection(&mut self) {
        let Some(connection) = self.connections.current() else {
            return;
        };
        let candidates = self.kind.as_sentinel().and_then(SentinelState::candidates);

        // Sentinels never promote a replica with the priority 0, so it needs no repair.
        let is_promotable =
            |address: &&Arc<str>| !candidates.is_some_and(|it| it.has_priority_0(address));
        let left_out = connection.left_out_replicas().iter().filter(is_promotable);
        let left_out: Vec<_> = left_out.cloned().collect();

        let confirmation = match left_out[..] {
            [] if connection.is_confirming() => Confirmation::Enough,
            [] => Confirmation::None,
            _ => Confirmation::Without(left_out),
        };

        let server = self.server.state();
        let failover = self
            .protections
            .against_failover(server, confirmation, candidates);

        // If sentinels leave out a replica that works, the connection reports nothing.
        if let Protection::Off(OffReason::ReplicasLeftOut(addresses)) = &failover
            && self.protections.was_in_force(Hazard::Failover)
        {
            self.log_once(LoggedOnce::RuledOut, || Notice::RuledOut(addresses.clone()));
        }
        self.report_protection(Hazard::Failover, failover);
    }

    /// Passes a state on if it has changed. The queues of a manager share its tracker, and one that
    /// has not noticed a change yet must not undo the report of another.
    #[inline]
    fn report_protection(&mut self, hazard: Hazard, state: Protection) {
        if let Some(state) = self.protections.take_change(hazard, state)
            && let Some(event) = self.health.tracker().set_protection(hazard, state)
        {
            self.out.push(Output::Notice(Notice::Protection(event)));
        }
    }
}
