//! The rules of a node with sentinels. This file stops using a primary when its failover begins, and goes on at the next one.

mod evidence;

use std::mem;
use std::time::Duration;

use redlock_core::{CauseKind, Instant};

use self::evidence::Evidence;
use super::machine::{Dial, NodeMachine, Output, Phase};
use crate::redis::sentinel::{Primary, Verdict, View, failover_cause};
use crate::request::NodeState;

/// What the machine of a node with sentinels knows beyond that of another server.
pub(super) struct FailoverState<S> {
    /// All connections were opened in its term.
    view: View,
    /// When the view was taken.
    viewed_at: Instant,
    /// A view has had a verdict, so later terms can be compared with its term.
    has_term: bool,
    /// The primary of the last verdict that had one.
    primary: Option<Primary>,
    /// When the last failover has ended that this node has seen.
    finished_at: Option<Instant>,
    evidence: Evidence<S>,
}

impl<S> NodeMachine<S> {
    /// Makes this the machine of the primary that sentinels name. Forgets what they have said before.
    pub(crate) fn follow_sentinels(&mut self) {
        self.releases.keep_recent();
        self.failover = Some(Box::new(FailoverState {
            view: View::default(),
            viewed_at: Instant::EPOCH,
            has_term: false,
            primary: self.failover.take().and_then(|state| state.primary),
            finished_at: None,
            evidence: Evidence::new(),
        }));
    }

    /// Returns the verdict of the sentinels, if the node has any.
    pub(crate) fn verdict(&self) -> Option<&Verdict> {
        self.failover.as_ref().map(|state| &state.view.verdict)
    }

    /// Takes what the sentinels say, and acts on it.
    pub(crate) fn on_view(&mut self, now: Instant, view: &View) {
        let Some(state) = &mut self.failover else {
            return;
        };
        let (last, verdict) = (mem::replace(&mut state.view, view.clone()), &view.verdict);
        let has_moved = matches!(verdict, Verdict::Primary(new)
            if state.primary.replace(new.clone()).is_some_and(|old| old != *new));
        let is_new_term = last.term != view.term && state.has_term;
        state.has_term |= *verdict != Verdict::Undecided;
        if is_unfinished(&last) || has_moved || is_new_term {
            state.finished_at = Some(now);
        }
        state.viewed_at = now;
        self.connect_timeout = self.connect_timeout.max(view.open_time.saturating_mul(2));
        if (last.verdict != *verdict || is_new_term) && !self.is_closed() {
            self.on_verdict(now, verdict, has_moved, is_new_term);
        }
        self.deliver_held(now);
    }

    /// Returns when the replies that are held back need a review.
    pub(super) fn next_review(&self) -> Option<Instant> {
        self.failover.as_ref()?.evidence.review_at
    }

    /// Whether the sentinels have been busy with a failover, or may have been, at any time within the last `span`.
    pub(crate) fn had_failover(&self, now: Instant, span: Duration) -> bool {
        let Some(state) = &self.failover else {
            return false;
        };
        let view = &state.view;

        if is_unfinished(view) || may_have_stepped_down(view, &self.health.state(now)) {
            return true;
        }

        // The check for a lock with a long timeout may fail only after `span`.
        let checking_since = self.current.as_ref().and_then(|it| it.checking_since());
        if checking_since.is_some_and(|at| now.saturating_since(at) > span / 2) {
            return true;
        }

        let is_recent = |at| now.saturating_since(at) <= span;
        let view_age = now.saturating_since(state.viewed_at);
        state.evidence.failed_at.is_some_and(is_recent)
            || state.finished_at.is_some_and(is_recent)
            || view.promoted_for.is_some_and(|age| age + view_age <= span)
    }

    fn on_verdict(&mut self, now: Instant, verdict: &Verdict, has_moved: bool, is_new_term: bool) {
        if let Verdict::Primary(primary) = verdict {
            self.health.set_primary(primary.name());
        }
        if has_moved || is_new_term || *verdict == Verdict::Failover {
            self.outputs.push_back(Output::Failover { has_moved });
            if self.phase != Phase::Idle {
                self.begin_failover(now);
            }
        }
        let may_connect = matches!(verdict, Verdict::Primary(_)) && self.is_down();
        if *verdict != Verdict::Failover
            && (may_connect || matches!(self.phase, Phase::Connecting | Phase::Failover))
        {
            self.phase = Phase::Connecting;
            self.dial_at(now, now);
        }
    }

    /// Closes all connections, so that no reply of the old primary counts. Requests wait for the next one.
    fn begin_failover(&mut self, now: Instant) {
        self.phase = Phase::Failover;
        self.set_dial(Dial::None);
        let cause = failover_cause(CauseKind::Disconnected);
        self.fail_held(now, &cause);
        self.close_all(now, &cause);
        self.report_down(now, failover_cause(CauseKind::Unreachable));
        // The earlier failures were those of the old primary.
        self.failures = 0;
        self.releases.repeat_recent(now);
        if let Some(deadline) = self
            .waiting
            .iter()
            .map(|entry| entry.request.deadline)
            .min()
        {
            self.wake_at(deadline);
        }
    }
}

/// Whether a failover is under way, or the replicas do not follow the new primary yet.
fn is_unfinished(view: &View) -> bool {
    view.verdict == Verdict::Failover || view.is_reconfiguring
}

/// Returns whether the primary has just failed while a sentinel cannot be asked.
///
/// In Valkey's coordinated failover, the primary closes its connections and becomes a replica before
/// any sentinel but the leader knows of it.
fn may_have_stepped_down(view: &View, primary: &NodeState) -> bool {
    let NodeState::Down { duration, cause } = primary else {
        return false;
    };

    let is_connection_lost = matches!(
        cause.kind(),
        CauseKind::Unreachable | CauseKind::Disconnected
    );
    let has_some_reports = view.sentinels.iter().any(|(_, until)| until.is_some());
    let has_all_reports = view.is_complete && view.vouched_until.is_some();

    is_connection_lost && has_some_reports && !has_all_reports && *duration < ANNOUNCEMENT_TIME
}

/// How long a leader may take to notice a promotion and to tell the other sentinels.
const ANNOUNCEMENT_TIME: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use redlock_core::Cause;

    use super::*;

    #[test]
    fn primary_that_has_just_failed_beside_a_missing_sentinel_may_have_stepped_down() {
        let replies = Some(Instant::EPOCH);
        for (kind, seconds, is_complete, reported, expected) in [
            (CauseKind::Unreachable, 2, false, replies, true),
            (CauseKind::Disconnected, 0, false, replies, true),
            (CauseKind::Unreachable, 3, false, replies, false),
            (CauseKind::Rejected, 0, false, replies, false),
            (CauseKind::Unreachable, 0, true, replies, false),
            (CauseKind::Unreachable, 0, false, None, false),
        ] {
            let view = View {
                is_complete,
                vouched_until: replies,
                sentinels: vec![("a:1".into(), reported)],
                ..View::default()
            };
            let primary = NodeState::Down {
                duration: Duration::from_secs(seconds),
                cause: Cause::new(kind),
            };
            assert_eq!(
                may_have_stepped_down(&view, &primary),
                expected,
                "{primary:?}, {view:?}"
            );
        }
    }
}
