//! The protections of a node: what it asks its server, which requests it does not write, and which
//! replies do not count.
//!
//! [`NodeProtections`] passes each input to these modules, and none of them sees the machine.
//!
//! | module | what it decides |
//! | --- | --- |
//! | [`dial_query`], [`replica_count`] | what a dial asks the server |
//! | [`known_server`] | whether the server has had a replica, and which commands it refuses |
//! | [`identity`] | whether the server is the same, restarted, promoted or another |
//! | [`restart`] | what a server that may lack keys is sent, and which keys may be restored |
//! | [`quarantine`] | whether the server has run for long enough to vote |
//! | [`eviction`] | whether the server is evicting keys, and grants nothing |
//! | [`failover`] | whether another primary may have taken the place of the server |
//! | [`outsiders`] | which followers a cluster cannot promote |
//! | [`role`] | what a replica is sent |
//! | [`watches`] | which keys of held leases are read, and which leases hear of a loss |
//! | [`review`] | which protections are in force |

pub(super) mod dial_query;
mod eviction;
pub(super) mod failover;
mod identity;
mod known_server;
mod outsiders;
mod quarantine;
pub(super) mod replica_count;
mod restart;
mod review;
pub(super) mod role;
mod watches;

use std::sync::Arc;

use redlock_core::{Cause, Fault, Instant, Problem, Quarantine, RunChange};

use self::dial_query::DialQuery;
use self::eviction::EvictionWatch;
use self::failover::{DialVerdict, EndedDial, FailoverDetection};
use self::identity::{Found, ServerIdentity, may_be_replaced};
use self::known_server::{KnownServer, Replicated};
use self::outsiders::Outsiders;
use self::replica_count::CountScope;
use self::restart::{QUERY_INTERVAL, RestartState};
use self::review::ProtectionReview;
use self::watches::LeaseWatches;
use super::connections::host_name::HostTrust;
use super::connections::set::ConnectionSet;
use super::kind::NodeKind;
use super::outbox::{GuardQuery, Notice, Outbox, Output};
use super::pipeline::{EndedTry, Entry, QueryReply, Topics, Topology};
use crate::redis::codec::{Greeting, Memory, ReplicationIds, RunReply, ServerState, Support};
use crate::request::{Hazard, HealthTracker, LoggedOnce, NodeSettings, Request, RequestId};

/// The protections of one node. `S` receives the reply to a request.
pub(crate) struct NodeProtections<S> {
    settings: NodeSettings,
    topology: Topology,
    server: KnownServer,
    identity: ServerIdentity,

    restart: RestartState,
    /// `None` without a quarantine.
    quarantine: Option<Quarantine>,
    /// `None` with `allow_eviction`.
    eviction: Option<EvictionWatch>,
    failover: FailoverDetection,
    outsiders: Outsiders,
    review: ProtectionReview,

    watches: LeaseWatches<S>,
    /// The key of a recent request, which the user may therefore access.
    recent_key: Option<Arc<str>>,
}

/// The other parts of a node that its protections read or change.
pub(crate) struct NodeParts<'a, S> {
    pub(crate) connections: &'a mut ConnectionSet<S>,
    pub(crate) host: &'a HostTrust,
    pub(crate) kind: &'a NodeKind<S>,
    pub(crate) health: &'a HealthTracker,
    pub(crate) out: &'a mut Outbox<S>,
}

/// What the server of the current connection has said about its role.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerRole {
    /// Nothing, or that it is a primary.
    Primary,
    /// That it is a replica. It may have been promoted since.
    WasReplica,
    /// The same in the reply that has just come.
    Replica,
}

impl<S> NodeParts<'_, S> {
    /// Returns whether this is the connection whose server the protections follow. A fallback may
    /// lead to another server, whose run says nothing about the kept one.
    pub(crate) fn is_in_use(&self, generation: u64) -> bool {
        self.connections.is_current(generation) && !self.connections.has_kept(self.host)
    }

    /// Logs a notice, unless this node or one of its queues has done that.
    pub(crate) fn log_once(&mut self, subject: LoggedOnce, notice: impl FnOnce() -> Notice) {
        if self.health.mark_logged(subject) {
            self.out.push(Output::Notice(notice()));
        }
    }
}

