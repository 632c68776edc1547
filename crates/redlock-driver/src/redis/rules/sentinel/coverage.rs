//! Decides whether the reports of the sentinels are enough for a reply, and whether one is late.
//!
//! A report *covers* a reply of the primary if it shows that its sentinel promotes no replica
//! before the replicas have had time to get that write. A *generation* numbers a connection.

use std::time::Duration;

use redlock_core::{Cause, Instant};

use crate::redis::sentinel::rules::{KnownReplicas, View};

/// Which replies of one node the reports have yet to cover.
///
/// A sentinel that cannot be asked is skipped only if the replicas may not be asked in its place.
#[derive(Default)]
pub(super) struct ReportCoverage {
    /// Includes the replies that replicas have confirmed meanwhile.
    uncovered: Option<UncoveredReplies>,
    /// When the sentinels were last asked while one was late.
    asked_at: Option<Instant>,
    /// The latest generation on which the server has refused `WAIT`.
    wait_refused_on: Option<u64>,
}

/// When the replies were read that the reports do not cover yet.
struct UncoveredReplies {
    first_at: Instant,
    last_at: Instant,
}

/// What the reply to a `WAIT` says about the permission to send it.
#[derive(Debug, PartialEq)]
pub(crate) enum WaitPermission {
    Unchanged,
    Refused(Cause),
    /// It was refused on an earlier connection, and is accepted on this one.
    Restored,
}

impl ReportCoverage {
    /// Returns whether the reports are enough for a reply that was read at this time.
    #[inline]
    pub(super) fn covers(&self, view: &View, read_at: Instant, generation: u64) -> bool {
        reports_reach(view, read_at)
            && (view.is_complete || !self.may_ask_replicas(view, generation))
    }

    /// Returns whether the user has the permissions to list the replicas, and to send `WAIT` on
    /// this connection. Each new connection tries `WAIT` again.
    pub(super) fn may_ask_replicas(&self, view: &View, generation: u64) -> bool {
        let may_list = !matches!(view.replicas, KnownReplicas::Forbidden);
        let may_wait = self
            .wait_refused_on
            .is_none_or(|refused_on| generation > refused_on);
        may_list && may_wait
    }

    /// Notes whether the server has refused a `WAIT` on this connection.
    pub(super) fn on_wait(&mut self, generation: u64, refusal: Option<Cause>) -> WaitPermission {
        if let Some(cause) = refusal {
            if self.wait_refused_on.is_none_or(|last| generation > last) {
                self.wait_refused_on = Some(generation);
            }
            return WaitPermission::Refused(cause);
        }

        match self.wait_refused_on {
            Some(refused_on) if generation > refused_on => {
                self.wait_refused_on = None;
                WaitPermission::Restored
            }
            _ => WaitPermission::Unchanged,
        }
    }

    /// Notes that a reply was read which needs further reports.
    pub(super) fn on_reply(&mut self, now: Instant) {
        let uncovered = self.uncovered.get_or_insert(UncoveredReplies {
            first_at: now,
            last_at: now,
        });
        uncovered.last_at = now;
    }

    /// Forgets the replies that the reports of this view cover.
    pub(super) fn on_view(&mut self, view: &View) {
        let Some(covered_until) = view.covered_until else {
            return;
        };

        match &mut self.uncovered {
            Some(uncovered) if uncovered.last_at > covered_until => {
                uncovered.first_at = uncovered.first_at.max(covered_until);
            }
            _ => self.uncovered = None,
        }
    }

    /// Forgets all replies, but not a refusal of `WAIT`.
    pub(super) const fn forget_replies(&mut self) {
        self.uncovered = None;
        self.asked_at = None;
    }

    /// Returns whether a sentinel is missing, or takes longer than the others.
    pub(super) fn is_sentinel_late(&self, now: Instant, view: &View) -> bool {
        !view.is_complete || self.reports_due(view).is_some_and(|due| now >= due)
    }

    /// Returns when the reports should have come for the oldest reply that they do not cover.
    pub(super) fn reports_due(&self, view: &View) -> Option<Instant> {
        let uncovered = self.uncovered.as_ref()?;
        Some(uncovered.first_at.saturating_add(view.reply_time))
    }

    /// Plans a query to the sentinels for a reply at `reply_at`. Returns the time that their
    /// reports are to cover, or `None` if they are not to be asked.
    pub(super) fn plan_query(
        &mut self,
        now: Instant,
        view: &View,
        generation: u64,
        reply_at: Instant,
    ) -> Option<Instant> {
        if reports_reach(view, reply_at) {
            return None;
        }

        let asks_replicas =
            self.is_sentinel_late(now, view) && self.may_ask_replicas(view, generation);
        if !asks_replicas {
            return Some(reply_at);
        }

        // With a late sentinel each batch gets here, and each query costs a new view. So there is
        // one query for all replies of an interval.
        let is_recent = |asked_at| now.saturating_since(asked_at) < QUERY_INTERVAL;
        if self.asked_at.is_some_and(is_recent) {
            return None;
        }

        self.asked_at = Some(now);
        Some(reply_at.max(now.saturating_add(QUERY_INTERVAL)))
    }
}

/// Returns whether the reports of all sentinels that have not failed cover a reply at this time.
#[inline]
fn reports_reach(view: &View, reply_at: Instant) -> bool {
    view.covered_until.is_some_and(|until| reply_at <= until)
}

/// How often a node asks for reports at most, while a sentinel is late.
const QUERY_INTERVAL: Duration = Duration::from_millis(5);
