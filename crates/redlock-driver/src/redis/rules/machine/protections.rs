//! Passes the inputs of a node to its protections, and carries out what they decide about
//! connections and requests.

use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant, Problem, Reply};

use super::NodeMachine;
use crate::redis::codec::{Greeting, RunReply};
use crate::redis::rules::outbox::LeaveReason;
use crate::redis::rules::pipeline::{
    BatchId, EndedTry, Entry, Findings, Hold, Pipeline, QueryReply, Topics,
};
use crate::redis::rules::protections::dial_query::DialQuery;
use crate::redis::rules::protections::failover::{DialVerdict, EndedDial};
use crate::redis::rules::protections::{NodeParts, NodeProtections, ServerRole, role};
use crate::redis::rules::requests::waiting::WaitingCursor;
use crate::request::Request;

impl<S> NodeMachine<S> {
    /// Returns the protections, and the other parts that they use.
    #[inline]
    pub(super) fn split(&mut self) -> (&mut NodeProtections<S>, NodeParts<'_, S>) {
        let parts = NodeParts {
            connections: &mut self.connections,
            host: &self.host,
            kind: &self.kind,
            health: self.health.tracker(),
            out: &mut self.out,
        };
        (&mut self.protections, parts)
    }
}

/// The queries of a dial.
impl<S> NodeMachine<S> {
    /// Returns what a new connection asks its server before it is used, if anything.
    pub(crate) fn dial_query(&self, now: Instant) -> Option<DialQuery> {
        let key = self.waiting.entries().front().map(|it| &it.request.key);
        self.protections.dial_query(now, key)
    }

    /// Returns those of the queries of a dial that can be repeated on a connection in use.
    pub(crate) fn repeated_dial_query(&self, now: Instant) -> Option<DialQuery> {
        let key = self.waiting.entries().front().map(|it| &it.request.key);
        self.protections.repeated_dial_query(now, key)
    }

    /// Notes that a dial has a reply to `INFO`, even if it fails afterwards.
    pub(crate) const fn on_info_reply(&mut self) {
        self.protections.on_info_reply();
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

    /// Returns whether a dial with this result must open further connections, and take the current
    /// one of the primaries that they lead to.
    pub(crate) fn must_compare(&self, greeting: &Greeting) -> bool {
        self.protections.must_compare(greeting)
    }

    /// Takes the result of a dial. Returns whether its connection is dropped.
    pub(crate) fn decline_connection(&mut self, now: Instant, greeting: Option<&Greeting>) -> bool {
        let Some(began) = self.dialer.running_since() else {
            return false;
        };
        let dial = EndedDial {
            began,
            can_keep: self.has_working_connection() && !self.host.is_fallback(),
            is_old: self.age.is_old(now),
            has_moved: self.host.must_leave(),
        };

        let verdict = self.protections.judge_dial(now, dial, greeting);
        let is_dropped = !matches!(verdict, DialVerdict::Use);
        match verdict {
            DialVerdict::Use => {}
            DialVerdict::KeepCurrent => {
                self.dialer.on_ended();
                if dial.is_old {
                    self.age.begin_lifetime(now, &self.host, &mut self.jitter);
                }
            }
            DialVerdict::Refuse(cause) => self.on_dial_failed(now, cause),
        }

        self.review_pause(now);
        is_dropped
    }

    /// Takes what the server of a new connection says about itself, before the first write.
    pub(crate) fn on_greeting(&mut self, now: Instant, generation: u64, greeting: Greeting) {
        let (protections, mut node) = self.split();
        let is_in_use = node.is_in_use(generation);
        if is_in_use && protections.identify(now, generation, &greeting, &mut node) {
            self.releases.repeat_recent(now);
            self.send_pending_releases(now);
        }

        if let Some(syntax) = greeting.server.run.as_ref().and_then(|it| it.native_delete)
            && let Some(connection) = self.connections.get_mut(generation)
        {
            connection.capabilities_mut().offer_native_delete(syntax);
        }

        let Greeting {
            run,
            server,
            has_eviction_mark,
            asked_at,
            took,
        } = greeting;
        let lists_replicas = server.replication.as_ref().is_some_and(|it| it.is_primary);
        let batch = BatchId {
            generation,
            number: 0,
        };
        let findings = self.on_query_reply(now, batch, took, QueryReply::of_dial(server));
        self.log_replicas(findings.event);

        if lists_replicas && let Some(connection) = self.connections.get_mut(generation) {
            connection.on_asked_by_dial(now);
        }

        match &run {
            _ if !self.protections.restart().is_on() => self.repeat_delayed_calls(now, took),
            RunReply::Known(..) if is_in_use => {
                self.report_connected(now);
                self.repeat_delayed_calls(now, now.saturating_since(asked_at));
            }
            RunReply::Unavailable(cause) if is_in_use => self.report_down(now, cause.clone()),
            _ => {}
        }
        if is_in_use {
            let (protections, mut node) = self.split();
            protections.on_marks(now, asked_at, run, has_eviction_mark, &mut node);
        }

        self.review_pause(now);
        self.refuse_after_reply(now, generation);
    }

    /// Refuses the requests that have waited for a query that `took` so long, and lack the time for
    /// their own round trip. Their callers send them again.
    pub(super) fn repeat_delayed_calls(&mut self, now: Instant, took: Duration) {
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
        self.fail_waiting(now, &Problem::SlowDial.cause(), is_delayed);
    }
}

/// Later queries.
impl<S> NodeMachine<S> {
    /// Takes the reply to the query at the end of a batch, before those to its requests.
    #[inline(never)]
    pub(super) fn on_query_reply(
        &mut self,
        now: Instant,
        batch: BatchId,
        took: Duration,
        mut reply: QueryReply,
    ) -> Findings {
        self.protections
            .mark_outsiders(now, &mut reply.server, &mut self.connections);
        let findings = self.watch_replicas(now, batch, took, &reply);

        let asked = (batch.generation, now.saturating_sub(took));
        let (protections, mut node) = self.split();
        protections.on_query_reply(now, asked, reply, &mut node);

        if self.protections.is_replicated() {
            self.releases.keep_recent();
        }
        findings
    }