/// Start, parts and questions.
impl<S> NodeProtections<S> {
    pub(crate) fn new(settings: NodeSettings, topology: Topology) -> Self {
        let has_guard = settings.applies_short_guard();
        Self {
            settings,
            topology,
            server: KnownServer::default(),
            identity: ServerIdentity::new(topology),
            restart: RestartState::new(has_guard),
            quarantine: settings.restart_guard.map(Quarantine::new),
            eviction: settings
                .refuses_eviction
                .then(|| EvictionWatch::new(has_guard)),
            failover: FailoverDetection::default(),
            outsiders: Outsiders::default(),
            review: ProtectionReview::new(settings),
            watches: LeaseWatches::new(),
            recent_key: None,
        }
    }

    #[inline]
    pub(crate) const fn failover(&self) -> &FailoverDetection {
        &self.failover
    }

    #[inline]
    pub(crate) const fn restart(&self) -> &RestartState {
        &self.restart
    }

    /// Returns whether the primary behind a plain URL may have had a replica, which may replace it.
    pub(crate) fn is_replicated(&self) -> bool {
        let primary = self.identity.primary();
        primary.is_some_and(|ids| ids.has_backlog() || self.server.has_had_replica())
    }

    #[inline]
    pub(crate) fn can_evict(&self) -> bool {
        self.evictable_memory().is_some()
    }

    /// Returns the memory of a server that can evict keys, unless the user allows that.
    #[inline]
    fn evictable_memory(&self) -> Option<&Memory> {
        self.eviction.as_ref()?;
        self.server.state().evictable_memory()
    }

    /// Returns whether only its address can lead the node to a promoted replica.
    fn follows_address(&self) -> bool {
        self.topology == Topology::Standalone && self.settings.follows_replicas
    }

    const fn needs_info(&self) -> bool {
        self.settings.follows_replicas || self.eviction.is_some()
    }
}

/// Dials.
impl<S> NodeProtections<S> {
    /// Remembers the key of a request that causes a dial. If that fails, so does the request, and a
    /// later dial may have none.
    pub(crate) fn on_request_for_dial(&mut self, request: &Request) {
        self.recent_key = Some(Arc::clone(&request.key));
    }

    /// Returns what a new connection asks its server before it is used, if anything. `key` is that of
    /// a request that waits.
    pub(crate) fn dial_query(&self, now: Instant, key: Option<&Arc<str>>) -> Option<DialQuery> {
        let query = self.repeated_dial_query(now, key)?;
        if !self.may_count_replicas() {
            return Some(query);
        }

        let scope = if self.has_watches() {
            CountScope::UnlessRestarted
        } else {
            CountScope::Whole
        };
        Some(query.with_count(scope))
    }

    /// Returns those of the queries of a dial that can be repeated on a connection in use.
    pub(crate) fn repeated_dial_query(
        &self,
        now: Instant,
        key: Option<&Arc<str>>,
    ) -> Option<DialQuery> {
        let server = self.server.state();
        let has_guard = self.settings.restores_leases;
        let is_first = matches!(server.info, Support::NotAsked | Support::Closes);

        // Without a guard, later connections ask behind their first write, which saves a round trip.
        let needs_count = self.may_count_replicas() && server.hides_replicas();
        let is_needed =
            has_guard || needs_count || self.is_replicated() || (is_first && self.needs_info());
        if !is_needed || !self.server.may_query_in_dial(now) {
            return None;
        }

        // The user may access the key of each current or recent request.
        let key = key.or_else(|| self.watches.any_key());
        let key = key.or(self.recent_key.as_ref()).cloned();

        // A quarantine cannot do without `INFO`, so its dial fails at a proxy that closes the connection.
        let may_be_proxy = self.server.may_be_proxy() && self.quarantine.is_none();
        let query = DialQuery::new(has_guard, key, self.topology, may_be_proxy);
        Some(match &self.eviction {
            Some(eviction) => query.with_evictions(eviction.query(now)),
            None => query,
        })
    }

    /// Returns whether `WAIT` must count the replicas that `INFO` does not list. Each user of
    /// Sentinel may list them with `ROLE`.
    fn may_count_replicas(&self) -> bool {
        self.settings.follows_replicas && self.topology != Topology::Sentinel
    }

    /// Notes that a dial has a reply to `INFO`, even if it fails afterwards.
    pub(crate) const fn on_info_reply(&mut self) {
        self.server.on_info_reply();
    }

