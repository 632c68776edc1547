//! Waits for the releases of a manager that is being closed, and counts those that it gives up.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use redlock_core::quorum;
use tracing::warn;

use crate::lease::Context;
use crate::log_target;
use crate::node::Node;
use crate::request::{LeftoverReleases, OpenRelease};
use crate::runtime::{Runtime, timeout};

/// Waits for `settled`, or until no release of these managers has been confirmed for `limit`. Only
/// Redis nodes report that.
pub(crate) async fn while_confirmed<R: Runtime>(
    runtime: &R,
    contexts: &[Arc<Context<R>>],
    limit: Duration,
    settled: impl Future<Output = ()>,
) {
    let mut settled = pin!(settled);
    let begun = runtime.now();
    let mut counts = ReleaseCounts::of(contexts);
    let mut end = begun.saturating_add(limit);

    loop {
        let next_check = end.min(runtime.now().saturating_add(limit / 10));
        let ended = timeout::timeout_at(runtime, next_check, &mut settled).await;
        if ended.is_some() {
            return;
        }

        let now = runtime.now();
        let new_counts = ReleaseCounts::of(contexts);
        let has_progress = new_counts.has_progress_since(&counts);
        counts = new_counts;

        // During a failover the deletes wait for the new primary, which may be named later than one
        // `limit`. So the wait goes on if a failover was under way within the last `limit`.
        let awaits_primary = now >= end
            && now.saturating_since(begun) < MAX_FAILOVER
            && all_nodes(contexts).any(|node| node.had_failover(limit));

        let gets_more_time = has_progress || awaits_primary;
        // With a limit of zero there is no time to add, and the loop would spin.
        if gets_more_time && !limit.is_zero() {
            end = now.saturating_add(limit);
        } else if now >= end {
            return;
        }
    }
}

/// The releases at all nodes, at one moment.
struct ReleaseCounts {
    open: usize,
    confirmed: u64,
}

impl ReleaseCounts {
    fn of<R>(contexts: &[Arc<Context<R>>]) -> Self {
        Self {
            open: all_nodes(contexts).map(|node| open_at(node).len()).sum(),
            confirmed: all_nodes(contexts)
                .map(|node| node.open_releases().confirmed)
                .sum(),
        }
    }

    const fn has_progress_since(&self, before: &Self) -> bool {
        // The number of open releases also falls when one is given up, because its key has expired.
        self.open < before.open && self.confirmed != before.confirmed
    }
}

/// Returns the nodes of all these managers.
pub(super) fn all_nodes<R>(contexts: &[Arc<Context<R>>]) -> impl Iterator<Item = &Node> {
    contexts.iter().flat_map(|context| context.nodes.iter())
}

/// Sends the releases that stopped runtimes have left to the nodes of a manager.
pub(super) async fn send_leftover_releases<R: Runtime>(own: &Context<R>, timeout: Duration) {
    let sent = own
        .nodes
        .iter()
        .map(|node| node.send_leftover_releases(&own.runtime, timeout, LeftoverReleases::all));
    join_all(sent).await;
}

/// Counts and logs the releases that are given up. `contexts` are `own` and those of its queues.
pub(super) fn give_up_releases<R>(own: &Context<R>, contexts: &[Arc<Context<R>>]) {
    let leases = count_unreleased(&own.nodes);
    let claims = all_nodes(contexts)
        .flat_map(open_at)
        .filter(|release| release.is_abandoned && release.ends_claim);
    let claims = claims.collect::<BTreeSet<_>>().len();

    // Otherwise a second `close` would count them again.
    for leftovers in own.nodes.iter().filter_map(Node::leftover_releases) {
        leftovers.clear();
    }

    own.counters.count_unreleased(leases, claims);
    if leases + claims > 0 {
        // The manual tells operators to look for these words.
        warn!(
            target: log_target::LEASE, leases, claims,
            "not known to be released at close: they expire with their ttl"
        );
    }
}

/// Counts the leases that were dropped (are *abandoned*), and whose release no majority has
/// confirmed. A lease whose holder calls `release` is counted when that call fails.
fn count_unreleased(nodes: &[Node]) -> usize {
    let mut unconfirmed = BTreeMap::<_, usize>::new();
    for node in nodes {
        for release in open_at(node) {
            if release.is_abandoned && !release.ends_claim {
                *unconfirmed.entry(release.token).or_default() += 1;
            }
        }
    }

    let confirmations = unconfirmed.values().map(|missing| nodes.len() - missing);
    confirmations
        .filter(|count| *count < quorum(nodes.len()))
        .count()
}

/// Returns each release once, although it may be on several connections.
fn open_at(node: &Node) -> Vec<OpenRelease> {
    let mut open = node.open_releases().open;
    open.sort_unstable();
    open.dedup();
    open
}

/// Sentinels name the new primary after about a second. If their leader fails, the others get 5 s
/// more.
const MAX_FAILOVER: Duration = Duration::from_secs(15);
