//! The steps that let a write wait for the confirmation of replicas.

use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant};

use super::NodeMachine;
use crate::redis::rules::kind::NodeKind;
use crate::redis::rules::outbox::{LeaveReason, Notice, Output};
use crate::redis::rules::pipeline::{
    AckWait, BatchId, BatchReplies, ClusterContact, EndedTry, Findings, QueryReply, ReplicaEvent,
    Supervisor,
};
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
            NodeKind::Shard(shard) => Supervisor::Cluster(shard.contact()),
            NodeKind::Standalone | NodeKind::Unmanaged => Supervisor::Unknown,
        };
        let was_confirming = connection.replicas().is_confirming();
        let findings = connection.on_query_reply(now, (batch.number, took), reply, supervisor);

        // Writes may wait on a connection that has been replaced. If they count without a replica,
        // the protection has ended for the current connection too.
        let has_gone_on_alone = was_confirming && !connection.replicas().is_confirming();
        let has_ruled_out = matches!(findings.event, Some(ReplicaEvent::RuledOut(_)));
        if (has_gone_on_alone || has_ruled_out) && !self.connections.is_current(batch.generation) {
            self.connections.follow_replicas_of(batch.generation);
            let (protections, mut node) = self.split();
            protections.report_failover(&mut node);
        }
        findings
    }

    /// Passes on the unacknowledged writes of a connection that need no more confirmation, or cannot get
    /// it. Asks the replicas again for the others.
    #[inline(never)]
    pub(super) fn review_unacknowledged(
        &mut self,
        now: Instant,
        generation: u64,
        findings: Findings,
    ) {
        let Some(connection) = self.connections.get_mut(generation) else {
            return;
        };
        let settled = connection.review_unacknowledged(now, &findings);

        let next_timeout = connection.next_unacknowledged_timeout(now);
        self.out.wake_at_earliest(next_timeout);

        if connection.take_recount(now) {
            self.out.push(Output::CountReplicas(generation));
        }

        let has_waited = next_timeout.is_some() || !settled.is_empty();
        match &mut self.kind {
            // Only a recent list of the sentinels can rule out a silent replica.
            NodeKind::Sentinel(_) if has_waited && connection.replicas().are_late() => {
                self.out.push_unless_repeated(Output::ListReplicas);
            }
            NodeKind::Shard(shard) if let Some(query) = findings.contact_query => {
                shard.ask_for_contact(now, query, &mut self.out);
            }
            _ => {}
        }

        self.log_replicas(findings.event);
        for write in settled {
            let number = write.batch;
            let ended = self.protections.failover().judge(generation, write.ended);
            self.finish_or_hold(now, BatchId { generation, number }, ended);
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
        let written_at = now.saturating_sub(replies.took());
        let ended = self.protections.judge(batch.generation, written_at, ended);
        let ended = match self.connections.get_mut(batch.generation) {
            Some(connection) => connection.keep_if_unacknowledged(now, replies, ended),
            None => Some(ended),
        };

        match ended {
            Some(ended) => self.finish_or_hold(now, batch, ended),
            None => self.out.push_unless_repeated(Output::Unacknowledged),
        }
    }

    /// Returns an `AckWait` for each unacknowledged write whose caller has had none.
    pub(crate) fn take_ack_waits(&mut self) -> Vec<AckWait<S>>
    where
        S: Clone,
    {
        let mut ack_waits = Vec::new();
        for connection in self.connections.iter_mut() {
            connection.announce_unacknowledged(&mut ack_waits);
        }
        ack_waits
    }

    /// Takes the result of [`Output::AskCluster`], which has one only from a majority. The next
    /// reply of the primary is judged by it.
    pub(crate) fn on_cluster_contact(&mut self, now: Instant, contact: Option<ClusterContact>) {
        if let NodeKind::Shard(shard) = &mut self.kind {
            shard.on_contact(now, contact);
        }
    }

    /// Takes the result of [`Output::CountReplicas`]. The next reply of the primary is judged by it.
    pub(crate) fn on_replicas_counted(&mut self, generation: u64, count: usize) {
        if let Some(connection) = self.connections.get_mut(generation) {
            connection.on_recount(count);
        }
    }

    /// Passes on more of a backlog of unacknowledged writes, and fails those whose primary is silent.
    pub(super) fn expire_unacknowledged(&mut self, now: Instant) {
        let connections = self.connections.iter_mut();
        let is_due = |at: Instant| now >= at;
        let due: Vec<(u64, bool)> = connections
            .filter(|it| it.next_unacknowledged_timeout(now).is_some_and(is_due))
            .map(|it| (it.generation(), it.is_silent_for_unacknowledged(now)))
            .collect();

        for (generation, is_silent) in due {
            let findings = if is_silent {
                Findings::of_failure(Cause::new(CauseKind::Timeout))
            } else {
                Findings::default()
            };
            self.review_unacknowledged(now, generation, findings);
            self.ask_for_evidence(now);

            if is_silent && self.phase.is_up() && self.connections.is_current(generation) {
                self.disconnect(now, LeaveReason::Stalled);
            }
        }
    }

    pub(super) fn log_replicas(&mut self, event: Option<ReplicaEvent>) {
        let (_, mut node) = self.split();
        match event {
            None => {}
            Some(ReplicaEvent::RuledOut(addresses)) => {
                node.log_once(LoggedOnce::RuledOut, || Notice::RuledOut(addresses));
            }
            Some(ReplicaEvent::Back) => {
                let was_logged = node.health.forget_logged(LoggedOnce::RuledOut);
                if was_logged {
                    node.out.push(Output::Notice(Notice::ReplicaBack));
                }
            }
            Some(ReplicaEvent::WaitRefused(cause)) => {
                node.log_once(LoggedOnce::NoWait, || Notice::NoWait(cause));
            }
        }
    }
}