    /// Returns whether a dial with this result must open further connections, and take the current
    /// one of the primaries that they lead to.
    ///
    /// A server that this node has known without a replica has only restarted. Further connections
    /// would delay the restores of held leases there, and load it with handshakes.
    pub(crate) fn must_compare(&self, greeting: &Greeting) -> bool {
        let was_alone = self.identity.primary().is_some() && !self.is_replicated();
        let ids = greeting.server.replication_ids.as_ref();
        let is_still_alone = was_alone && !ids.is_some_and(ReplicationIds::has_backlog);

        self.follows_address() && !is_still_alone && may_be_replaced(greeting)
    }

    /// Decides about the connection of a dial.
    pub(crate) fn judge_dial(
        &mut self,
        now: Instant,
        dial: EndedDial,
        greeting: Option<&Greeting>,
    ) -> DialVerdict {
        self.failover
            .judge_dial(now, &self.identity, dial, greeting)
    }

    /// Takes the failure of a dial that `began` then.
    pub(crate) fn on_dial_failed(&mut self, now: Instant, began: Instant, cause: &Cause) {
        self.failover.on_redialled(began);
        self.restart.on_dial_failed(now, cause);
    }

    /// Notes a new current connection. `follows_outage` is false if the previous one still works.
    pub(crate) fn on_dialled(&mut self, follows_outage: bool, connections: &mut ConnectionSet<S>) {
        self.identity.on_dialled(follows_outage);
        self.restart.on_dialled(self.server.has_had_replica());
        self.server.on_dialled();
        self.pass_on_server_state(connections);
    }
}

/// What the server says about itself.
impl<S> NodeProtections<S> {
    /// Identifies the server of the connection in use. Returns whether it has replaced the last
    /// primary, and so may lack releases.
    pub(crate) fn identify(
        &mut self,
        now: Instant,
        generation: u64,
        greeting: &Greeting,
        node: &mut NodeParts<'_, S>,
    ) -> bool {
        let found = if self.follows_address() {
            self.identity.compare(now, greeting)
        } else {
            Found::Same
        };
        if found != Found::Same {
            self.failover.on_other_server(generation, found);
        }
        match found {
            // The address may lead to a replica, and then to an old primary.
            Found::Same | Found::Replica => {}
            _ => self.identity.forget_primary(),
        }
        if found == Found::NewPrimary {
            node.out.push(Output::Notice(Notice::NewPrimary));
        }

        if let Some(guard) = &mut self.quarantine {
            quarantine::on_greeting(guard, now, greeting, node);
        }
        if let Some(list) = &greeting.server.replication {
            self.outsiders.on_dial(list);
        }
        self.review.on_run(&greeting.run, &greeting.server);
        if self.server.replicated() == Replicated::Unknown {
            let shared = node.health.protections();
            let has_seen_replica = self
                .review
                .on_shared_state(shared.against(Hazard::Failover));
            if has_seen_replica {
                self.server.expect_replica();
            }
        }

        let change = self.identity.on_greeting(now, greeting);
        self.on_change(change, node);
        found == Found::NewPrimary
    }

    fn on_change(&mut self, change: RunChange, node: &mut NodeParts<'_, S>) {
        if change == RunChange::Same {
            return;
        }

        self.restart.on_change(change);
        self.review.on_other_server(node);
        if let Some(eviction) = &mut self.eviction {
            eviction.forget_count();
        }
    }

    /// Marks the followers in a reply that a cluster cannot promote, before any other part reads it.
    #[inline]
    pub(crate) fn mark_outsiders(
        &mut self,
        now: Instant,
        server: &mut ServerState,
        connections: &mut ConnectionSet<S>,
    ) {
        if self.topology == Topology::Cluster
            && self.settings.follows_replicas
            && let Some(list) = &mut server.replication
            && self.outsiders.mark(now, list)
            && let Some(connection) = connections.current_mut()
        {
            connection.plan_query(Topics::REPLICATION | Topics::MEMBERS);
        }
    }

