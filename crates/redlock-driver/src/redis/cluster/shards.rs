//! Keeps the node of each primary of a cluster, and drops those whose primaries were replaced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::Instant;

use super::members::Members;
use crate::redis::slot_rules::SlotMap;
use crate::redis::socket::Connect;
use crate::redis::tasks::ManagedConnection;

/// The address of a primary. `None` stands for the keys whose primary is not known: their node
/// connects to any member and gets the map, while they wait as at any node that connects.
pub(super) type ShardAddress = Option<Arc<str>>;

/// The nodes of the primaries that have had requests.
///
/// Its lock is taken before that of a machine, and that before the lock of the map.
pub(super) struct Shards<R: Connect> {
    shards: BTreeMap<ShardAddress, Shard<R>>,
    is_closed: bool,
    /// How many requests have gone from one shard to another.
    forwarded: u64,
    /// The id of the last request that the monitor has seen.
    seen_id: u64,
    /// When the monitor first saw `seen_id`.
    seen_at: Instant,
}

struct Shard<R: Connect> {
    node: Arc<ManagedConnection<R>>,
    /// Until this time the shard is kept without a slot, because it is importing its first one.
    imports_until: Option<Instant>,
}

/// A shard, for use outside of the lock.
pub(super) struct ShardHandle<R: Connect> {
    pub(super) primary: ShardAddress,
    pub(super) node: Arc<ManagedConnection<R>>,
    /// The map sends no more requests to it.
    pub(super) is_replaced: bool,
}

/// The result of [`Shards::prune`].
pub(super) struct Pruned<R: Connect> {
    pub(super) kept: Vec<ShardHandle<R>>,
    pub(super) removed: Vec<ShardHandle<R>>,
}

impl<R: Connect> Shards<R> {
    pub(super) const fn new() -> Self {
        Self {
            shards: BTreeMap::new(),
            is_closed: false,
            forwarded: 0,
            seen_id: 0,
            seen_at: Instant::EPOCH,
        }
    }

    pub(super) const fn close(&mut self) {
        self.is_closed = true;
    }

    pub(super) const fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub(super) fn node(&self, primary: &ShardAddress) -> Option<Arc<ManagedConnection<R>>> {
        self.shards.get(primary).map(|it| Arc::clone(&it.node))
    }

    pub(super) fn nodes(&self) -> Vec<Arc<ManagedConnection<R>>> {
        self.shards
            .values()
            .map(|it| Arc::clone(&it.node))
            .collect()
    }

    /// Returns the node of a primary, and makes it with `new_node` if there is none.
    #[inline]
    pub(super) fn node_or_insert(
        &mut self,
        primary: ShardAddress,
        new_node: impl FnOnce(ShardAddress) -> Arc<ManagedConnection<R>>,
    ) -> Arc<ManagedConnection<R>> {
        let new_shard = |primary: &ShardAddress| Shard {
            node: new_node(primary.clone()),
            imports_until: None,
        };
        let shard = self.shards.entry(primary).or_insert_with_key(new_shard);
        Arc::clone(&shard.node)
    }

    /// Counts a request that goes from one shard to another.
    pub(super) const fn on_forwarded(&mut self) {
        self.forwarded += 1;
    }

    pub(super) const fn forwarded(&self) -> u64 {
        self.forwarded
    }

    /// Notes that an `ASK` has named this primary, which may have no slot yet.
    pub(super) fn on_importing(&mut self, now: Instant, primary: &ShardAddress) {
        if let Some(shard) = self.shards.get_mut(primary) {
            shard.imports_until = Some(now.saturating_add(IMPORT_TIMEOUT));
        }
    }

    /// Notes the id of the last request, and returns for how long that has not changed.
    pub(super) fn update_idle_time(&mut self, now: Instant, last_id: u64) -> Duration {
        if self.seen_id != last_id {
            self.seen_id = last_id;
            self.seen_at = now;
        }
        now.saturating_since(self.seen_at)
    }

    /// Removes the shards that are replaced and unused. Returns `None` if the node is closed.
    pub(super) fn prune(&mut self, now: Instant, members: &Members) -> Option<Pruned<R>> {
        if self.is_closed {
            return None;
        }

        let mut kept = Vec::new();
        let mut removed = Vec::new();
        self.shards.retain(|primary, shard| {
            let is_replaced = shard.is_replaced(now, primary, &members.map());
            let is_kept = !is_replaced || shard.is_in_use();

            let handle = ShardHandle {
                primary: primary.clone(),
                node: Arc::clone(&shard.node),
                is_replaced,
            };
            if is_kept {
                kept.push(handle);
            } else {
                removed.push(handle);
            }
            is_kept
        });
        Some(Pruned { kept, removed })
    }
}

impl<R: Connect> Shard<R> {
    /// Returns whether the map sends no more requests to this shard.
    fn is_replaced(&self, now: Instant, primary: &ShardAddress, map: &SlotMap) -> bool {
        let Some(primary) = primary else {
            return !map.is_empty();
        };

        let is_importing = self.imports_until.is_some_and(|until| now < until);
        !map.is_primary(primary) && !is_importing
    }

    fn is_in_use(&self) -> bool {
        // A caller that has another reference may be about to send.
        Arc::strong_count(&self.node) > 1 || self.node.has_requests()
    }
}

/// How long after an `ASK` its target is kept, if it has no slot.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(1);
