//! Keeps an extension that is delayed from shortening what a later one has granted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redlock_driver::{Token, Ttl};

/// The extensions that are under way. etcd cannot tell in which order they were sent.
#[derive(Clone, Default)]
pub(crate) struct Extensions(Arc<Mutex<BTreeMap<Id, Entry>>>);

/// Ordered by its fields, so the extensions of one lease are next to each other in the map.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Id {
    key: Arc<str>,
    token: Token,
    /// Tells apart the extensions of one lease.
    number: u64,
}

struct Entry {
    demand: Demand,
    outlasts_deadline: bool,
}

/// What the etcd lease of an extension must cover. It changes whenever a later extension writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Demand {
    /// The longest ttl of this extension and the later ones that have written.
    pub(super) ttl: Ttl,
    later_writes: u64,
}

/// An extension, which is under way until this is dropped.
pub(crate) struct Extension {
    all: Extensions,
    id: Id,
    requested: Demand,
}

impl Extensions {
    /// Adds an extension.
    pub(crate) fn begin(&self, key: &Arc<str>, token: Token, ttl: Ttl) -> Extension {
        let id = |number| Id {
            key: Arc::clone(key),
            token,
            number,
        };
        let mut all = self.lock();

        let mut next = 0;
        let mut outlasts_deadline = true;
        for (earlier, entry) in all.range(id(0)..=id(u64::MAX)) {
            outlasts_deadline &= !entry.outlasts_deadline;
            next = earlier.number + 1;
        }

        let requested = Demand {
            ttl,
            later_writes: 0,
        };
        let entry = Entry {
            demand: requested,
            outlasts_deadline,
        };
        all.insert(id(next), entry);
        Extension {
            all: self.clone(),
            id: id(next),
            requested,
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Id, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Extension {
    /// Whether it goes on after its deadline, because a late yes still renews the lease. Only one
    /// extension of a lease does so at a time, so that they do not pile up at a late cluster.
    pub(crate) fn outlasts_deadline(&self) -> bool {
        let all = self.all.lock();
        all.get(&self.id)
            .is_some_and(|entry| entry.outlasts_deadline)
    }

    pub(super) fn demand(&self) -> Demand {
        let all = self.all.lock();
        all.get(&self.id)
            .map_or(self.requested, |entry| entry.demand)
    }

    /// Returns whether an etcd lease that was granted for `demand` may be written. If so, the
    /// earlier extensions need new ones, with at least its ttl.
    pub(super) fn begin_write(&self, demand: Demand) -> bool {
        if self.demand() != demand {
            return false;
        }

        let first = Id {
            key: Arc::clone(&self.id.key),
            number: 0,
            ..self.id
        };
        for (_, earlier) in self.all.lock().range_mut(&first..&self.id) {
            earlier.demand.ttl = demand.ttl.max(earlier.demand.ttl);
            earlier.demand.later_writes += 1;
        }
        true
    }
}

impl Drop for Extension {
    fn drop(&mut self) {
        self.all.lock().remove(&self.id);
    }
}