    /// Takes the reply to a query on the connection of this generation, which was sent at `asked_at`.
    pub(crate) fn on_query_reply(
        &mut self,
        now: Instant,
        (generation, asked_at): (u64, Instant),
        reply: QueryReply,
        node: &mut NodeParts<'_, S>,
    ) {
        if reply.server.run.is_some() && node.is_in_use(generation) {
            let change = self.identity.on_info(asked_at, &reply.server);
            self.on_change(change, node);
        }
        if self.follows_address() {
            self.watch_primary(now, generation, &reply, node.connections);
        }

        let is_current = node.connections.is_current(generation);
        if reply.asked.asks(Topics::INFO | Topics::EVICTION) {
            self.watch_evictions(now, is_current, &reply.server);
        }

        // A retired connection may lead to another server.
        if !is_current {
            return;
        }

        let may_change_queries =
            reply.server.info != Support::NotAsked || reply.server.wait.refusal().is_some();
        let shows_replicas = self.review.on_reply(&reply.server);
        self.server.on_reply(now, reply.server);

        if may_change_queries {
            self.log_server_state(node);
            self.pass_on_server_state(node.connections);
            self.review.report_server(self.server.state(), node);
        }
        if shows_replicas {
            self.report_failover(node);
        }
    }

    /// Reports the protection that follows from the replicas of the current connection.
    #[inline]
    pub(crate) fn report_failover(&mut self, node: &mut NodeParts<'_, S>) {
        self.review.report_failover(&self.server, node);
    }

    fn watch_primary(
        &mut self,
        now: Instant,
        generation: u64,
        reply: &QueryReply,
        connections: &mut ConnectionSet<S>,
    ) {
        if let Some(ids) = &reply.server.replication_ids
            && connections.is_current(generation)
        {
            let has_had_replica = self.server.has_had_replica();
            self.failover.on_ids(&self.identity, ids, has_had_replica);
            self.identity.on_primary(now, generation, ids);
        }
        if reply.confirming() > 0 {
            self.failover.on_confirmed();
        }
        let Some(list) = &reply.server.replication else {
            return;
        };

        let connection = connections.get_mut(generation);
        let is_confirming = connection.is_some_and(|it| it.replicas().is_confirming());
        self.failover
            .on_list(now, &self.identity, list, is_confirming);

        // The writes in front of this query are judged next.
        if self.failover.is_paused() {
            connections.set_hold(self.failover.hold());
        }
    }

    #[inline]
    fn watch_evictions(&mut self, now: Instant, is_current: bool, reply: &ServerState) {
        let Some(eviction) = &mut self.eviction else {
            return;
        };
        if !is_current {
            return eviction.on_late_count(now, reply.evicted_keys.unwrap_or(0));
        }

        if let Some(has_grown) = eviction.on_reply(now, reply) {
            self.watches.on_count(now, has_grown);
        }
    }

    /// Tells the connections what they may ask the server, and whether it can evict keys.
    fn pass_on_server_state(&self, connections: &mut ConnectionSet<S>) {
        let info_from = self.server.info_from().filter(|_| self.needs_info());
        connections.set_queries(info_from, self.server.wait_from(), self.can_evict());
    }

    fn log_server_state(&self, node: &mut NodeParts<'_, S>) {
        if self.needs_info()
            && let Some(cause) = self.server.state().info.refusal()
        {
            node.log_once(LoggedOnce::NoInfo, || Notice::NoInfo(cause.clone()));
        }

        if let Some(memory) = self.evictable_memory() {
            let notice = || Notice::CanEvict(memory.policy.clone());
            node.log_once(LoggedOnce::CanEvict, notice);
        }
    }

    /// Takes the marks that the queries of a dial have read on the connection in use, after their
    /// other replies.
    pub(crate) fn on_marks(
        &mut self,
        now: Instant,
        asked_at: Instant,
        run: RunReply,
        has_eviction_mark: bool,
        node: &mut NodeParts<'_, S>,
    ) {
        if let Some(eviction) = &mut self.eviction {
            eviction.on_greeting(asked_at, has_eviction_mark);
        }
        if !self.restart.is_on() {
            return;
        }

        if self.restart.on_run(now, asked_at, run, node.out) != RunChange::Same {
            self.watches.on_restart(now, node.out);
        }
        if let Some(connection) = node.connections.current_mut() {
            connection.set_mark(self.restart.mark().cloned());
        }

        node.out.wake_at_earliest(self.next_key_check());
        self.plan_query(now, node);
    }

