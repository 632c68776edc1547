//! The steps that keep a failover and an eviction from giving two holders: the node asks its server
//! about itself, waits for a replica, and takes no grant from a server that evicts.

use std::collections::VecDeque;
use std::time::Duration;

use redlock_core::{Cause, Fault, Instant, Reply};

use super::NodeMachine;
use crate::redis::cluster::has_replica_for;
use crate::redis::codec::ServerState;
use crate::redis::rules::kind::NodeKind;
use crate::redis::rules::outbox::{Notice, Output};
use crate::redis::rules::pipeline::{
    Batch, BatchId, BatchReplies, EndedTry, Findings, QueryReply, ReplicaEvent, Supervisor, Topics,
};
use crate::redis::rules::requests::waiting::WaitingCursor;
use crate::request::{LoggedOnce, Request};

/// What the server says about itself.
impl<S> NodeMachine<S> {
    /// Takes the reply to the `INFO` of a dial, which has taken the time `took`. This must come
    /// before the first write.
    pub(super) fn on_first_info(
        &mut self,
        now: Instant,
        generation: u64,
        took: Duration,
        server: ServerState,
    ) {
        if !self.info.is_wanted() || !self.connections.is_current(generation) {
            return;
        }

        self.info.on_first_reply(&server);
        let is_complete = server.replication.is_some();
        let reply = QueryReply::of_dial(server);

        let batch = BatchId {
            generation,
            number: 0,
        };
        let findings = self.on_query_reply(now, batch, took, &reply);
        self.log_replicas(findings.event);

        if is_complete && let Some(connection) = self.connections.current_mut() {
            connection.on_surveyed(now);
        }
    }

    /// Takes the reply to the query at the end of a batch, before those to its requests.
    #[inline(never)]
    pub(super) fn on_query_reply(
        &mut self,
        now: Instant,
        batch: BatchId,
        took: Duration,
        reply: &QueryReply,
    ) -> Findings {
        if reply
            .asked
            .asks(Topics::INFO | Topics::EVICTION | Topics::REPLICATION)
        {
            self.on_info(now, batch.generation, reply);
        }

        let Some(connection) = self.connections.get_mut(batch.generation) else {
            return Findings::default();
        };
        let supervisor = match &self.kind {
            NodeKind::Sentinel(sentinel) => sentinel.supervisor(),
            NodeKind::Shard(_) => {
                let write = connection.unconfirmed_entries().next();
                let has_replica = match (&reply.slots, write) {
                    (Some(slots), Some(write)) => has_replica_for(slots, &write.request.key),
                    _ => None,
                };
                let has_ruled_out = has_replica == Some(false);
                Supervisor::Cluster { has_ruled_out }
            }
            NodeKind::Standalone | NodeKind::Unmanaged => Supervisor::Unknown,
        };
        connection.on_query_reply(now, (batch.number, took), reply, supervisor)
    }

    fn on_info(&mut self, now: Instant, generation: u64, reply: &QueryReply) {
        if let Some(cause) = &reply.server.refusal {
            self.info.on_refusal();
            self.log_once(LoggedOnce::NoInfo, || Notice::NoInfo(cause.clone()));
        }

        // A retired connection may lead to another server.
        if self.connections.is_current(generation)
            && reply.asked.asks(Topics::INFO | Topics::EVICTION)
            && let Some(eviction) = &mut self.eviction
        {
            eviction.on_reply(now, &reply.server);
        }

        let policy = self.eviction.as_ref().and_then(|it| it.memory());
        let policy = policy.map(|memory| memory.policy.clone());
        let can_evict = policy.is_some();
        if let Some(policy) = policy {
            self.log_once(LoggedOnce::CanEvict, || Notice::CanEvict(policy));
        }
        self.connections
            .set_survey(self.info.is_available(), can_evict);
    }

    /// Logs a notice, unless this node or one of its queues has done that.
    fn log_once(&mut self, subject: LoggedOnce, notice: impl FnOnce() -> Notice) {
        if self.health.tracker().mark_logged(subject) {
            self.out.push(Output::Notice(notice()));
        }
    }
}

/// The confirmation of one replica.
impl<S> NodeMachine<S> {
    /// Passes on the deferred writes of a connection that need no more confirmation, or cannot get
    /// it. Asks the replicas again for the others.
    #[inline(never)]
    pub(super) fn review_unconfirmed(&mut self, now: Instant, generation: u64, findings: Findings) {
        let Some(connection) = self.connections.get_mut(generation) else {
            return;
        };
        let settled = connection.review_unconfirmed(now, &findings);

        let next_timeout = connection.next_unconfirmed_timeout();
        if let Some(at) = next_timeout {
            self.out.wake_at(at);
        }

        let has_waited = next_timeout.is_some() || !settled.is_empty();
        if has_waited && connection.has_late_replicas() {
            self.late_replicas_at = Some(now);

            // Only a recent list of the sentinels can rule out a replica.
            if matches!(self.kind, NodeKind::Sentinel(_)) {
                self.out.push_unless_repeated(Output::ListReplicas);
            }
        }

        self.log_replicas(findings.event);
        for write in settled {
            let number = write.batch;
            self.finish_or_defer(now, BatchId { generation, number }, write.ended);
        }
    }

