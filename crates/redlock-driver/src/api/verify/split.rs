//! Reports a node whose clients can get different primaries.

use std::time::Duration;

use redlock_core::{CauseKind, Instant};

use super::facts::NodeFacts;
use super::finding::{Finding, FindingKind, Severity};
use crate::node::Node;
use crate::redis::{Split, SplitSearch};
use crate::runtime::{Runtime, timeout};

/// Returns an error if the node is found to be split by `deadline`. Its `facts` took `query_time`
/// to read. No other client or node may use `key`.
pub(super) async fn find_split(
    runtime: &impl Runtime,
    node: &Node,
    facts: &NodeFacts,
    key: String,
    query_time: Duration,
    deadline: Instant,
) -> Option<Finding> {
    let time_left = deadline.saturating_since(runtime.now());
    let is_rejected = matches!(&facts.server, Err(cause) if cause.kind() == CauseKind::Rejected);
    if time_left.is_zero() || is_rejected {
        return None;
    }

    // An address that is silent must not take all the time, so each gets about as long as the node
    // has needed. A search has several rounds, which must all fit.
    let expected = query_time.saturating_mul(2).saturating_add(MARGIN);
    let search = SplitSearch::new(key, expected.min(time_left / 4));
    let split = timeout::timeout_at(runtime, deadline, node.find_split(search)).await??;

    let kind = match split {
        Split::Servers(servers) => FindingKind::SeveralServers { servers },
        Split::Sentinels(sentinels) => FindingKind::SplitSentinels { sentinels },
    };
    Some(Finding::at(node.name(), Severity::Error, kind))
}

/// How much slower than expected a server may be.
const MARGIN: Duration = Duration::from_secs(1);
