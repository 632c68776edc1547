//! The steps of a node with the short restart guard.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant, Problem, Reply};

use super::NodeMachine;
use crate::redis::connect::{Greeting, RunReply};
use crate::redis::rules::info::InfoSupport;
use crate::redis::rules::kind::NodeKind;
use crate::redis::rules::outbox::{LeaveReason, Output};
use crate::redis::rules::phase::Phase;
use crate::redis::rules::pipeline::{EndedTry, Entry};
use crate::redis::rules::requests::waiting::WaitingCursor;
use crate::redis::rules::restart::RunQueryPlan;
use crate::request::Request;

/// Queries about the run of the server.
impl<S> NodeMachine<S> {
    /// Returns how a dial asks the server about its run.
    pub(crate) fn run_query_plan(&self) -> RunQueryPlan {
        match &self.restarts {
            Some(restarts) => restarts.plan(),
            // Later connections ask behind their first write, which saves a round trip.
            None if self.info == InfoSupport::Untried => RunQueryPlan::First,
            None => RunQueryPlan::Never,
        }
    }

    /// Returns a key that the user may access, for a query that needs one.
    pub(crate) fn any_key(&self) -> Option<Arc<str>> {
        let waiting = self.waiting.entries().front();
        match &self.restarts {
            Some(restarts) => restarts.any_key(waiting),
            None => Some(Arc::clone(&waiting?.request.key)),
        }
    }

    /// Returns a key with which a query can find out whether a shard's cluster is down.
    pub(crate) fn shard_key(&self) -> Option<Arc<str>> {
        let is_shard = matches!(self.kind, NodeKind::Shard(_));
        if is_shard { self.any_key() } else { None }
    }

    /// Returns whether held leases must reach the server soon after a restart.
    pub(crate) fn has_restart_watches(&self) -> bool {
        self.restarts.as_ref().is_some_and(|it| it.has_watches())
    }

    /// Notes that the running dial has a connection, and asks the server about its run.
    pub(crate) const fn on_querying(&mut self) {
        self.dialer.on_querying();
    }

    /// Notes that the server has replied to a query that `took` so long, and that another one follows.
    pub(crate) fn on_further_query(&mut self, now: Instant, took: Duration) {
        let calls_wait_for_dial = self.dialer.is_querying() && self.connections.current().is_none();
        if calls_wait_for_dial {
            self.dialer.restart_timeout(now, &mut self.out);
            self.repeat_delayed_calls(now, took);
        }
    }

    /// Takes what the server of a new connection says about itself, before the first write.
    pub(crate) fn on_greeting(&mut self, now: Instant, generation: u64, greeting: Greeting) {
        let took = greeting.took;
        if let Some(server) = greeting.server {
            self.on_first_info(now, generation, took, server);
        }

        if self.restarts.is_some() {
            self.on_run(now, generation, greeting.run);
        } else {
            self.repeat_delayed_calls(now, took);
        }
    }

    /// Takes what the server of a connection says about its run.
    pub(crate) fn on_run(&mut self, now: Instant, generation: u64, reply: RunReply) {
        if !self.is_in_use(generation) {
            return;
        }

        match &reply {
            RunReply::Known(report, _) => {
                self.report_connected(now);
                self.repeat_delayed_calls(now, now.saturating_since(report.asked_at));
            }
            RunReply::Unavailable { cause, .. } => self.report_down(now, cause.clone()),
            RunReply::Unsupported | RunReply::Closes => {}
        }

        let Some(restarts) = &mut self.restarts else {
            return;
        };
        restarts.on_run(now, reply, &mut self.out);
        if let Some(connection) = self.connections.current_mut() {
            connection.set_mark(restarts.mark().cloned());
        }

        if let Some(at) = restarts.next_probe() {
            self.out.wake_at(at);
        }
        self.plan_guard_query(now);
    }

    /// Takes whether the server of a connection has the mark.
    pub(crate) fn on_mark(&mut self, now: Instant, generation: u64, is_marked: bool) {
        if !self.is_in_use(generation) {
            return;
        }

        if is_marked && let Some(restarts) = &mut self.restarts {
            restarts.on_marked(&mut self.out);
        }
        self.plan_guard_query(now);
    }

    /// Leaves a connection on which a query of the guard has no reply in time. The calls that wait
    /// for the end of the guard then meet the outage.
    pub(crate) fn on_guard_query_late(&mut self, now: Instant, generation: u64) {
        if !self.connections.is_current(generation) {
            return;
        }

        if self.phase.is_up() {
            self.disconnect(now, LeaveReason::Stalled);
        } else {
            // The connection is under test, and may pass. Without a query, its guard would not end.
            self.plan_guard_query(now);
        }
    }

    /// Closes a connection that has broken during a query of the guard.
    pub(crate) fn on_guard_query_failed(&mut self, now: Instant, generation: u64, cause: Cause) {
        if self.connections.get_mut(generation).is_some() {
            self.on_broken(now, generation, cause);
        }
    }

