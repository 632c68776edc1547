//! Finds the causes in the failures of a call or a lease, and decides when each is over.

use std::sync::{Arc, Mutex};

use redlock_core::{NodeReport, Operation, Outcome, QuorumError};

use crate::node::Node;
use crate::request::{CauseClass, LoggedFailures};
use crate::runtime::lock;

/// Remembers the causes that the log has for the acquires of one call, or for the renewals of one
/// lease that fail in a row. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoggedCauses(Arc<Mutex<LoggedFailures<Subject>>>);

#[derive(Debug, Default, PartialEq)]
struct Subject {
    node: Arc<str>,
    /// The resource for which the node has last failed in one way.
    resource: Arc<str>,
}

impl LoggedCauses {
    /// Adds the causes of a failure that is about to be logged. Returns whether the failure is new:
    /// it has a cause that the log lacks, or none at all.
    pub(crate) fn insert(&self, resource: &Arc<str>, failure: &QuorumError) -> bool {
        let mut logged = lock(&self.0);
        let mut has_cause = false;
        let mut has_new_cause = false;

        for report in &failure.nodes {
            let Some(class) = class_of(failure.operation, &report.outcome) else {
                continue;
            };
            let subject = Subject {
                node: Arc::clone(&report.name),
                resource: Arc::clone(resource),
            };

            // Chance decides which nodes a failure has awaited, so another node is no new cause.
            has_cause = true;
            has_new_cause |= logged.insert(class.clone(), subject);

            // A call may fail on many resources. With an entry for each, the cause would last until
            // all of them have had a reply.
            logged.forget(|earlier_class, earlier| {
                let is_same_failure = *earlier_class == class && earlier.node == report.name;
                is_same_failure && earlier.resource != *resource
            });
        }
        has_new_cause || !has_cause
    }

    /// Forgets the causes that the replies to an acquire show to be over, so that a call logs its
    /// next outage like the first.
    pub(crate) fn forget_ended(&self, nodes: &[Node], resource: &str, failure: &QuorumError) {
        let mut logged = lock(&self.0);

        for (node, report) in nodes.iter().zip(&failure.nodes) {
            logged.forget(|class, subject| subject.has_recovered(class, node, resource, report));
        }
    }
}

impl Subject {
    /// Returns whether the result of an acquire of `resource` at this node shows that the cause of
    /// this class is over.
    fn has_recovered(
        &self,
        class: &CauseClass,
        node: &Node,
        resource: &str,
        report: &NodeReport,
    ) -> bool {
        let is_usable_reply = matches!(report.outcome, Outcome::Yes | Outcome::No);
        if !is_usable_reply || report.name != self.node {
            return false;
        }

        if *self.resource == *resource {
            return true;
        }

        // An error may concern only one key. And a script finds a key taken before its first write,
        // even if the server refuses writes.
        if matches!(class, CauseClass::Error(..)) {
            return false;
        }

        match node.shard_of(resource) {
            Some(shard) => node.shard_of(&self.resource) == Some(shard),
            None => !node.is_cluster(),
        }
    }
}

/// Returns `None` if the node has not failed.
fn class_of(operation: Operation, outcome: &Outcome) -> Option<CauseClass> {
    match outcome {
        Outcome::Fault(fault) => Some(CauseClass::of(fault.cause())),
        Outcome::Silent { .. } => Some(CauseClass::NoReply),
        Outcome::No if operation == Operation::Renew => Some(CauseClass::KeyGone),
        Outcome::Yes | Outcome::No | Outcome::NotAwaited => None,
    }
}
