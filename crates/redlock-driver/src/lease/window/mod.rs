//! Keeps a manager from sending more acquires than its servers can take.
//!
//! An acquire whose reply is late costs the server a delete and another attempt, which make further
//! replies late. So only a *window* of attempts is in flight, and the others wait unsent. An attempt
//! enters for all nodes at once, so that these do not each refuse other callers. Renewals and
//! releases do not wait. Reads of a holder have windows of their own, because they may be much
//! quicker.

mod read_slot;
mod rules;
mod size_rules;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

pub(crate) use self::read_slot::ReadSlot;
use self::rules::AcquireWindow;
pub(super) use self::rules::{SlotEnd, WaitKey, WindowSlot};
pub(super) use self::size_rules::LateAttempt;
use crate::node::Node;
use crate::runtime::lock;

/// A lease or a read, as the window sees it.
pub(crate) trait WindowWaiter: Send + Sync {
    /// Tells the waiter that room is reserved for it. Called under no lock.
    fn on_admitted(self: Arc<Self>);
}

/// A window that the leases of a manager share. They lock it under their own mutex.
pub(super) type SharedWindow = Arc<Window>;

#[derive(Default)]
pub(crate) struct Window(Mutex<AcquireWindow<Arc<dyn WindowWaiter>>>);

impl Window {
    #[inline]
    pub(super) fn lock(&self) -> MutexGuard<'_, AcquireWindow<Arc<dyn WindowWaiter>>> {
        lock(&self.0)
    }
}

/// The windows of a manager.
#[derive(Default)]
pub(super) struct Windows {
    main: SharedWindow,
    /// Each primary of a cluster has its own, so that a slow one holds up no other.
    shards: Mutex<BTreeMap<Arc<str>, SharedWindow>>,
}

impl Windows {
    /// Returns the window for the attempts to acquire this resource.
    #[inline]
    pub(super) fn get(&self, nodes: &[Node], resource: &str) -> SharedWindow {
        if let [node] = nodes
            && node.is_cluster()
            && let Some(primary) = node.shard_of(resource)
        {
            return self.of_shard(primary);
        }

        Arc::clone(&self.main)
    }

    fn of_shard(&self, primary: Arc<str>) -> SharedWindow {
        let mut shards = lock(&self.shards);
        if shards.len() > MAX_SHARDS {
            shards.retain(|_, window| Arc::strong_count(window) > 1);
        }

        Arc::clone(shards.entry(primary).or_default())
    }
}

/// With more windows than this, the unused ones are removed, because primaries come and go.
const MAX_SHARDS: usize = 1_024;
