//! The steps that ask the server about itself, and pass its replies on to the protections.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Instant, Problem};

use super::NodeMachine;
use crate::redis::codec::{Greeting, ServerState, Support};
use crate::redis::rules::outbox::{Notice, Output};
use crate::redis::rules::pipeline::{BatchId, Findings, QueryReply, Topics};
use crate::redis::rules::server::dial_query::DialQuery;
use crate::redis::rules::server::long_guard;
use crate::redis::rules::server::replica_count::CountScope;
use crate::request::{LoggedOnce, Request};

/// The queries of a dial.
impl<S> NodeMachine<S> {
    /// Returns what a new connection asks its server before it is used, if anything.
    pub(crate) fn dial_query(&self, now: Instant) -> Option<DialQuery> {
        let query = self.repeated_dial_query(now)?;
        if !self.may_count_replicas() {
            return Some(query);
        }

        let scope = if self.has_restart_watches() {
            CountScope::UnlessRestarted
        } else {
            CountScope::Whole
        };
        Some(query.with_count(scope))
    }

    /// Returns whether `WAIT` must count the replicas that `INFO` does not list. Each user of
    /// Sentinel may list them with `ROLE`.
    fn may_count_replicas(&self) -> bool {
        self.connections.follows_replicas() && self.kind.as_sentinel().is_none()
    }

    /// Returns those of the queries of a dial that can be repeated on a connection in use.
    pub(crate) fn repeated_dial_query(&self, now: Instant) -> Option<DialQuery> {
        let has_guard = self.asks_for_guard;
        let is_first = matches!(
            self.server.state().info,
            Support::NotAsked | Support::Closes
        );

        // Without a guard, later connections ask behind their first write, which saves a round trip.
        let needs_count = self.may_count_replicas() && self.server.state().hides_replicas();
        let is_needed = has_guard
            || needs_count
            || self.succession.is_replicated()
            || (is_first && self.needs_info());
        if !is_needed || !self.server.may_query_in_dial(now) {
            return None;
        }

        // A long guard cannot do without `INFO`, so its dial fails at a proxy that closes the connection.
        let may_be_proxy = self.server.may_be_proxy() && self.quarantine.is_none();
        let query = DialQuery::new(
            has_guard,
            self.any_key(),
            self.kind.topology(),
            may_be_proxy,
        );
        Some(match &self.eviction {
            Some(eviction) => query.with_evictions(eviction.query(now)),
            None => query,
        })
    }

    /// Returns the key of a current or recent request, which the user may therefore access.
    fn any_key(&self) -> Option<Arc<str>> {
        let waiting = self.waiting.entries().front().map(|it| &it.request.key);
        let current = waiting.or_else(|| self.watches.any_key());
        current.or_else(|| self.restarts.recent_key()).cloned()
    }

    /// Notes that the running dial has a connection, and asks the server about its run.
    pub(crate) const fn on_querying(&mut self) {
        self.dialer.on_querying();
    }

    /// Notes that a dial has a reply to `INFO`, even if it fails afterwards.
    pub(crate) const fn on_info_reply(&mut self) {
        self.server.on_info_reply();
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
        if self.follows_address() && self.is_in_use(generation) {
            self.on_new_primary(now, generation, &greeting);
        }

        let Greeting {
            run,
            server,
            has_eviction_mark,
            asked_at,
            took,
        } = greeting;
        let is_in_use = self.is_in_use(generation);
        if is_in_use {
            self.update_long_guard(now, asked_at, &server);
            self.begin_protection_review(&run, &server);
        }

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

        if is_in_use && let Some(eviction) = &mut self.eviction {
            eviction.on_greeting(asked_at, has_eviction_mark);
        }

        if !self.restarts.is_on() {
            self.repeat_delayed_calls(now, took);
        } else if is_in_use {
            self.on_run(now, asked_at, run);
        }
        self.review_search(now);
        self.refuse_on_replica(now);
    }

    fn update_long_guard(&mut self, now: Instant, asked_at: Instant, server: &ServerState) {
        let Some(quarantine) = &mut self.quarantine else {
            return;
        };
        let observed = long_guard::observe(quarantine, asked_at, now, server);

        let tracker = self.health.tracker();
        tracker.set_quarantine(now, quarantine);
        if let Err(reason) = observed {
            let is_repetition = !tracker.mark_logged(LoggedOnce::NoAge);
            self.out.push(Output::NoAge {
                reason,
                is_repetition,
            });
        } else {
            tracker.forget_logged(LoggedOnce::NoAge);
        }
    }

    /// Lets the calls begin again that have waited for a query that `took` so long, and lack the time
    /// for their own round trip.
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

/// The queries behind requests.
impl<S> NodeMachine<S> {
    /// Takes the reply to the query at the end of a batch, before those to its requests.
    #[inline(never)]
    pub(super) fn on_query_reply(
        &mut self,
        now: Instant,
        batch: BatchId,
        took: Duration,
        reply: QueryReply,
    ) -> Findings {
        let findings = self.watch_replicas(now, batch, took, &reply);
        if self.follows_address() {
            self.watch_primary(now, batch.generation, &reply);
        }

        let is_current = self.connections.is_current(batch.generation);
        if reply.asked.asks(Topics::INFO | Topics::EVICTION) {
            self.watch_evictions(now, is_current, &reply.server);
        }

        // A retired connection may lead to another server.
        if !is_current {
            return findings;
        }

        let may_change_queries =
            reply.server.info != Support::NotAsked || reply.server.wait.refusal().is_some();
        let shows_replicas = self.protections.on_reply(&reply.server);
        self.server.on_reply(now, reply.server);

        if may_change_queries {
            self.log_server_state();
            self.pass_on_server_state();
            self.review_server_protections();
        }
        if shows_replicas {
            self.review_failover_protection();
        }
        findings
    }

    /// Tells the connections what they may ask the server, and whether it can evict keys.
    pub(super) fn pass_on_server_state(&mut self) {
        let info_from = if self.needs_info() {
            self.server.info_from()
        } else {
            None
        };
        self.connections
            .set_queries(info_from, self.server.wait_from(), self.can_evict());
    }

    const fn needs_info(&self) -> bool {
        self.connections.follows_replicas() || self.eviction.is_some()
    }

    fn log_server_state(&mut self) {
        if self.needs_info()
            && let Some(cause) = self.server.state().info.refusal().cloned()
        {
            self.log_once(LoggedOnce::NoInfo, || Notice::NoInfo(cause));
        }

        if let Some(memory) = self.evictable_memory()
            && self.health.tracker().mark_logged(LoggedOnce::CanEvict)
        {
            let notice = Notice::CanEvict(memory.policy.clone());
            self.out.push(Output::Notice(notice));
        }
    }

    /// Logs a notice, unless this node or one of its queues has done that.
    pub(super) fn log_once(&mut self, subject: LoggedOnce, notice: impl FnOnce() -> Notice) {
        if self.health.tracker().mark_logged(subject) {
            self.out.push(Output::Notice(notice()));
        }
    }
}

/// The default operation timeout.
const SLOW_QUERY: Duration = Duration::from_millis(500);
