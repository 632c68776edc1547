//! The steps that read the keys of held leases.

use std::time::Duration;

use redlock_core::Instant;

use super::NodeMachine;
use crate::redis::rules::phase::Phase;
use crate::redis::rules::pipeline::EndedTry;
use crate::request::{RequestId, SendOptions};

impl<S> NodeMachine<S> {
    /// Returns whether held leases must reach the server soon after a restart.
    pub(crate) fn has_restart_watches(&self) -> bool {
        !self.watches.is_empty() && self.restarts.is_supported()
    }

    /// Returns whether held leases wait for a dial that is running or due.
    pub(crate) fn is_dialling_for_leases(&self, now: Instant) -> bool {
        let is_due = self.dialer.planned_at().is_some_and(|at| at <= now);
        let is_dialling = self.dialer.is_running() || is_due;
        is_dialling && !self.phase.is_up() && self.has_restart_watches()
    }

    pub(super) fn next_probe(&self) -> Option<Instant> {
        self.has_restart_watches()
            .then(|| self.watches.next_probe())
    }

    pub(super) fn wake_for_probe(&mut self) {
        if let Some(at) = self.next_probe() {
            self.out.wake_at(at);
        }
    }

    /// Sends a probe if held leases need one. Without a connection, that causes a dial.
    pub(crate) fn send_due_probe(&mut self, now: Instant) {
        if self.next_probe().is_none_or(|at| now < at) {
            return;
        }
        let is_replying = self
            .connections
            .replied_at()
            .is_some_and(|at| at > self.watches.probed_at());
        let Some(probe) = self.watches.take_probe(now) else {
            return;
        };
        self.wake_for_probe();

        // A silent server gets no further request. Other replies say nothing about the keys.
        let was_up = self.phase.is_up();
        let idle_from = self.silence.idle_from();
        if self.unanswered() == 0 || (was_up && is_replying) {
            self.enqueue(now, probe, None, SendOptions::default());
        }
        self.silence.on_restart_probe(idle_from);

        // An old connection is to be replaced anyway.
        if was_up && !self.age.is_old(now) {
            self.postpone_dial_of_probe(now);
        }
    }

    /// Takes the reply to a probe. During the restart guard, keys are missing until they are restored.
    /// A server that was loading may reply before the next query has shown its restart.
    #[cold]
    pub(super) fn on_probe_reply(&mut self, watch: RequestId, probe: &EndedTry<S>) {
        if !self.restarts.may_refuse() {
            self.watches.on_probe_reply(watch, probe, &mut self.out);
        }
    }

    /// Reads further keys, if the replies to the last probes call for that.
    #[cold]
    pub(super) fn send_further_probes(&mut self, now: Instant) {
        let is_reading = self
            .connections
            .live_entries()
            .chain(self.waiting.entries())
            .any(|it| it.request.probed_watch().is_some());
        if is_reading || !self.phase.is_up() {
            return;
        }

        let idle_from = self.silence.idle_from();
        for probe in self.watches.take_further_probes(now) {
            self.enqueue(now, probe, None, SendOptions::default());
        }
        self.silence.on_restart_probe(idle_from);
    }

    /// Gives a probe that tests an idle connection more time than a call would have. Otherwise each
    /// holder would dial twice a second while its server is far away or a little late.
    fn postpone_dial_of_probe(&mut self, now: Instant) {
        let later = now.saturating_add(PROBE_TEST_TIME);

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

/// How long the reply to a probe may take before the node dials. If the connection has died in a
/// restart, half of the guard is then left for the restore.
const PROBE_TEST_TIME: Duration = Duration::from_millis(500);
