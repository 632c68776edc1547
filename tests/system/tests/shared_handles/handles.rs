//! The leases and claims that the callers share, and what must hold for each at any time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use redlock_claims::Claim;
use redlock_driver::{Lease, Leases};

use crate::runtime::Manual;

pub(super) enum Handle {
    Lease(Lease<Manual>),
    Leases(Leases<Manual>),
    Claim(Claim<Manual>),
}

/// A handle, and what its callers have seen of it.
pub(super) struct Watched {
    handle: Handle,
    was_lost: AtomicBool,
}

impl Watched {
    pub(super) const fn handle(&self) -> &Handle {
        &self.handle
    }

    pub(super) fn into_handle(self) -> Handle {
        self.handle
    }

    /// Notes that a call has reported a loss, which `check` must then report too.
    pub(super) fn on_loss_reported(&self) {
        assert!(self.is_lost(), "a call reports a loss, but `check` is `Ok`");
        self.was_lost.store(true, Ordering::Relaxed);
    }

    /// Checks that `is_valid` and `check` agree, and that a loss is final.
    fn observe(&self) {
        let is_valid = match &self.handle {
            Handle::Lease(lease) => lease.is_valid(),
            Handle::Leases(leases) => leases.is_valid(),
            Handle::Claim(claim) => claim.is_valid(),
        };
        assert_ne!(is_valid, self.is_lost(), "`is_valid` and `check` disagree");

        let was_lost = self.was_lost.fetch_or(!is_valid, Ordering::Relaxed);
        assert!(!(was_lost && is_valid), "a lost lease is valid again");
    }

    fn is_lost(&self) -> bool {
        match &self.handle {
            Handle::Lease(lease) => lease.check().is_err(),
            Handle::Leases(leases) => leases.check().is_err(),
            Handle::Claim(claim) => claim.check().is_err(),
        }
    }
}

/// The handles that the program keeps. A call on one of them keeps it alive too.
#[derive(Default)]
pub(super) struct Handles(Mutex<Vec<Arc<Watched>>>);

impl Handles {
    pub(super) fn add(&self, handle: Handle) {
        let was_lost = AtomicBool::new(false);
        let watched = Arc::new(Watched { handle, was_lost });
        self.0.lock().unwrap().push(watched);
    }

    pub(super) fn all(&self) -> Vec<Arc<Watched>> {
        self.0.lock().unwrap().clone()
    }

    /// Removes the oldest handle.
    pub(super) fn pop(&self) -> Option<Arc<Watched>> {
        let mut handles = self.0.lock().unwrap();
        (!handles.is_empty()).then(|| handles.remove(0))
    }

    pub(super) fn observe(&self) {
        self.all().iter().for_each(|watched| watched.observe());
    }
}
