//! Combines the states of the shards into that of the cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redlock_core::{Instant, Party};

use super::router::ClusterConnection;
use super::shards::ShardAddress;
use crate::redis::socket::Connect;
use crate::request::{HealthTracker, NodeState, Request};
use crate::runtime::lock;

/// The tracker of each primary that has had a request. No other lock is taken under its lock.
pub(crate) type Trackers = Mutex<BTreeMap<ShardAddress, Arc<HealthTracker>>>;

/// Orders the states of shards. The greatest stands for the cluster.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum StateRank {
    Other,
    Connected,
    DownFor(Duration),
}

impl StateRank {
    const fn of(state: &NodeState) -> Self {
        match state {
            NodeState::Down { duration, .. } => Self::DownFor(*duration),
            NodeState::Connected => Self::Connected,
            _ => Self::Other,
        }
    }
}

impl<R: Connect> ClusterConnection<R> {
    /// Returns the state of the shard that has been down for the longest time. If none is down, the
    /// cluster is connected as soon as one shard is.
    pub(crate) fn state(&self, now: Instant) -> NodeState {
        let states = self
            .current_trackers()
            .into_iter()
            .map(|(primary, it)| (primary, it.state(now)));
        let worst = states.max_by_key(|(_, state)| StateRank::of(state));
        match worst {
            Some((Some(primary), NodeState::Down { duration, cause })) => NodeState::Down {
                duration,
                cause: cause.at(Party::Shard, &primary),
            },
            Some((_, state)) => state,
            None => NodeState::Unused,
        }
    }

    /// Sends a read also to the other shards that are down. A service that reports an outage may
    /// get no more requests for their keys, and would never learn that they are back. Their reply
    /// is `MOVED`.
    pub(super) fn probe_down_shards(self: &Arc<Self>, read: &Request) {
        let owner = self.owner(&read.key);
        for (primary, tracker) in self.current_trackers() {
            if primary != owner && tracker.is_down() {
                self.shard(primary).probe(read);
            }
        }
    }

    /// Ends the outage of a primary whose node is dropped, because it has no slots.
    pub(super) fn on_shard_dropped(&self, now: Instant, primary: &ShardAddress) {
        let tracker = lock(&self.trackers).get(primary).cloned();
        let event = tracker.and_then(|tracker| match primary {
            Some(_) => tracker.on_replaced(now),
            // Without a primary, the outage was that no member has sent a map.
            None => tracker.on_connected(now),
        });
        if let Some(event) = event {
            event.log(&primary.clone().unwrap_or_else(|| self.members.name()));
        }

        self.drop_unused_trackers();
    }

    /// Drops the trackers of former primaries, unless the node of a queue or of another runtime
    /// still has them.
    fn drop_unused_trackers(&self) {
        // These references keep the trackers of the current primaries, also of those without a
        // node.
        let current = self.current_trackers();
        lock(&self.trackers).retain(|_, tracker| Arc::strong_count(tracker) > 1);
        drop(current);
    }

    /// Returns the trackers of the primaries that have slots. Until there is a map, that of the
    /// search for one stands for them.
    fn current_trackers(&self) -> Vec<(ShardAddress, Arc<HealthTracker>)> {
        let all = lock(&self.trackers).clone();
        let map = self.members.map();

        let is_current = |primary: &ShardAddress| match primary {
            Some(primary) => map.is_primary(primary),
            None => map.is_empty(),
        };
        all.into_iter()
            .filter(|(primary, _)| is_current(primary))
            .collect()
    }
}
