//! The steps that only a node with sentinels takes: it follows their verdict, and ends the requests
//! whose replies were held.

use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant};

use super::NodeMachine;
use crate::redis::rules::kind::NodeKind;
use crate::redis::rules::outbox::Output;
use crate::redis::rules::phase::Phase;
use crate::redis::rules::pipeline::{BatchId, Pipeline, ReplicaConfirmation};
use crate::redis::rules::requests::repeated_releases::LastTry;
use crate::redis::rules::sentinel::{ConfirmationScope, WaitPermission};
use crate::redis::sentinel::{SentinelVerdict, View, ViewChange, failover_cause};
use crate::request::{FailoverSign, Request};

/// Failovers by sentinels.
impl<S> NodeMachine<S> {
    /// Returns the verdict of the sentinels, if the node has any.
    pub(crate) fn verdict(&self) -> Option<&SentinelVerdict> {
        Some(self.kind.as_sentinel()?.verdict())
    }

    /// Takes what the sentinels say, and acts on it.
    pub(crate) fn on_view(&mut self, now: Instant, view: &View) {
        let NodeKind::Sentinel(sentinel) = &mut self.kind else {
            return;
        };
        let change = sentinel.on_view(now, view);

        // The primary is about as far away as its sentinels. So a dial to it may take twice as long
        // as one to them before it is late.
        self.dialer.raise_timeout(view.open_time.saturating_mul(2));

        if change != ViewChange::None && !self.is_closed() {
            self.on_verdict(now, &view.verdict, change);
        }
        self.deliver_held(now);
    }

    /// Acts on a new verdict: leaves a primary that is replaced, and dials the one that is named.
    fn on_verdict(&mut self, now: Instant, verdict: &SentinelVerdict, change: ViewChange) {
        if let SentinelVerdict::Primary(primary) = verdict {
            self.health.tracker().set_primary(primary.name());
        }

        // An idle node has no connection to leave, and reads the verdict at its first request.
        if let ViewChange::Failover { has_moved } = change {
            self.out.push(Output::Failover { has_moved });
            if self.phase != Phase::Idle {
                self.begin_failover(now);
            }
        }

        // A running dial is replaced too, because it follows the previous verdict.
        let needs_dial = match self.phase {
            Phase::Connecting | Phase::Failover => *verdict != SentinelVerdict::Failover,
            Phase::Down(_) => matches!(verdict, SentinelVerdict::Primary(_)),
            // The node has a connection that the verdict leaves in use, or needs none.
            _ => false,
        };
        if needs_dial {
            self.connect(now);
        }
    }

    /// Closes all connections, so that no reply of the old primary counts. Requests wait for the
    /// next primary: the calls of a queue at their callers, and all others here.
    fn begin_failover(&mut self, now: Instant) {
        self.phase = Phase::Failover;
        self.dialer.cancel(&mut self.out);

        let cause = failover_cause(CauseKind::Disconnected);
        self.fail_held(now, &cause);
        self.close_all(now, &cause);

        let cause = failover_cause(CauseKind::Unreachable);
        self.fail_waiting(now, &cause, Request::is_queue_call);
        self.report_down(now, cause);

        // The next primary has not failed yet, but may lack the last releases.
        self.backoff.forget_failures();
        self.releases.repeat_recent(now);
        self.wake_for_waiting();
    }

    /// Returns the most certain sign of a failover within the last `span`.
    pub(crate) fn failover_sign(&self, now: Instant, span: Duration) -> FailoverSign {
        let NodeKind::Sentinel(sentinel) = &self.kind else {
            return FailoverSign::None;
        };

        let primary = self.health.tracker().state(now);
        sentinel.failover_sign(now, span, &primary, &self.connections)
    }
}

/// Replies that are held until there is evidence.
impl<S> NodeMachine<S> {
    /// Returns whether replies need the confirmation of replicas at present.
    #[inline]
    pub(crate) fn asks_replicas(&self) -> bool {
        self.connections
            .current()
            .is_some_and(Pipeline::awaits_replicas)
    }

    /// Takes the result of a batch's confirmation query, if it had one. Then delivers the held
    /// replies that count, and asks for evidence for the others.
    #[inline]
    pub(super) fn update_evidence(
        &mut self,
        now: Instant,
        batch: BatchId,
        confirmation: Option<ReplicaConfirmation>,
    ) {
        let NodeKind::Sentinel(sentinel) = &mut self.kind else {
            return;
        };
        let (evidence, view) = sentinel.evidence_and_view();
        if confirmation.is_none() && evidence.is_empty() {
            return;
        }

        if let Some(confirmation) = confirmation {
            let findings = evidence.on_confirmation(now, view, batch, confirmation);
            for name in findings.seen_again {
                self.out.push(Output::ReplicaOnline(name));
            }
            match findings.wait {
                WaitPermission::Refused(cause) => self.out.push(Output::WaitRefusal(Some(cause))),
                WaitPermission::Restored => self.out.push(Output::WaitRefusal(None)),
                WaitPermission::Unchanged => {}
            }
        }
        self.ask_for_evidence(now);
    }

    /// Delivers the held replies that count, and asks for evidence for the others.
    pub(super) fn ask_for_evidence(&mut self, now: Instant) {
        if let NodeKind::Sentinel(sentinel) = &mut self.kind {
            sentinel.ask_sentinels(now, now, &self.connections, &mut self.out);
            self.deliver_held(now);
        }
    }

    /// Passes on the held replies that have their evidence, and plans confirmation queries for
    /// the others.
    fn deliver_held(&mut self, now: Instant) {
        let NodeKind::Sentinel(sentinel) = &mut self.kind else {
            return;
        };

        for held in sentinel.take_counted(now, &mut self.out) {
            self.finish(now, held.into_ended_try());
        }

        if let NodeKind::Sentinel(sentinel) = &self.kind {
            let scope = ConfirmationScope::NotAsked;
            sentinel.ask_replicas(now, scope, &mut self.connections, &self.waiting);
        }
        self.close_finished();
    }

    /// If a review of the held replies is due, fails those whose time is nearly over, and asks
    /// again for evidence for the others.
    pub(super) fn review_held(&mut self, now: Instant) {
        let NodeKind::Sentinel(sentinel) = &mut self.kind else {
            return;
        };
        let (evidence, view) = sentinel.evidence_and_view();
        let current = self.connections.current().map(Pipeline::generation);
        let Some(review) = evidence.review(now, view, current) else {
            return;
        };

        for expired in review.expired {
            if let Some(copy) = expired.repetition {
                self.repeat_release(now, copy, LastTry::Replied);
            }
            self.finish(now, expired.ended);
        }

        if let NodeKind::Sentinel(sentinel) = &mut self.kind {
            if review.is_sentinel_late {
                sentinel.ask_sentinels(now, now, &self.connections, &mut self.out);
            }
            let scope = ConfirmationScope::All;
            sentinel.ask_replicas(now, scope, &mut self.connections, &self.waiting);
        }

        // This also plans the next review.
        self.deliver_held(now);
    }

    /// Ends the requests whose replies are held, as if these had been lost.
    pub(super) fn fail_held(&mut self, now: Instant, cause: &Cause) {
        let NodeKind::Sentinel(sentinel) = &mut self.kind else {
            return;
        };

        let (evidence, _) = sentinel.evidence_and_view();
        for held in evidence.take_all() {
            let fault = Fault::Unknown(cause.clone());
            self.finish(now, held.into_ended_try().replace(fault));
        }
    }
}