    /// Ends the try of a request of this batch, unless it must wait for a replica.
    #[inline(never)]
    pub(super) fn check_and_finish(
        &mut self,
        now: Instant,
        batch: BatchId,
        replies: &BatchReplies<S>,
        ended: EndedTry<S>,
    ) {
        let ended = self.judge_grant(now, ended);
        let ended = match self.connections.get_mut(batch.generation) {
            Some(connection) => connection.defer_if_unconfirmed(now, replies, ended),
            None => Some(ended),
        };

        if let Some(ended) = ended {
            self.finish_or_defer(now, batch, ended);
        }
    }

    /// Fails the deferred writes whose time is nearly over.
    pub(super) fn expire_unconfirmed(&mut self, now: Instant) {
        let connections = self.connections.iter_mut();
        let is_due = |at: Instant| now >= at;
        let due: Vec<u64> = connections
            .filter(|it| it.next_unconfirmed_timeout().is_some_and(is_due))
            .map(|it| it.generation())
            .collect();

        for generation in due {
            self.review_unconfirmed(now, generation, Findings::default());
        }
    }

    /// Returns whether a write has waited for late replicas within the last `span`.
    pub(super) fn had_late_replicas(&self, now: Instant, span: Duration) -> bool {
        self.late_replicas_at
            .is_some_and(|at| now.saturating_since(at) <= span)
    }

    fn log_replicas(&mut self, event: Option<ReplicaEvent>) {
        match event {
            None => {}
            Some(ReplicaEvent::RuledOut(addresses)) => {
                self.log_once(LoggedOnce::RuledOut, || Notice::RuledOut(addresses));
            }
            Some(ReplicaEvent::Back) => {
                let was_logged = self.health.tracker().forget_logged(LoggedOnce::RuledOut);
                if was_logged {
                    self.out.push(Output::Notice(Notice::ReplicaBack));
                }
            }
            Some(ReplicaEvent::WaitRefused(cause)) => {
                self.log_once(LoggedOnce::NoWait, || Notice::NoWait(cause));
            }
        }
    }
}

/// A server that evicts.
impl<S> NodeMachine<S> {
    #[inline]
    pub(super) fn can_evict(&self) -> bool {
        self.eviction
            .as_ref()
            .is_some_and(|it| it.memory().is_some())
    }

    fn eviction_refusal(&self, now: Instant, request: &Request) -> Option<Cause> {
        self.eviction.as_ref()?.refusal(now, request)
    }

    /// Turns the yes of a server that evicts into a fault. The lease then deletes its key.
    fn judge_grant(&self, now: Instant, ended: EndedTry<S>) -> EndedTry<S> {
        let request = &ended.entry().request;
        let is_granted = match ended.reply() {
            Ok(Reply::Error(_)) | Err(_) => false,
            Ok(reply) => !(request.description.is_taken)(reply),
        };

        match self.eviction_refusal(now, request) {
            Some(cause) if is_granted => ended.replace(Fault::Unknown(cause)),
            _ => ended,
        }
    }

    /// Fails the waiting requests that the server must not get, if its memory was read recently.
    #[inline(never)]
    pub(super) fn refuse_while_evicting(&mut self, now: Instant) {
        if !self.can_evict() {
            return;
        }

        let mut cursor = WaitingCursor::default();
        while let Some(eviction) = self.eviction.as_ref().filter(|it| it.is_recent(now)) {
            let fault_of = |it: &Request| eviction.refusal(now, it).map(Fault::NotExecuted);
            match self.waiting.fail_next(&mut cursor, fault_of) {
                Some(ended) => self.finish(now, ended),
                None => break,
            }
        }
    }

    /// Returns whether the memory must be read before the waiting requests are written.
    #[inline(never)]
    pub(super) fn must_read_memory(&self, now: Instant) -> bool {
        let Some(eviction) = &self.eviction else {
            return false;
        };
        let mut requests = self.waiting.entries().iter().map(|entry| &entry.request);
        !eviction.is_recent(now) && requests.any(|it| eviction.needs_recent_reply(now, it))
    }

    /// Returns a batch that reads the memory, and that the waiting requests do not pass.
    pub(super) fn read_memory(&mut self, now: Instant) -> Option<Batch> {
        let connection = self.connections.current_mut()?;
        if !connection.can_write(1) {
            return None;
        }

        connection.plan_memory_query();
        connection.write(now, &mut VecDeque::new())
    }
}