    /// Takes whether the server of the connection in use has the mark of the restart guard.
    pub(crate) fn on_mark(&mut self, now: Instant, is_marked: bool, node: &mut NodeParts<'_, S>) {
        if is_marked {
            self.restart.on_marked(node.out);
        }
        self.plan_query(now, node);
    }

    /// Notes a reply on the current connection, to a command that was sent at `sent_at`.
    #[inline]
    pub(crate) fn on_served(&mut self, generation: u64, sent_at: Instant) {
        self.identity.on_served(generation, sent_at);
        self.restart.on_reply(sent_at);
    }

    /// Notes that the server of this connection has refused a write as a replica.
    pub(crate) fn on_replica(&mut self, generation: u64) {
        self.identity.on_replica(generation);
    }
}

/// Requests and their replies.
impl<S> NodeProtections<S> {
    /// Returns a request, unless it is a restore that cannot get its proof. That is refused unsent.
    #[inline]
    pub(crate) fn admit(
        &mut self,
        now: Instant,
        entry: Entry<S>,
        out: &mut Outbox<S>,
    ) -> Option<Entry<S>> {
        if entry.request.is_restore() && !self.restart.may_restore(now) {
            self.restart.refuse_restore(entry, out);
            return None;
        }
        Some(entry)
    }

    /// Returns whether [`refusal`](Self::refusal) or [`query_before`](Self::query_before) may have
    /// a result at a primary.
    #[inline]
    pub(crate) fn may_refuse(&self) -> bool {
        let has_pause = self.restart.may_refuse() || self.pause().is_some();
        has_pause || self.quarantine.is_some() || self.can_evict()
    }

    /// Returns why a request must not be written. Each request passes this check.
    pub(crate) fn refusal(
        &self,
        now: Instant,
        role: ServerRole,
        request: &Request,
    ) -> Option<Fault> {
        match role {
            ServerRole::Replica if role::is_refused(request) => {
                return Some(Fault::NotExecuted(role::refusal(self.server.state())));
            }
            ServerRole::WasReplica if role::is_refused(request) => return None,
            _ => {}
        }
        if let Some(guard) = &self.quarantine
            && let Err(fault) = request.check(guard, now)
        {
            return Some(fault);
        }

        let evicting = || {
            let eviction = self.eviction.as_ref().filter(|it| it.is_recent(now))?;
            eviction.refusal(now, self.server.state(), request)
        };
        let pause = || match self.pause()? {
            // The reply to such a write waits for the end of the pause.
            Problem::LostReplica if request.needs_current_primary() => None,
            problem => request.needs_open_server().then_some(problem),
        };

        let cause = self.restart.refusal(request);
        let cause = cause.or_else(|| pause().map(Problem::cause));
        cause.or_else(evicting).map(Fault::NotExecuted)
    }

    /// Returns why all new leases wait. After an eviction, only those wait that it puts at risk.
    fn pause(&self) -> Option<Problem> {
        if self.restart.is_guarded() {
            Some(Problem::Starting)
        } else if self.failover.is_paused() {
            Some(Problem::LostReplica)
        } else {
            None
        }
    }

    /// Returns what the server must be asked before this request is written or refused.
    pub(crate) fn query_before(
        &self,
        now: Instant,
        role: ServerRole,
        request: &Request,
    ) -> Option<Topics> {
        let server = self.server.state();
        if role != ServerRole::Primary && role::is_refused(request) {
            return Some(role::query(server));
        }
        self.eviction.as_ref()?.query_before(now, server, request)
    }

    /// Returns whether a write on this connection may not count, even if no replica is to confirm it.
    #[inline]
    pub(crate) fn may_reject(&self, generation: u64) -> bool {
        self.failover.is_paused() || self.failover.is_replaced(generation) || self.can_evict()
    }

    /// Turns the yes to a write into a fault if it does not count.
    pub(crate) fn judge(
        &self,
        generation: u64,
        written_at: Instant,
        mut ended: EndedTry<S>,
    ) -> EndedTry<S> {
        if let Some(eviction) = &self.eviction {
            ended = eviction.judge(written_at, self.server.state(), ended);
        }
        self.failover.judge(generation, ended)
    }

    /// Notes the end of a release that the primary has replied to.
    #[inline]
    pub(crate) fn on_released(&mut self, now: Instant, out: &mut Outbox<S>) {
        let check_at = self.failover.on_release(now);
        out.wake_at_earliest(check_at);
    }

