//! Checks that each call ends by its documented bound, and that each node that works is used.

use redlock_core::Token;

use super::call::{Call, LockKind, Mode};
use crate::choices::{Millis, millis};
use crate::scenario::Feature;
use crate::world::history::{Role, Short};
use crate::world::sentinel::SENTINELS;
use crate::world::state::State;

/// A write that waits for a replica fails after its primary has been silent for this long.
const LONGEST_SILENCE: Millis = 2_000;

/// The time between two tries of the first call that waits in a pause.
const POLL_INTERVAL: Millis = 50;

impl State {
    /// Returns the time since `begun`, or since the end of a later guard or dial.
    pub(crate) fn undelayed_since(&self, begun: Millis) -> Millis {
        self.now.saturating_sub(begun.max(self.delayed_until))
    }

    pub(crate) fn check_duration(
        &mut self,
        client: usize,
        what: &str,
        begun: Millis,
        bound: Millis,
    ) {
        // If the server fails in its guard, one call times out before those behind it begin.
        let first_call = if self.has_failed_in_guard(client, begun) {
            POLL_INTERVAL + self.scenario.timeout
        } else {
            0
        };

        // A timer fires at the next whole millisecond, and one call waits for several in a row.
        let is_in_time = self.undelayed_since(begun) <= first_call + bound + 8;
        let message =
            format_args!("the {what} of client {client} began at {begun}, and may take {bound} ms");
        self.require("deadline", is_in_time, message);
    }

    /// Checks a write that has just ended, and that has no limit of its caller. It waits for a late
    /// replica.
    pub(crate) fn check_write_duration(
        &mut self,
        client: usize,
        what: &str,
        begun: Millis,
        bound: Millis,
    ) {
        let mut wait = self
            .unconfirmed_until
            .saturating_sub(begun.max(self.delayed_until));

        let may_have_waited = begun < self.unconfirmed_until;
        if may_have_waited && self.disturbed_nodes(client, begun) > 0 {
            wait += LONGEST_SILENCE;
        }
        self.check_duration(client, what, begun, wait + bound);
    }

    /// Checks a `close` that has just ended. It goes on while replies come, which it looks for ten times in a timeout.
    pub(crate) fn check_close_duration(&mut self, client: usize, begun: Millis, timeout: Millis) {
        let last_reply = self
            .links
            .iter()
            .filter(|link| link.client == client)
            .map(|link| link.read_at)
            .max();
        let since = last_reply
            .filter(|at| *at >= begun)
            .map_or(0, |at| at - begun + timeout / 10);
        let bound = self.with_wait_for_leader(client, begun, since + timeout);
        self.check_duration(client, "close", begun, bound);
    }

    /// Returns the limit of a call that usually ends within `bound`. If the primary fails while a
    /// sentinel is missing, the call begins again for 3 s, as in a failover that this one leads.
    /// If the confirmation of the replicas is lost too, it does so for 30 s.
    pub(crate) fn with_wait_for_leader(
        &self,
        client: usize,
        begun: Millis,
        bound: Millis,
    ) -> Millis {
        if self.scenario.sentinels.is_none() {
            return bound;
        }

        let has_fault = |server: usize| self.faulty_until[client][server] > begun;
        if has_fault(0) && SENTINELS.into_iter().any(has_fault) {
            let mut links = self.links.iter().filter(|link| link.client == client);
            let lacks_confirmation = links.any(|link| link.wait_lost_at >= Some(begun));
            let repeats_for = if lacks_confirmation { 30_000 } else { 3_000 };
            bound + repeats_for + bound
        } else {
            bound
        }
    }

    /// Returns whether the window of a client may be full. That takes a quorum that has failed, and more than a few
    /// attempts at once.
    pub(crate) fn may_lack_room(&self, client: usize, since: Millis) -> bool {
        let scenario = &self.scenario;
        let attempts_per_call = if scenario.has(Feature::Locks) || scenario.has(Feature::LockAny) {
            scenario.resources.len() as u64
        } else {
            1
        };

        let has_many_attempts =
            scenario.clients[client].callers * attempts_per_call > self.few_attempts(client, since);
        has_many_attempts && self.disturbed_nodes(client, since) > scenario.nodes / 2
    }

    /// Checks an acquire that has just ended.
    pub(crate) fn check_acquire_duration(&mut self, call: &Call) {
        let attempt = millis(call.config.operation_timeout());
        let more = match (call.kind, call.mode) {
            // Without a time limit, it first asks for one resource after the other.
            (
                LockKind::LockAny,
                Mode::TryAcquire | Mode::Acquire | Mode::Run | Mode::AcquireWithin(0),
            ) => call.resources.len() as u64 * attempt,
            _ => 0,
        };
        let split_votes = match (call.kind, call.mode) {
            _ if self.scenario.nodes == 1 => 0,
            (_, Mode::TryAcquire | Mode::AcquireWithin(_)) => 0,
            (LockKind::LockAny, _) => call.resources.len() as u64,
            _ => 1,
        };
        let more = more + split_votes * 6 * attempt;
        let mut bound = more + acquire_bound(call, attempt);
        if self.may_lack_room(call.client, call.begun) {
            bound += attempt;
        }
        if matches!(call.mode, Mode::Acquire | Mode::Run) {
            bound = self.with_wait_for_leader(call.client, call.begun, bound);
        }
        if matches!(call.mode, Mode::AcquireWithin(_)) {
            self.check_duration(call.client, "acquire", call.begun, bound);
        } else {
            self.check_write_duration(call.client, "acquire", call.begun, bound);
        }
    }

    /// Checks that the acquire of a lease has gone to each node that the client can reach. Call it before the release.
    pub(crate) fn check_nodes_are_used(&mut self, client: usize, token: Token) {
        // After the release, an acquire that is not written yet may be left out.
        if self.now < self.history.leases[&token].received_at + self.scenario.timeout
            || self.closed_at[client].is_some()
        {
            return;
        }
        let acquires = || {
            self.history
                .commands_of(token)
                .filter(|command| command.role == Role::Acquire)
        };
        let sent_at = acquires()
            .map(|command| command.written_at)
            .min()
            .unwrap_or(0);
        let unused = (0..self.scenario.nodes).find(|node| {
            !self.is_disturbed(client, *node, sent_at)
                && acquires().all(|command| command.node != *node)
        });
        let message = format_args!(
            "node {unused:?} works, and has not got the acquire of {}",
            Short(token)
        );
        self.require("unused-node", unused.is_none(), message);
    }
}

/// Returns the bound that `Lock::acquire` documents, for an acquire whose attempts take this long at most.
fn acquire_bound(call: &Call, attempt: Millis) -> Millis {
    let attempts = u64::from(call.config.attempts().get());
    let pauses = (attempts - 1) * millis(call.config.retry_delay()) * 3 / 2;
    // A wait in the queue that is shorter than this uses up no attempt.
    let queued = millis(call.config.retry_delay());
    let report = millis(call.config.operation_timeout()) / 10;
    report
        + match call.mode {
            Mode::TryAcquire => attempt,
            // The first attempt gets its whole timeout, also if it begins late because the caller was in the queue.
            Mode::AcquireWithin(patience) => patience + attempt,
            Mode::Acquire | Mode::Run => attempts * attempt + pauses + queued,
        }
}
