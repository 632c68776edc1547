//! Keeps an extension that is delayed from shortening what a later one has granted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redlock_driver::{Token, Ttl};

/// The extensions that are under way. etcd cannot tell in which order they were sent.
#[derive(Clone, Default)]
pub(crate) struct Extensions(Arc<Mutex<BTreeMap<Id, Demand>>>);

/// Ordered by its fields, so the extensions of one lease are next to each other in the map.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Id {
    key: Arc<str>,
    token: Token,
    /// Tells apart the extensions of one lease.
    number: u64,
}

/// What the etcd lease of an extension must cover. It changes whenever a later extension begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Demand {
    /// The longest ttl of this extension and the later ones.
    pub(super) ttl: Ttl,
    later_extensions: u64,
}

/// An extension, which is under way until this is dropped.
pub(crate) struct Extension {
    all: Extensions,
    id: Id,
    requested: Demand,
}

impl Extensions {
    /// Adds an extension. Earlier ones of the same lease get at least its ttl.
    pub(crate) fn begin(&self, key: &Arc<str>, token: Token, ttl: Ttl) -> Extension {
        let id = |number| Id {
            key: Arc::clone(key),
            token,
            number,
        };
        let mut all = self.lock();

        let mut next = 0;
        for (earlier, demand) in all.range_mut(id(0)..=id(u64::MAX)) {
            demand.ttl = ttl.max(demand.ttl);
            demand.later_extensions += 1;
            next = earlier.number + 1;
        }

        let requested = Demand {
            ttl,
            later_extensions: 0,
        };
        all.insert(id(next), requested);
        Extension {
            all: self.clone(),
            id: id(next),
            requested,
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Id, Demand>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Extension {
    pub(super) fn demand(&self) -> Demand {
        self.all
            .lock()
            .get(&self.id)
            .copied()
            .unwrap_or(self.requested)
    }
}

impl Drop for Extension {
    fn drop(&mut self) {
        self.all.lock().remove(&self.id);
    }
}
