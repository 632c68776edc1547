//! Applies the last view of the sentinels to the replies and connections of one node.

mod coverage;
mod evidence;
mod held_reply;

use std::sync::Arc;
use std::time::Duration;

use redlock_core::Instant;

pub(super) use self::coverage::WaitPermission;
pub(super) use self::evidence::{ConfirmationScope, Evidence};
use self::held_reply::HeldReply;
use super::connections::set::ConnectionSet;
use super::outbox::{Outbox, Output};
use super::pipeline::{MAX_BATCH, Pipeline, PromotionOrder, Supervisor};
use super::requests::repeated_releases::PendingReleases;
use super::requests::waiting::WaitingRequests;
use crate::redis::sentinel::rules::KnownReplicas;
use crate::redis::sentinel::rules::replicas::Candidates;
use crate::redis::sentinel::{FailoverState, SentinelVerdict, View, ViewChange};
use crate::request::{FailoverSign, NodeState, RequestId};

/// What the machine of a node with sentinels knows beyond that of another server.
///
/// [`Evidence`] always decides by the view that [`FailoverState`] has taken last.
pub(crate) struct SentinelState<S> {
    failover: FailoverState,
    evidence: Evidence<S>,
}

/// Failovers.
impl<S> SentinelState<S> {
    pub(super) fn new() -> Self {
        Self {
            failover: FailoverState::default(),
            evidence: Evidence::new(),
        }
    }

    /// Forgets what the sentinels have told an earlier task, because the new one asks them anew.
    pub(super) fn on_task_started(&mut self) {
        self.failover.forget_views();
        self.evidence = Evidence::new();
    }

    /// Takes the next view, and returns how it differs from the last.
    pub(super) fn on_view(&mut self, now: Instant, view: &View) -> ViewChange {
        self.failover.on_view(now, view)
    }

    pub(super) const fn verdict(&self) -> &SentinelVerdict {
        &self.failover.view().verdict
    }

    /// Returns the replicas that the sentinels list, if they have done so.
    pub(super) const fn candidates(&self) -> Option<&Candidates> {
        self.failover.view().candidates()
    }

    /// Returns who says which replica would be promoted first.
    pub(super) fn supervisor(&self) -> Supervisor<'_> {
        match &self.failover.view().replicas {
            KnownReplicas::Forbidden => Supervisor::Unknown,
            replicas => Supervisor::Sentinels(replicas),
        }
    }

    /// Returns the most certain sign of a failover within the last `span`.
    pub(super) fn failover_sign(
        &self,
        now: Instant,
        span: Duration,
        primary: &NodeState,
        connections: &ConnectionSet<S>,
    ) -> FailoverSign {
        let confirming_since = connections.current().and_then(Pipeline::confirming_since);

        if self.failover.had_failover(now, span, primary) {
            FailoverSign::Reported
        } else if self.evidence.was_missing(now, span, confirming_since) {
            FailoverSign::Suspected
        } else {
            FailoverSign::None
        }
    }
}

/// Held replies.
impl<S> SentinelState<S> {
    #[inline]
    pub(super) const fn evidence(&self) -> &Evidence<S> {
        &self.evidence
    }

    /// Returns the evidence, and the view by which it decides.
    #[inline]
    pub(super) const fn evidence_and_view(&mut self) -> (&mut Evidence<S>, &View) {
        (&mut self.evidence, self.failover.view())
    }

    /// Takes out the replies that have their evidence, and asks for a timeout for the others.
    pub(super) fn take_counted(&mut self, now: Instant, out: &mut Outbox<S>) -> Vec<HeldReply<S>> {
        let counted = self.evidence.take_counted(now, self.failover.view());
        out.wake_at_earliest(self.evidence.next_review());
        counted
    }

    /// Drops the reply to a request that its caller does not wait for any more. Returns its sink.
    pub(super) fn cancel(&mut self, id: RequestId, releases: &mut PendingReleases<S>) -> Option<S> {
        let held = self.evidence.remove(id)?;
        let read_at = held.read_at();
        let ended = held.into_ended_try();

        // If it is that of a release, a failover may still undo the release.
        releases.remember(read_at, &ended);
        ended.into_sink()
    }
}

/// Asking sentinels and replicas.
impl<S> SentinelState<S> {
    /// Asks for evidence ahead of a write, so that it comes together with the replies.
    #[inline]
    pub(super) fn before_write(
        &mut self,
        now: Instant,
        connections: &mut ConnectionSet<S>,
        waiting: &WaitingRequests<S>,
        out: &mut Outbox<S>,
    ) {
        let reply_at = now.saturating_add(self.failover.view().reply_time);
        self.ask_sentinels(now, reply_at, connections, out);
        self.ask_replicas(now, ConfirmationScope::All, connections, waiting);
    }

    /// Asks for reports that cover a reply which was read at `reply_at`, or is expected then.
    pub(super) fn ask_sentinels(
        &mut self,
        now: Instant,
        reply_at: Instant,
        connections: &ConnectionSet<S>,
        out: &mut Outbox<S>,
    ) {
        let view = self.failover.view();
        let generation = connections.last_generation();
        if let Some(until) = self.evidence.plan_query(now, view, generation, reply_at) {
            out.push_unless_repeated(Output::AskSentinels(until));
        }
    }

    /// Puts a confirmation query behind the requests of each connection that needs one.
    pub(super) fn ask_replicas(
        &self,
        now: Instant,
        scope: ConfirmationScope,
        connections: &mut ConnectionSet<S>,
        waiting: &WaitingRequests<S>,
    ) {
        let view = self.failover.view();
        let last_generation = connections.last_generation();

        for connection in connections.iter_mut() {
            // Only the connection in use takes waiting requests into the batch with the query.
            let is_in_use = connection.generation() == last_generation;
            let count = if is_in_use { MAX_BATCH } else { 0 };
            let joining = waiting.entries().iter().take(count);

            let query = self
                .evidence
                .next_confirmation(now, view, scope, connection, joining);
            if let Some(query) = query {
                connection.plan_confirmation(query);
            }
        }
    }
}

impl PromotionOrder for KnownReplicas {
    fn rank(&self, address: &Arc<str>) -> Option<u32> {
        match self {
            Self::Listed(candidates) => candidates.rank(address),
            Self::Unknown | Self::Forbidden => Some(0),
        }
    }

    fn are_all_first(&self) -> bool {
        matches!(self, Self::Listed(candidates) if candidates.are_all_first())
    }

    fn hears_with_primary(&self, address: &Arc<str>) -> bool {
        matches!(self, Self::Listed(candidates) if candidates.is_heard_with_primary(address))
    }
}
