//! Combines the states of the shards into that of the cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redlock_core::{Instant, Party};

use super::members::Members;
use super::shards::ShardAddress;
use crate::request::{HealthTracker, NodeState, Protections, ReplyTime};
use crate::runtime::lock;

/// The tracker of each primary that has had a request. No other lock is taken under its lock.
#[derive(Default)]
pub(crate) struct ClusterHealth {
    trackers: Mutex<BTreeMap<ShardAddress, Arc<HealthTracker>>>,
}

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

impl ClusterHealth {
    /// Returns the tracker of a primary, and makes it if there is none.
    pub(super) fn tracker(&self, primary: &ShardAddress) -> Arc<HealthTracker> {
        Arc::clone(lock(&self.trackers).entry(primary.clone()).or_default())
    }

    /// Returns the state of the shard that has been down for the longest time. If none is down, the
    /// cluster is connected as soon as one shard is.
    pub(super) fn state(&self, now: Instant, members: &Members) -> NodeState {
        let states = self
            .current(members)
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

    /// Returns the worst protections of the primaries that have replied.
    pub(super) fn protections(&self, members: &Members) -> Protections {
        let shards = self.current(members).into_iter();
        let known = shards
            .map(|(_, tracker)| tracker.protections())
            .filter(|it| *it != Protections::default());
        known.reduce(|a, b| a.or_worse(&b)).unwrap_or_default()
    }

    /// Returns the reply time of the slowest primary that has replied.
    pub(super) fn reply_time(&self, members: &Members) -> Option<ReplyTime> {
        let shards = self.current(members).into_iter();
        let known = shards.filter_map(|(_, tracker)| tracker.reply_time());
        known.max_by_key(|time| time.duration())
    }

    /// Returns the primaries that have slots and are down.
    pub(super) fn down(&self, members: &Members) -> impl Iterator<Item = ShardAddress> {
        self.current(members)
            .into_iter()
            .filter(|(_, tracker)| tracker.is_down())
            .map(|(primary, _)| primary)
    }

    /// Ends the outage of a primary whose node is dropped, because it has no slots.
    pub(super) fn on_shard_dropped(&self, now: Instant, members: &Members, primary: &ShardAddress) {
        let tracker = lock(&self.trackers).get(primary).cloned();
        let event = tracker.and_then(|tracker| match primary {
            Some(_) => tracker.on_replaced(now),
            // Without a primary, the outage was that no member has sent a map.
            None => tracker.on_finished(now),
        });
        if let Some(event) = event {
            event.log(&primary.clone().unwrap_or_else(|| members.name()));
        }

        self.drop_unused(members);
    }

    /// Drops the trackers of former primaries, unless the node of a queue or of another runtime
    /// still has them.
    fn drop_unused(&self, members: &Members) {
        // These references keep the trackers of the current primaries, also of those without a
        // node.
        let current = self.current(members);
        lock(&self.trackers).retain(|_, tracker| Arc::strong_count(tracker) > 1);
        drop(current);
    }

    /// Returns the trackers of the primaries that have slots. Until there is a map, that of the
    /// search for one stands for them.
    fn current(&self, members: &Members) -> Vec<(ShardAddress, Arc<HealthTracker>)> {
        let all = lock(&self.trackers).clone();
        let map = members.map();

        let is_current = |primary: &ShardAddress| match primary {
            Some(primary) => map.is_primary(primary),
            None => map.is_empty(),
        };
        all.into_iter()
            .filter(|(primary, _)| is_current(primary))
            .collect()
    }
}
