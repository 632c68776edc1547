//! Changes the connections of a node as its [trust in the host name](super::host_name) demands.

use std::time::Duration;

use redlock_core::{Cause, Fault, Instant, Problem};

use super::host_name::needs_token;
use super::machine::{NodeMachine, Output, Reason};
use super::pipeline::Liveness;
use super::reconnect::LIFETIME;
use crate::redis::connect::backoff;

impl<S> NodeMachine<S> {
    /// Notes an attempt of the dial that has `begun` then. Returns whether it may open a fallback.
    pub(crate) fn on_attempt(&mut self, now: Instant, begun: Instant) -> bool {
        if now.saturating_since(begun) >= MOVE_TIMEOUT && !self.has_new_dial() {
            self.leave_if_moved(now);
        }

        if self.has_working_connection() {
            return false;
        }

        // If a fallback would refuse all waiting requests, a slow answer serves them better.
        self.waiting.is_empty() || self.waiting.iter().any(|entry| needs_token(&entry.request))
    }

    /// Returns whether a dial only serves to follow the name.
    pub(super) const fn has_working_connection(&self) -> bool {
        self.is_up() && self.redials == 0
    }

    /// Returns the generation of the last connection, if all that it lacks is a reply.
    pub(super) fn late_connection(&self) -> Option<u64> {
        let is_late = match &self.current {
            Some(connection) => connection.expects_reply(),
            None => self.stalled().is_some(),
        };
        let refuses_writes = self.redials > 0;

        (is_late && !refuses_writes).then_some(self.last_generation)
    }

    /// Returns the place of the kept connection among the retired ones.
    pub(super) fn kept(&self) -> Option<usize> {
        self.retired
            .iter()
            .position(|connection| self.host.keeps(connection.generation))
    }

    /// Uses the kept connection in place of a fallback, because it has replied.
    pub(super) fn restore_kept(&mut self, now: Instant) {
        let Some(at) = self.kept() else {
            return;
        };
        let mut connection = self.retired.remove(at);
        self.leave(now, Reason::Replaced);

        connection.liveness = Liveness::Alive;
        self.host.on_restored();
        self.last_generation = connection.generation;
        self.retired.push(connection);
        self.revive(now);

        self.report_connected(now);
        self.close_finished();
    }

    /// Closes the connections if the name has left their server: other clients miss our keys there.
    pub(super) fn leave_if_moved(&mut self, now: Instant) {
        let has_connection = self.current.is_some() || self.stalled().is_some();
        if !has_connection || !self.host.must_leave() {
            return;
        }

        let cause = Problem::Moved.cause();
        self.host.on_left();
        self.outputs.push_back(Output::Moved);
        self.go_down(now, cause.clone(), Duration::ZERO);
        self.close_all(now, &cause);
    }

    /// Fails the waiting requests that a fallback does not take.
    #[inline]
    pub(super) fn refuse_on_fallback(&mut self, now: Instant) {
        if self.host.is_fallback() {
            let host = self.host.clone();
            self.fail_waiting(now, |request| {
                host.refusal(request).cloned().map(Fault::NotExecuted)
            });
        }
    }

    /// Plans the next dial to replace a fallback.
    pub(super) fn redial_fallback(&mut self, now: Instant, cause: Cause) {
        // An unused fallback is closed, so that an idle node stops asking DNS.
        if now >= self.idle_at.saturating_add(LIFETIME) {
            return self.go_down(now, cause, Duration::ZERO);
        }

        self.host.on_dial_failed(cause.clone());
        self.report_down(now, cause);
        self.dial_at(now, now.saturating_add(backoff::NEEDED));
    }
}

/// How long a dial to new addresses may hang while the old connection is used. A load balancer can
/// have other addresses in each answer, so a handshake that is only slow must not cause an outage.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);
