//! Tells a node from the views of its sentinels when it must stop using its primary. Does no I/O.
//!
//! A *view* is what all sentinels together say at one moment. Its *verdict* names the primary, or
//! says why there is none. Its *term* grows with each failover.

use std::time::Duration;

use redlock_core::{CauseKind, Instant};

use super::{Primary, SentinelVerdict, View};
use crate::request::NodeState;

/// What one node knows of the failovers of its primary.
///
/// After the first verdict, each change of the term or the primary is a [`ViewChange::Failover`].
/// So all connections of the node were opened in the term of the last view.
#[derive(Default)]
pub(crate) struct FailoverState {
    view: View,
    /// When the view was taken.
    viewed_at: Instant,
    /// A view has had a verdict, so later terms can be compared with its term.
    has_term: bool,
    /// The primary of the last verdict that had one.
    primary: Option<Primary>,
    /// When the last failover has ended that this node has seen.
    finished_at: Option<Instant>,
}

/// How a view differs from the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ViewChange {
    /// The verdict is the same.
    None,
    /// The verdict is new, and open connections may stay in use.
    Verdict,
    /// A failover has begun, or has happened between the views. No open connection may be used.
    Failover {
        /// The verdict names another primary.
        has_moved: bool,
    },
}

impl FailoverState {
    /// Forgets all but the primary, because later terms cannot be compared with earlier ones.
    pub(crate) fn forget_views(&mut self) {
        *self = Self {
            primary: self.primary.take(),
            ..Self::default()
        };
    }

    pub(crate) const fn view(&self) -> &View {
        &self.view
    }

    /// Takes the next view, and returns how it differs from the last.
    pub(crate) fn on_view(&mut self, now: Instant, view: &View) -> ViewChange {
        let is_new_verdict = view.verdict != self.view.verdict;
        let is_new_term = self.has_term && view.term != self.view.term;
        let has_moved = match (&self.primary, &view.verdict) {
            (Some(old), SentinelVerdict::Primary(new)) => old != new,
            _ => false,
        };

        // A failover that the last view has shown, or that lies between the two, counts until now.
        if is_unfinished(&self.view) || has_moved || is_new_term {
            self.finished_at = Some(now);
        }
        self.store(now, view);

        let has_begun = is_new_verdict && view.verdict == SentinelVerdict::Failover;
        if has_begun || has_moved || is_new_term {
            ViewChange::Failover { has_moved }
        } else if is_new_verdict {
            ViewChange::Verdict
        } else {
            ViewChange::None
        }
    }

    fn store(&mut self, now: Instant, view: &View) {
        self.view = view.clone();
        self.viewed_at = now;

        if view.verdict != SentinelVerdict::Undecided {
            self.has_term = true;
        }
        if let SentinelVerdict::Primary(primary) = &view.verdict {
            self.primary = Some(primary.clone());
        }
    }

    /// Returns whether a failover has been under way, or may have been, within the last `span`.
    pub(crate) fn had_failover(&self, now: Instant, span: Duration, primary: &NodeState) -> bool {
        if is_unfinished(&self.view) || may_have_stepped_down(&self.view, primary) {
            return true;
        }

        if self
            .finished_at
            .is_some_and(|at| now.saturating_since(at) <= span)
        {
            return true;
        }

        // The sentinels also tell of a promotion that has happened before this node was started.
        let view_age = now.saturating_since(self.viewed_at);
        self.view
            .promoted_for
            .is_some_and(|age| age + view_age <= span)
    }
}

/// Returns whether a failover is under way, or the replicas do not follow the new primary yet.
fn is_unfinished(view: &View) -> bool {
    view.verdict == SentinelVerdict::Failover || view.is_reconfiguring
}

