//! Tells the first failure of a call or a lease from its repetitions, so that the log does not grow
//! with the length of an outage.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use redlock_core::{Cause, CauseKind, NodeReport, Operation, Outcome, Problem, QuorumError};

use crate::node::Node;
use crate::runtime::lock;

/// Remembers the causes that the log has for the acquires of one call, or for the renewals of one
/// lease that fail in a row. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoggedCauses(Arc<Mutex<VecDeque<LoggedCause>>>);

#[derive(Debug)]
struct LoggedCause {
    class: CauseClass,
    node: Arc<str>,
    /// The resource for which the node has last failed in this way.
    resource: Arc<str>,
}

/// What makes two causes the same. Their texts do not serve for that, because they contain times.
#[derive(Debug, PartialEq)]
enum CauseClass {
    /// The connection broke, or there is none. One restart causes both.
    NoConnection,
    /// A reply or a step of connecting was late. A frozen server causes both in turn.
    NoReply,
    /// The node does not have the key that is to be renewed.
    KeyGone,
    /// The server replied with this error code.
    Error(Box<str>, Problem),
    Other(CauseKind, Problem),
}

impl LoggedCauses {
    /// Adds the causes of a failure that is about to be logged. Returns whether it is a repetition:
    /// it has causes, and the log has all of them.
    pub(crate) fn add(&self, resource: &Arc<str>, failure: &QuorumError) -> bool {
        let causes = Vec::from_iter(failure.nodes.iter().filter_map(|report| {
            Some(LoggedCause {
                class: CauseClass::of_outcome(failure.operation, &report.outcome)?,
                node: Arc::clone(&report.name),
                resource: Arc::clone(resource),
            })
        }));

        // The node does not count here, because chance decides which nodes a failure has awaited.
        let mut logged = lock(&self.0);
        let is_logged = |cause: &LoggedCause| logged.iter().any(|it| it.class == cause.class);
        let is_repetition = !causes.is_empty() && causes.iter().all(is_logged);

        for cause in causes {
            logged.retain(|it| it.class != cause.class || it.node != cause.node);
            if logged.len() == MAX_CAUSES {
                logged.pop_front();
            }
            logged.push_back(cause);
        }
        is_repetition
    }

    /// Forgets the causes that the replies to an acquire show to be over, so that a call logs its
    /// next outage like the first.
    pub(crate) fn forget_ended(&self, nodes: &[Node], resource: &str, failure: &QuorumError) {
        let mut logged = lock(&self.0);

        for (node, report) in nodes.iter().zip(&failure.nodes) {
            logged.retain(|cause| !cause.ends_with(node, resource, report));
        }
    }
}

impl LoggedCause {
    /// Returns whether the result of an acquire of `resource` at this node shows that the cause is
    /// over.
    fn ends_with(&self, node: &Node, resource: &str, report: &NodeReport) -> bool {
        let is_usable_reply = matches!(report.outcome, Outcome::Yes | Outcome::No);
        if !is_usable_reply || report.name != self.node {
            return false;
        }

        if *self.resource == *resource {
            return true;
        }

        // An error may concern only one key. And a script finds a key taken before its first write,
        // even if the server refuses writes.
        if matches!(self.class, CauseClass::Error(..)) {
            return false;
        }

        match node.shard_of(resource) {
            Some(shard) => node.shard_of(&self.resource) == Some(shard),
            None => !node.is_cluster(),
        }
    }
}

impl CauseClass {
    /// Returns `None` if the node has not failed.
    fn of_outcome(operation: Operation, outcome: &Outcome) -> Option<Self> {
        match outcome {
            Outcome::Fault(fault) => Some(Self::of(fault.cause())),
            Outcome::Silent { .. } => Some(Self::NoReply),
            Outcome::No if operation == Operation::Renew => Some(Self::KeyGone),
            Outcome::Yes | Outcome::No | Outcome::NotAwaited => None,
        }
    }

    fn of(cause: &Cause) -> Self {
        let kind = cause.kind();
        let problem = cause.problem();
        if let Some(code) = cause.code() {
            return Self::Error(code.into(), problem);
        }

        let is_of_connection = matches!(
            kind,
            CauseKind::Unreachable
                | CauseKind::Disconnected
                | CauseKind::Stale
                | CauseKind::Timeout
        );
        // Problems sort from the most specific to the least. Those from here on say only how the
        // connection has failed.
        let says_more = problem < Problem::Refused;

        if !is_of_connection || says_more {
            Self::Other(kind, problem)
        } else if cause.is_timeout() {
            Self::NoReply
        } else {
            Self::NoConnection
        }
    }
}

/// Bounds the memory if a server replies with ever new error codes.
const MAX_CAUSES: usize = 32;
