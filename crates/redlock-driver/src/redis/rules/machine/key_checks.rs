//! The steps that read the keys of held leases.

use std::time::Duration;

use redlock_core::Instant;

use super::NodeMachine;
use crate::redis::rules::kind::NodeKind;
use crate::redis::rules::outbox::Output;
use crate::redis::rules::phase::Phase;
use crate::request::SendOptions;

impl<S> NodeMachine<S> {
    /// Returns whether held leases must reach the server soon after a restart.
    pub(crate) fn has_restart_watches(&self) -> bool {
        self.protections.has_watches()
    }

    /// Returns whether held leases wait for a dial that is running or due.
    pub(crate) fn is_dialling_for_leases(&self, now: Instant) -> bool {
        let is_due = self.dialer.planned_at().is_some_and(|at| at <= now);
        let is_dialling = self.dialer.is_running() || is_due;
        is_dialling && !self.phase.is_up() && self.has_restart_watches()
    }

    /// Sends a key check if held leases need one. Without a connection, that causes a dial.
    pub(crate) fn send_due_key_check(&mut self, now: Instant) {
        if self.protections.next_key_check().is_none_or(|at| now < at) {
            return;
        }
        let checked_at = self.protections.keys_checked_at();
        let replied_at = self.connections.replied_at();
        let is_replying = replied_at.is_some_and(|at| at > checked_at);
        let Some(check) = self.protections.take_key_check(now, &mut self.out) else {
            return;
        };

        // A primary of a cluster that is frozen or gone sends no redirect. Only the monitor finds the
        // new one, and that does not run for key checks.
        if !is_replying && matches!(self.kind, NodeKind::Shard(_)) {
            self.out.push_unless_repeated(Output::Reroute);
        }

        // A silent server gets no further request. Other replies say nothing about the keys.
        let was_up = self.phase.is_up();
        let idle_from = self.silence.idle_from();
        if self.unanswered() == 0 || (was_up && is_replying) {
            self.enqueue(now, check, None, SendOptions::default());
        }
        self.silence.on_key_check(idle_from);

        // An old connection is to be replaced anyway.
        if was_up && !self.age.is_old(now) {
            self.postpone_dial_of_check(now);
        }
    }

    /// Reads further keys, if the replies to the last key checks call for that.
    #[cold]
    pub(super) fn send_further_key_checks(&mut self, now: Instant) {
        let is_reading = self
            .connections
            .live_entries()
            .chain(self.waiting.entries())
            .any(|it| it.request.checked_watch().is_some());
        if is_reading || !self.phase.is_up() {
            return;
        }

        let idle_from = self.silence.idle_from();
        for check in self.protections.take_further_key_checks(now) {
            self.enqueue(now, check, None, SendOptions::default());
        }
        self.silence.on_key_check(idle_from);
    }

    /// Gives a key check that tests an idle connection more time than a call would have. Otherwise each
    /// holder would dial twice a second while its server is far away or a little late.
    fn postpone_dial_of_check(&mut self, now: Instant) {
        let later = now.saturating_add(CHECK_TEST_TIME);

        if let Phase::TestingIdle(test) = &mut self.phase
            && let Some(planned_at) = self.dialer.planned_at().filter(|at| *at < later)
        {
            test.on_dial_postponed(planned_at);
            self.dial_at(now, later);
        }
    }

    /// Moves such a dial back to its usual time, because a call depends on the test.
    #[cold]
    pub(super) fn hurry_postponed_dial(&mut self, now: Instant) {
        if let Phase::TestingIdle(test) = &mut self.phase
            && let Some(at) = test.take_postponed_dial()
            && self.dialer.planned_at().is_some()
        {
            self.dial_at(now, at);
        }
    }
}

/// How long the reply to a key check may take before the node dials. If the connection has died in a
/// restart, half of the guard is then left for the restore.
const CHECK_TEST_TIME: Duration = Duration::from_millis(500);
