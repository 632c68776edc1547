//! The leases of several locks, held together.

use std::ops::Index;
use std::sync::Arc;
use std::time::Duration;

use redlock_driver::{LocksRunError, PartError, parts};

use crate::background::{BackgroundThread, wait};
use crate::close_on_drop::CloseOnDrop;
use crate::lease::Lease;
use crate::lost::Lost;

/// The leases of several locks, held together. They count as held while each of them is.
///
/// `leases[0]` is the lease of the first lock. Iterate over `&leases` to look at each of them, or
/// over `leases` to keep or release them one by one. Dropping it releases all leases in the
/// background.
#[must_use = "leases that are dropped are released at once"]
#[derive(Debug)]
pub struct Leases {
    parts: Vec<Lease>,
    /// Dropped after all leases. Otherwise a release would wait while the manager of an earlier
    /// lease closes.
    _managers: Arc<[Arc<CloseOnDrop>]>,
}

impl Leases {
    pub(super) const fn new(parts: Vec<Lease>, managers: Arc<[Arc<CloseOnDrop>]>) -> Self {
        Self {
            parts,
            _managers: managers,
        }
    }

    /// Whether all leases are held. Reads the clock and needs no network.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.valid_for() > Duration::ZERO
    }

    /// How long all leases are still held if none is renewed; zero if one is lost. Reads the clock
    /// and needs no network.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        parts::valid_for(self.inner())
    }

    /// Fails if one of the leases is lost. Call `leases.check()?` between the steps of your work.
    /// Reads the clock and needs no network.
    ///
    /// # Errors
    /// A [`PartError`] with [`LockLost`](crate::Error::LockLost), for the first lease that is lost.
    pub fn check(&self) -> Result<(), PartError> {
        parts::check(self.inner())
    }

    /// Returns a handle that waits until one of the leases is lost or all are released, on any
    /// thread. [`check`](Self::check) says which one is lost. The others stay held.
    pub fn lost(&self) -> Lost {
        Lost::new(self.inner().map(redlock_driver::Lease::lost))
    }

    /// Sets the ttl of all leases, starting now, and that of later automatic renewals.
    ///
    /// # Errors
    /// The worst error of [`Lease::extend`] and its part: a loss before all others. The other
    /// leases are extended all the same. Nothing is sent if the ttl is out of bounds for one of the
    /// leases.
    pub fn extend(&self, ttl: Duration) -> Result<(), PartError> {
        wait_for_parts(parts::extend(self.inner().collect(), ttl))
    }

    /// Releases all leases, and returns when the result of each is certain.
    ///
    /// # Errors
    /// The worst error of [`Lease::release`] and its part: a loss before all others. The other
    /// leases are released all the same.
    pub fn release(self) -> Result<(), PartError> {
        wait_for_parts(parts::release(
            self.parts.into_iter().map(|part| part.lease).collect(),
        ))
    }

    /// Iterates over the leases, in the order of their locks.
    pub fn iter(&self) -> std::slice::Iter<'_, Lease> {
        self.parts.iter()
    }

    pub(super) fn run_and_release<T>(
        self,
        work: impl FnOnce(&Self) -> T,
    ) -> Result<T, LocksRunError<T>> {
        let done = work(&self);
        parts::run_result(done, self.release())
    }

    fn inner(&self) -> impl Iterator<Item = &redlock_driver::Lease<BackgroundThread>> + Clone {
        self.parts.iter().map(|part| &part.lease)
    }
}

/// Does what [`wait`] does for a call on several locks or leases.
pub(super) fn wait_for_parts<T>(
    call: impl Future<Output = Result<T, PartError>>,
) -> Result<T, PartError> {
    wait(|| async { Ok(call.await) }).map_err(parts::common_error)?
}

impl Index<usize> for Leases {
    type Output = Lease;

    fn index(&self, part: usize) -> &Lease {
        &self.parts[part]
    }
}

impl IntoIterator for Leases {
    type Item = Lease;
    type IntoIter = std::vec::IntoIter<Lease>;

    fn into_iter(self) -> Self::IntoIter {
        self.parts.into_iter()
    }
}

impl<'a> IntoIterator for &'a Leases {
    type Item = &'a Lease;
    type IntoIter = std::slice::Iter<'a, Lease>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