/// Returns whether the primary has just failed while a sentinel cannot be asked.
///
/// In Valkey's coordinated failover, the primary closes its connections and becomes a replica
/// before any sentinel but the leader knows of it.
fn may_have_stepped_down(view: &View, primary: &NodeState) -> bool {
    let NodeState::Down { duration, cause } = primary else {
        return false;
    };

    let is_connection_lost = matches!(
        cause.kind(),
        CauseKind::Unreachable | CauseKind::Disconnected
    );
    // A missing sentinel may be that leader. If no sentinel reports, this counts as an outage.
    let has_some_reports = view.sentinels.iter().any(|(_, until)| until.is_some());
    let has_all_reports = view.is_complete && view.covered_until.is_some();
    let is_sentinel_missing = has_some_reports && !has_all_reports;

    // After `ANNOUNCEMENT_TIME`, the other sentinels would have reported the failover.
    is_connection_lost && is_sentinel_missing && *duration < ANNOUNCEMENT_TIME
}

/// How long a leader may take to notice a promotion and to tell the other sentinels.
const ANNOUNCEMENT_TIME: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use redlock_core::Cause;

    use super::*;

    const fn at(seconds: u64) -> Instant {
        Instant::from_epoch(Duration::from_secs(seconds))
    }

    fn primary(port: u16) -> SentinelVerdict {
        let host = "a".into();
        SentinelVerdict::Primary(Primary { host, port })
    }

    fn view(verdict: SentinelVerdict, term: u64) -> View {
        View {
            verdict,
            term,
            ..View::default()
        }
    }

    #[test]
    fn node_leaves_its_primary_after_each_sign_of_a_failover() {
        let failover = |has_moved| ViewChange::Failover { has_moved };
        let mut state = FailoverState::default();

        for (verdict, term, expected) in [
            (SentinelVerdict::Undecided, 3, ViewChange::None),
            (primary(1), 5, ViewChange::Verdict),
            (primary(1), 5, ViewChange::None),
            (primary(1), 6, failover(false)),
            (SentinelVerdict::NoSentinel, 6, ViewChange::Verdict),
            (primary(2), 6, failover(true)),
            (SentinelVerdict::Failover, 6, failover(false)),
            (SentinelVerdict::Failover, 6, ViewChange::None),
            (primary(2), 6, ViewChange::Verdict),
        ] {
            let view = view(verdict, term);
            assert_eq!(state.on_view(at(0), &view), expected, "{view:?}");
        }
    }

    #[test]
    fn failover_counts_until_a_span_after_its_end() {
        let span = Duration::from_secs(2);
        let mut state = FailoverState::default();
        state.on_view(at(0), &view(SentinelVerdict::Failover, 1));
        assert!(state.had_failover(at(9), span, &NodeState::Connected));

        state.on_view(at(10), &view(primary(1), 1));
        assert!(state.had_failover(at(12), span, &NodeState::Connected));
        assert!(!state.had_failover(at(13), span, &NodeState::Connected));
    }

    #[test]
    fn failover_between_two_views_counts_from_the_second() {
        let span = Duration::from_secs(2);
        for (port, term, expected) in [(1, 1, false), (2, 1, true), (1, 2, true)] {
            let mut state = FailoverState::default();
            state.on_view(at(0), &view(primary(1), 1));
            state.on_view(at(10), &view(primary(port), term));

            let had_failover = state.had_failover(at(12), span, &NodeState::Connected);
            assert_eq!(had_failover, expected, "{port}, {term}");
        }
    }

    #[test]
    fn promotion_before_the_first_view_counts_for_a_span() {
        let promoted = View {
            promoted_for: Some(Duration::from_secs(3)),
            ..view(primary(1), 0)
        };
        let mut state = FailoverState::default();
        state.on_view(at(10), &promoted);

        let span = Duration::from_secs(5);
        assert!(state.had_failover(at(12), span, &NodeState::Connected));
        assert!(!state.had_failover(at(13), span, &NodeState::Connected));
    }

    #[test]
    fn node_that_forgets_its_views_compares_only_the_primary() {
        let moved = ViewChange::Failover { has_moved: true };
        for (port, expected) in [(1, ViewChange::Verdict), (2, moved)] {
            let mut state = FailoverState::default();
            state.on_view(at(0), &view(primary(1), 5));
            assert_eq!(state.view().term, 5);

            state.forget_views();
            assert_eq!(state.view(), &View::default());
            assert_eq!(state.on_view(at(1), &view(primary(port), 0)), expected);
        }
    }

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
                covered_until: replies,
                sentinels: vec![("a:1".into(), reported), ("b:1".into(), None)],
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
