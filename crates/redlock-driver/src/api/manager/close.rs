//! Waits for the releases of a manager that is being closed, and counts those that it gives up.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::quorum;

use crate::lease::Context;
use crate::node::Node;
use crate::request::OpenRelease;
use crate::runtime::{Runtime, timeout};

/// Waits for `settled`, or until no release of these managers has been confirmed for `limit`. Only Redis nodes report that.
pub(crate) async fn while_confirmed<R: Runtime>(
    runtime: &R,
    contexts: &[Arc<Context<R>>],
    limit: Duration,
    settled: impl Future<Output = ()>,
) {
    let nodes = || contexts.iter().flat_map(|context| context.nodes.iter());
    let count_all = || nodes().map(|node| open_at(node).len()).sum::<usize>();
    let (mut settled, begun) = (pin!(settled), runtime.now());
    let count_confirmed = || {
        nodes()
            .map(|node| node.open_releases().confirmed)
            .sum::<u64>()
    };
    let (mut open, mut confirmed, mut end) =
        (count_all(), count_confirmed(), begun.saturating_add(limit));
    while timeout::timeout_at(
        runtime,
        end.min(runtime.now().saturating_add(limit / 10)),
        &mut settled,
    )
    .await
    .is_none()
    {
        let (now, before) = (runtime.now(), std::mem::replace(&mut open, count_all()));
        // The number of open releases also falls when one is given up, because its key has expired.
        let has_reply = std::mem::replace(&mut confirmed, count_confirmed()) != confirmed;
        // During a failover the deletes wait for the new primary, which is named later than one `limit`.
        let awaits_primary = now >= end
            && now.saturating_since(begun) < LONGEST_FAILOVER
            && nodes().any(|node| node.had_failover(limit));
        if ((open < before && has_reply) || awaits_primary) && !limit.is_zero() {
            end = now.saturating_add(limit);
        } else if now >= end {
            return;
        }
    }
}

/// Counts the leases without a handle whose release no majority has confirmed. The other leases are counted when their
/// `release` fails.
pub(crate) fn count_unreleased(nodes: &[Node]) -> usize {
    let mut unconfirmed = BTreeMap::<_, usize>::new();
    for node in nodes {
        for release in open_at(node)
            .into_iter()
            .filter(|release| release.is_abandoned)
        {
            *unconfirmed.entry(release.token).or_default() += 1;
        }
    }
    unconfirmed
        .values()
        .filter(|count| nodes.len() - **count < quorum(nodes.len()))
        .count()
}

/// Returns each release once, although it may be on several connections.
fn open_at(node: &Node) -> Vec<OpenRelease> {
    let mut open = node.open_releases().open;
    open.sort_unstable();
    open.dedup();
    open
}

/// Sentinels name the new primary after about a second. If their leader fails, the others get 5 s more.
const LONGEST_FAILOVER: Duration = Duration::from_secs(15);
