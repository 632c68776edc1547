//! Keeps an extension that is delayed from shortening what a later one has granted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redlock_driver::{Token, Ttl};

/// The extensions that are under way. etcd cannot tell in which order they were sent.
#[derive(Clone, Default)]
pub(crate) struct Extensions(Arc<Mutex<BTreeMap<Id, Ttl>>>);

/// Ordered by its fields, so the extensions of one lease are next to each other in the map.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Id {
    key: Arc<str>,
    token: Token,
    /// Tells apart the extensions of one lease.
    number: u64,
}

/// An extension, which is under way until this is dropped.
pub(crate) struct Extension {
    all: Extensions,
    id: Id,
    requested: Ttl,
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
        for (earlier, earlier_ttl) in all.range_mut(id(0)..=id(u64::MAX)) {
            *earlier_ttl = ttl.max(*earlier_ttl);
            next = earlier.number + 1;
        }

        all.insert(id(next), ttl);
        Extension {
            all: self.clone(),
            id: id(next),
            requested: ttl,
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Id, Ttl>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Extension {
    /// Returns the longest ttl of this extension and those that have begun since.
    pub(super) fn ttl(&self) -> Ttl {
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