    /// Asks for the next query on the current connection, unless acquires may be sent.
    pub(super) fn plan_guard_query(&mut self, now: Instant) {
        if let Some(restarts) = &self.restarts
            && let Some(connection) = self.connections.current()
            && let Some(query) = restarts.next_query(now)
        {
            let generation = connection.generation();
            self.out.push(Output::QueryGuard(generation, query));
        }
    }

    /// Returns whether this is the connection whose run the guard follows. A fallback may lead to
    /// another server, whose run says nothing about the kept one.
    fn is_in_use(&self, generation: u64) -> bool {
        self.connections.is_current(generation) && !self.connections.has_kept(&self.host)
    }

    /// Lets the calls begin again that have waited for a query that `took` so long, and lack the time
    /// for their own round trip.
    fn repeat_delayed_calls(&mut self, now: Instant, took: Duration) {
        let reply_at = now.saturating_add(took);
        let is_delayed = |request: &Request| {
            let is_last_attempt = request.further_timeouts == 0 && !request.is_repair;
            // A slow query has used up the time in which a call would wait for a late reply.
            let is_after_slow_query = took > SLOW_QUERY && !request.is_repair;

            let lacks_time = request.deadline < reply_at;
            let is_lost_acquire =
                request.needs_open_server() && (is_last_attempt || is_after_slow_query);
            lacks_time && (is_lost_acquire || request.is_plain_call())
        };
        // The problem makes the call begin again. The rest is for a call that other nodes decide.
        let cause = Problem::Starting.cause();
        let cause = cause.restated(CauseKind::Timeout, "still connecting");
        self.fail_waiting(now, &cause, is_delayed);
    }
}

/// Requests.
impl<S> NodeMachine<S> {
    /// Keeps a request that waits for a restart, or for the end of its guard.
    #[cold]
    pub(super) fn park(&mut self, entry: Entry<S>) {
        let is_closed = self.is_closed();
        match &mut self.restarts {
            Some(restarts) if !is_closed => {
                let has_connection = self.connections.current().is_some();
                restarts.park(entry, has_connection, &mut self.out);
            }
            _ => self.out.give_up(entry, Cause::new(CauseKind::Closed)),
        }
    }

    /// Returns whether a key that is restored now can get its proof.
    pub(super) fn may_restore(&self, now: Instant) -> bool {
        self.restarts.as_ref().is_some_and(|it| it.may_restore(now))
    }

    /// Replies no to a restore, and does not send it.
    #[cold]
    pub(super) fn refuse_restore(&mut self, entry: Entry<S>) {
        match &mut self.restarts {
            Some(restarts) => restarts.refuse_restore(entry, &mut self.out),
            None => self.out.deliver(entry.end_try(Ok(Reply::Nil))),
        }
    }

    /// Turns the yes to a restore into a no, unless it has proof. `is_marked` was read behind it.
    #[cold]
    pub(super) fn judge_restore(
        &mut self,
        now: Instant,
        generation: u64,
        ended: EndedTry<S>,
        is_marked: bool,
    ) -> EndedTry<S> {
        // The proof is about the run of the current connection.
        let may_be_other_run = !self.connections.is_current(generation);
        match &mut self.restarts {
            Some(restarts) => restarts.judge_restore(now, ended, is_marked || may_be_other_run),
            None => ended.refuse(),
        }
    }

    /// Returns whether a lease needs this reply at once, without the evidence of sentinels: it says
    /// that a key is missing after a restart, or was not restored.
    pub(super) fn is_urgent_refusal(&self, now: Instant, ended: &EndedTry<S>) -> bool {
        let request = &ended.entry().request;
        match ended.reply() {
            Ok(Reply::Nil) => request.is_restore(),
            Ok(Reply::Int(0)) => request.extends_lease() && self.may_restore(now),
            _ => false,
        }
    }

    /// Fails the waiting requests that a server does not get before its guard is over.
    #[inline]
    pub(super) fn refuse_while_starting(&mut self, now: Instant) {
        let mut cursor = WaitingCursor::default();
        while let Some(restarts) = self.restarts.as_ref().filter(|it| it.may_refuse()) {
            let fault_of = |request: &Request| restarts.refusal(request);
            match self.waiting.fail_next(&mut cursor, fault_of) {
                Some(ended) => self.finish(now, ended),
                None => break,
            }
        }
    }

    /// Sends a probe if held leases need one. Without a connection, that causes a dial.
    pub(super) fn probe_for_restart(&mut self, now: Instant) {
        let Some(probe) = self.restarts.as_mut().and_then(|it| it.poll_probe(now)) else {
            return;
        };

        let was_up = self.phase.is_up();
        let idle_from = self.silence.idle_from();
        self.probe(now, &probe);
        self.silence.on_restart_probe(idle_from);

        // An old connection is to be replaced anyway.
        if was_up && !self.age.is_old(now) {
            self.postpone_dial_of_probe(now);
        }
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

/// The default operation timeout.
const SLOW_QUERY: Duration = Duration::from_millis(500);