    /// Takes whether the server of a connection has the mark.
    pub(crate) fn on_mark(&mut self, now: Instant, generation: u64, is_marked: bool) {
        let (protections, mut node) = self.split();
        if node.is_in_use(generation) {
            protections.on_mark(now, is_marked, &mut node);
        }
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

    pub(super) fn plan_guard_query(&mut self, now: Instant) {
        let (protections, mut node) = self.split();
        protections.plan_query(now, &mut node);
    }

    /// Begins the redial that is due in a pause, or lets the writes go on after its end.
    pub(super) fn review_pause(&mut self, now: Instant) {
        let failover = self.protections.failover();
        self.out.wake_at_earliest(failover.next_timeout(now));

        if failover.is_paused() {
            if failover.is_redial_due(now) && self.phase.is_up() && self.dialer.is_idle() {
                self.dial_at(now, now);
            }
        } else if self.connections.hold() != Hold::Nothing {
            self.end_pause(now);
        }
    }

    fn end_pause(&mut self, now: Instant) {
        self.connections.set_hold(Hold::Nothing);

        let connections = self.connections.iter_mut();
        let generations: Vec<_> = connections.map(|it| it.generation()).collect();
        for generation in generations {
            self.review_unacknowledged(now, generation, Findings::default());
        }
    }
}

/// Requests.
impl<S> NodeMachine<S> {
    /// Keeps the watch of a lease.
    #[cold]
    pub(super) fn park(&mut self, entry: Entry<S>) {
        if self.is_closed() {
            return self.out.give_up(entry, Cause::new(CauseKind::Closed));
        }

        self.protections.park(entry, &mut self.out);
    }

    /// Fails the waiting requests that the server must not get. Returns the query for whose reply
    /// the others must wait, if there is one.
    #[inline]
    pub(super) fn check_waiting(&mut self, now: Instant) -> Option<Topics> {
        let is_replica = self.connections.current().is_some_and(Pipeline::is_replica);
        let role = match is_replica {
            true => ServerRole::WasReplica,
            false if self.protections.may_refuse() => ServerRole::Primary,
            false => return None,
        };
        self.refuse_waiting(now, role);

        let mut requests = self.waiting.entries().iter().map(|entry| &entry.request);
        requests.find_map(|request| self.protections.query_before(now, role, request))
    }

    /// Fails the waiting requests that a reply on this connection has just ruled out.
    pub(super) fn refuse_after_reply(&mut self, now: Instant, generation: u64) {
        if !self.connections.is_current(generation) {
            return;
        }

        if self.connections.is_replica(generation) {
            self.refuse_on_replica(now);
        } else if self.protections.can_evict() {
            self.refuse_waiting(now, ServerRole::Primary);
        }
    }

    #[cold]
    fn refuse_on_replica(&mut self, now: Instant) {
        let has_refused = self.refuse_waiting(now, ServerRole::Replica);
        if has_refused {
            self.on_server_reply(now, &Reply::Error(role::read_only()));
        }
    }

    /// Fails the waiting requests that the protections refuse. Returns whether there were any.
    #[inline(never)]
    fn refuse_waiting(&mut self, now: Instant, role: ServerRole) -> bool {
        let mut cursor = WaitingCursor::default();
        let mut has_refused = false;
        loop {
            let fault_of = |request: &Request| self.protections.refusal(now, role, request);
            let Some(ended) = self.waiting.fail_next(&mut cursor, fault_of) else {
                return has_refused;
            };

            has_refused = true;
            let (protections, mut node) = self.split();
            protections.on_refused(now, &mut node);
            self.finish(now, ended);
        }
    }

    /// Turns the reply of a replica to a write into a fault. The lease then deletes its key.
    #[cold]
    pub(super) fn judge_by_role(
        &mut self,
        now: Instant,
        generation: u64,
        ended: EndedTry<S>,
    ) -> EndedTry<S> {
        if !role::is_void(&ended) {
            return ended;
        }

        if self.connections.is_current(generation) {
            self.on_server_reply(now, &Reply::Error(role::read_only()));
        }
        ended.replace(Fault::Unknown(role::read_only().to_cause()))
    }

    /// Lets the requests wait for a new connection, because the replica of this one was promoted.
    /// Only a dial applies the restart guard, and counts the replicas for a user without `INFO`.
    #[cold]
    pub(super) fn on_promoted(&mut self, now: Instant, generation: u64) {
        if self.phase.is_up() && self.connections.is_current(generation) {
            self.connect(now);
            self.leave(now, LeaveReason::Replaced);
            self.wake_for_waiting();
        }
    }
}

/// The default operation timeout.
const SLOW_QUERY: Duration = Duration::from_millis(500);
