//! Checks that each call ends by its documented bound, and that each node that works is used.

use redlock_core::Token;

use super::call::{Call, LockKind, Mode};
use super::verdict::Bound;
use crate::choices::{Millis, millis};
use crate::exemptions::Exemption;
use crate::scenario::Feature;
use crate::world::history::{Role, Short};
use crate::world::sentinel::SENTINELS;
use crate::world::state::State;

/// A write that waits for a replica fails after its primary has been silent for this long.
pub(super) const LONGEST_SILENCE: Millis = 2_000;

/// The time between two tries of the first call that waits in a pause.
const POLL_INTERVAL: Millis = 50;

/// A timer fires at the next whole millisecond, and one call waits for several in a row.
const TIMER_ROUNDING: Millis = 8;

impl State {
    /// Checks a call that has just ended.
    pub(crate) fn check_duration(
        &mut self,
        client: usize,
        what: &str,
        begun: Millis,
        bound: impl Into<Bound>,
    ) {
        let mut bound = bound.into();
        self.delays[client].widen(&mut bound, begun);

        // If the server fails in its guard, one call times out before those behind it begin.
        if self.has_failed_in_guard(client, begun) {
            bound.allow(Exemption::Guard, POLL_INTERVAL + self.scenario.timeout);
        }

        let took = (self.now - begun).saturating_sub(TIMER_ROUNDING);
        let message = format_args!("the {what} of client {client} began at {begun}");
        self.require_within("deadline", took, &bound, message);
    }

    /// Checks a write that has just ended, and that has no limit of its caller. It waits for a late
    /// replica.
    pub(crate) fn check_write_duration(
        &mut self,
        client: usize,
        what: &str,
        begun: Millis,
        bound: impl Into<Bound>,
    ) {
        let (mut bound, delays) = (bound.into(), &self.delays[client]);
        let wait = delays
            .unconfirmed_until()
            .saturating_sub(begun.max(delays.until()));
        bound.allow(Exemption::LateReplica, wait);

        if self.has_late_replica(client, begun) && self.disturbed_nodes(client, begun) > 0 {
            bound.allow(Exemption::LateReplica, LONGEST_SILENCE);
        }
        self.check_duration(client, what, begun, bound);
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
        let mut bound = Bound::new(since + timeout);
        self.allow_wait_for_leader(client, begun, &mut bound);
        self.check_duration(client, "close", begun, bound);
    }

    /// Widens the bound of a call if the primary fails while a sentinel is missing. The call then
    /// begins again for 3 s, as in a failover that this one leads. If the confirmation of the
    /// replicas is lost too, it does so for 30 s.
    pub(crate) fn allow_wait_for_leader(&self, client: usize, begun: Millis, bound: &mut Bound) {
        if self.scenario.sentinels.is_none() {
            return;
        }

        let has_fault = |server: usize| self.faulty_until[client][server] > begun;
        if has_fault(0) && SENTINELS.into_iter().any(has_fault) {
            let mut links = self.links.iter().filter(|link| link.client == client);
            let lacks_confirmation = links.any(|link| link.wait_lost_at >= Some(begun));

            let repeats_for = if lacks_confirmation { 30_000 } else { 3_000 };
            bound.allow(Exemption::MissingSentinel, repeats_for + bound.total());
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
        let mut bound = Bound::new(more + acquire_bound(call, attempt));
        if self.may_lack_room(call.client, call.begun) {
            bound.allow(Exemption::FullWindow, attempt);
        }
        if matches!(call.mode, Mode::Acquire | Mode::Run) {
            self.allow_wait_for_leader(call.client, call.begun, &mut bound);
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
        let commands = self.history.commands_of(token);
        let acquires = commands.filter(|command| command.role == Role::Acquire);
        let acquires: Vec<_> = acquires.map(|it| (it.node, it.written_at)).collect();
        let sent_at = acquires.iter().map(|(_, at)| *at).min().unwrap_or(0);

        for node in 0..self.scenario.nodes {
            let is_used = acquires.iter().any(|(used, _)| *used == node);
            let outage = (Exemption::Outage, self.is_disturbed(client, node, sent_at));
            let message = format_args!("node {node} has not got the acquire of {}", Short(token));
            self.require_unless("unused-node", is_used, &[outage], message);
        }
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