    /// Does what is due in the detection of a failover.
    pub(crate) fn handle_timeout(&mut self, now: Instant, connections: &mut ConnectionSet<S>) {
        self.failover.expire_pause(now);

        if self.failover.take_check(now)
            && let Some(connection) = connections.current_mut()
        {
            connection.plan_query(Topics::REPLICATION);
        }
    }
}

/// Queries on the connection in use.
impl<S> NodeProtections<S> {
    /// Notes that a request was refused. After an eviction, the first one begins the queries.
    pub(crate) fn on_refused(&mut self, now: Instant, node: &mut NodeParts<'_, S>) {
        let begins_queries = self
            .eviction
            .as_mut()
            .is_some_and(EvictionWatch::on_refused);
        if begins_queries && !self.restart.may_refuse() {
            self.plan_query(now, node);
        }
    }

    /// Asks for the next query on the current connection, if one is needed.
    pub(crate) fn plan_query(&self, now: Instant, node: &mut NodeParts<'_, S>) {
        let query = self.restart.next_query(now);
        let query = query.or_else(|| self.next_info(now).map(GuardQuery::Run));
        if let Some(query) = query
            && let Some(connection) = node.connections.current()
        {
            let output = Output::QueryGuard(connection.generation(), query);
            node.out.push(output);
        }
    }

    /// Returns when to repeat the queries of the dial: while calls wait after an eviction, and while
    /// a quarantine lacks the age of the server.
    fn next_info(&self, now: Instant) -> Option<Instant> {
        if let Some(eviction) = &self.eviction
            && let Some(until) = eviction.awaited_until(self.server.state())
        {
            return Some(until.min(now.saturating_add(QUERY_INTERVAL)));
        }
        quarantine::next_query(self.quarantine.as_ref()?, now)
    }
}

/// Watches and key checks.
impl<S> NodeProtections<S> {
    /// Keeps the watch of a lease.
    pub(crate) fn park(&mut self, entry: Entry<S>, out: &mut Outbox<S>) {
        self.watches.park(entry, out);
        out.wake_at_earliest(self.next_key_check());
    }

    /// Returns whether held leases must reach the server soon after a restart.
    pub(crate) fn has_watches(&self) -> bool {
        !self.watches.is_empty() && self.restart.is_supported()
    }

    pub(crate) fn next_key_check(&self) -> Option<Instant> {
        self.has_watches().then(|| self.watches.next_check())
    }

    /// Returns the next key check, which is due.
    pub(crate) fn take_key_check(&mut self, now: Instant, out: &mut Outbox<S>) -> Option<Request> {
        let check = self.watches.take_check(now)?;
        out.wake_at_earliest(self.next_key_check());
        Some(check)
    }

    /// Returns when the last key check was made.
    pub(crate) const fn keys_checked_at(&self) -> Instant {
        self.watches.checked_at()
    }

    /// Returns the key checks that are due beside the regular one.
    pub(crate) fn take_further_key_checks(&mut self, now: Instant) -> Vec<Request> {
        self.watches.take_further_checks(now)
    }

    /// Removes the watch of a lease, and returns the receiver of its reply.
    pub(crate) fn cancel_watch(&mut self, id: RequestId) -> Option<S> {
        self.watches.cancel(id)
    }

    /// Fails all watches, because the node has stopped.
    pub(crate) fn stop_watches(&mut self, cause: &Cause, out: &mut Outbox<S>) {
        self.watches.stop(cause, out);
    }

    /// Turns the reply to a restore into a refusal, unless it counts. `is_marked` was read behind
    /// it.
    pub(crate) fn judge_restore(
        &mut self,
        now: Instant,
        ended: EndedTry<S>,
        is_marked: bool,
    ) -> EndedTry<S> {
        self.restart.judge_restore(now, ended, is_marked)
    }

    /// Takes the reply to a key check. During the restart guard, keys are missing until they are
    /// restored. A server that was loading may reply before the next query has shown its restart.
    #[cold]
    pub(crate) fn on_key_checked(
        &mut self,
        watch: RequestId,
        check: &EndedTry<S>,
        out: &mut Outbox<S>,
    ) {
        if !self.restart.may_refuse() {
            self.watches.on_check_reply(watch, check, out);
        }
    }
}
