//! The steps that let a write wait for the confirmation of one replica.

use std::time::Duration;

use redlock_core::Instant;

use super::NodeMachine;
use crate::redis::rules::kind::NodeKind;
use crate::redis::rules::outbox::{Notice, Output};
use crate::redis::rules::pipeline::{
    BatchId, BatchReplies, EndedTry, Findings, QueryReply, ReplicaEvent, Supervisor,
};
use crate::redis::slot_rules::has_replica_for;
use crate::request::LoggedOnce;

impl<S> NodeMachine<S> {
    /// Passes the reply to the query of a batch to the connection that watches the replicas.
    pub(super) fn watch_replicas(
        &mut self,
        now: Instant,
        batch: BatchId,
        took: Duration,
        reply: &QueryReply,
    ) -> Findings {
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
    pub(super) fn finish_or_await_replica(
        &mut self,
        now: Instant,
        batch: BatchId,
        replies: &BatchReplies<S>,
        ended: EndedTry<S>,
    ) {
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

    pub(super) fn log_replicas(&mut self, event: Option<ReplicaEvent>) {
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
