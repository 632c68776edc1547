//! Reports the acquires that were not sent because their manager has too many calls.

use std::sync::Mutex;
use std::time::Duration;

use redlock_core::{CauseKind, Fault, Instant, NotAcquired, Outcome};
use tracing::warn;

use super::refusals::Refusals;
use super::subscriber::catching_panic;
use crate::log_target;
use crate::node::Node;
use crate::runtime::lock;

/// Warns of overload now and then. A line for each refused call would add to the load.
#[derive(Default)]
pub(crate) struct OverloadReporter {
    warned_at: Mutex<Option<Instant>>,
}

impl OverloadReporter {
    /// Completes a failure for which [`is_overload`] is true, and logs it if that is due. The caller
    /// must hold no lock.
    pub(crate) fn report(
        &self,
        now: Instant,
        nodes: &[Node],
        refusals: &Refusals,
        failure: &mut NotAcquired,
    ) {
        // If a node is silent, or waits for a replica, attempts fill the window at any load. The
        // caller must learn of that cause.
        for (index, (node, report)) in nodes.iter().zip(&mut failure.quorum.nodes).enumerate() {
            if has_fault(&report.outcome, CauseKind::Overloaded)
                && let Some(cause) = node
                    .outage(now)
                    .or_else(|| refusals.replica_pause(now, index))
            {
                report.outcome = Outcome::Fault(Fault::NotExecuted(cause));
            }
        }

        if !is_overload(failure) {
            // The outage explains the failure, and the other nodes were not asked.
            for report in &mut failure.quorum.nodes {
                if has_fault(&report.outcome, CauseKind::Overloaded) {
                    report.outcome = Outcome::NotAwaited;
                }
            }
        } else if self.take_turn_to_warn(now) {
            // The manual tells operators to look for these words.
            catching_panic(|| {
                warn!(
                    target: log_target::OVERLOAD, cause = %failure, "overloaded: calls are refused"
                );
            });
        }
    }

    fn take_turn_to_warn(&self, now: Instant) -> bool {
        let mut warned_at = lock(&self.warned_at);
        let is_due = warned_at.is_none_or(|at| now.saturating_since(at) >= WARNING_INTERVAL);
        if is_due {
            *warned_at = Some(now);
        }
        is_due
    }
}

/// Returns whether overload alone has prevented a quorum.
pub(crate) fn is_overload(failure: &NotAcquired) -> bool {
    is_prevented_by(failure, CauseKind::Overloaded)
}

/// Returns whether the nodes with a fault of this kind are enough to prevent a quorum.
pub(super) fn is_prevented_by(failure: &NotAcquired, kind: CauseKind) -> bool {
    let reports = failure.quorum.nodes.iter();
    let others = reports.filter(|report| !has_fault(&report.outcome, kind));
    others.count() < failure.quorum.required
}

fn has_fault(outcome: &Outcome, kind: CauseKind) -> bool {
    matches!(outcome, Outcome::Fault(fault) if fault.cause().kind() == kind)
}

const WARNING_INTERVAL: Duration = Duration::from_secs(10);
