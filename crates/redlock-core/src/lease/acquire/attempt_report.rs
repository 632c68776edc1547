//! Says why an attempt failed, also if it had too little time to find out.

use crate::cause::{CauseKind, Problem};
use crate::error::{NotAcquired, NotAcquiredReason, Obstacle, Outcome, QuorumError};

/// Why an attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::lease) enum AttemptFailure {
    /// Too few nodes said yes. Their replies show why.
    NoQuorum,
    /// A quorum said yes, but too late.
    Expired,
    /// The nodes that said yes gave different fencing numbers.
    Disagreed,
}

/// A failed attempt, with the reply of each node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::lease) struct AttemptReport {
    pub(in crate::lease) failure: AttemptFailure,
    pub(in crate::lease) quorum: QuorumError,
}

impl AttemptReport {
    /// Converts the report into an error. `has_waited` says that the caller's time limit ends the
    /// acquire.
    pub(in crate::lease) fn into_error(self, has_waited: bool) -> NotAcquired {
        let Self { failure, quorum } = self;
        let obstacle = match failure {
            AttemptFailure::NoQuorum => Some(quorum.obstacle()),
            AttemptFailure::Expired => Some(Obstacle::Expired),
            AttemptFailure::Disagreed => None,
        };

        let reason = match obstacle {
            Some(seen) if has_waited => NotAcquiredReason::WaitedInVain { seen },
            Some(seen) => seen.into(),
            None => NotAcquiredReason::FencingDisagreement,
        };
        NotAcquired { reason, quorum }
    }

    /// Returns the report for an attempt that had less than its operation timeout, and followed
    /// `earlier`.
    ///
    /// A healthy node may be silent for such a time. So unless the replies explain the failure, the
    /// earlier report stands, with the refusals and faults of this attempt. A yes is not added:
    /// together with earlier ones, it could look like a quorum.
    pub(in crate::lease) fn or_earlier(self, earlier: &Self) -> Self {
        if self.is_explained() {
            return self;
        }

        let Self {
            failure,
            mut quorum,
        } = earlier.clone();
        for (old, new) in quorum.nodes.iter_mut().zip(self.quorum.nodes) {
            if new.outcome == Outcome::No || has_failed(&new.outcome) {
                *old = new;
            }
        }
        quorum.succeeded = quorum.count(|outcome| *outcome == Outcome::Yes);

        let possible = quorum.succeeded + quorum.count(|outcome| *outcome == Outcome::NotAwaited);
        let had_quorum = failure != AttemptFailure::NoQuorum;
        let lacks_quorum = quorum.succeeded < quorum.required;
        if had_quorum && lacks_quorum && possible >= quorum.required {
            // The earlier attempt had a quorum, but too late or with different fencing numbers. The
            // new replies take votes from it, but the nodes that were not awaited could make up for
            // them. So they do not show that a quorum is missing, and the earlier report stays as
            // it is.
            return earlier.clone();
        }

        let failure = if lacks_quorum {
            AttemptFailure::NoQuorum
        } else {
            failure
        };
        Self { failure, quorum }
    }

    /// Whether the replies explain the failure without the nodes that ran out of time.
    fn is_explained(&self) -> bool {
        let nodes = self.quorum.nodes.len();
        let failed = self.quorum.count(has_failed);
        let voted = self
            .quorum
            .count(|outcome| matches!(outcome, Outcome::Yes | Outcome::No));
        let had_quorum = self.failure != AttemptFailure::NoQuorum;
        let refusals_prevent_quorum = self.quorum.obstacle() == Obstacle::Taken;
        let has_all_results = voted + failed == nodes;
        let faults_prevent_quorum = nodes - failed < self.quorum.required;
        had_quorum || refusals_prevent_quorum || has_all_results || faults_prevent_quorum
    }
}

/// Whether the node has failed in another way than by running out of time, or of room for the
/// commands of callers whose waits end together.
fn has_failed(outcome: &Outcome) -> bool {
    let Outcome::Fault(fault) = outcome else {
        return false;
    };

    let cause = fault.cause();
    let is_late = cause.kind() == CauseKind::Timeout || cause.problem() == Problem::NoReply;
    !is_late && cause.kind() != CauseKind::Overloaded
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cause::Cause;
    use crate::command::Fault;
    use crate::error::{NodeReport, Operation};
    use crate::id::NodeId;

    fn report(failure: AttemptFailure, succeeded: usize, outcomes: [Outcome; 3]) -> AttemptReport {
        let node = |(outcome, id)| NodeReport {
            node: NodeId::new(id),
            name: "node".into(),
            outcome,
        };
        let nodes = outcomes.into_iter().zip(0..).map(node).collect();
        AttemptReport {
            failure,
            quorum: QuorumError {
                operation: Operation::Acquire,
                succeeded,
                required: 2,
                nodes,
            },
        }
    }

    #[test]
    fn one_fault_in_a_short_attempt_does_not_turn_a_disagreement_into_unreachable() {
        let fault = |kind| Outcome::Fault(Fault::Unknown(Cause::new(kind)));
        let earlier = report(
            AttemptFailure::Disagreed,
            2,
            [Outcome::Yes, Outcome::Yes, Outcome::NotAwaited],
        );
        let outcomes = [
            fault(CauseKind::Disconnected),
            Outcome::Yes,
            fault(CauseKind::Timeout),
        ];
        assert_eq!(
            report(AttemptFailure::NoQuorum, 1, outcomes).or_earlier(&earlier),
            earlier
        );
    }
}
