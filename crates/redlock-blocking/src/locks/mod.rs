//! Several locks, of which all are acquired or none.

mod leases;

use std::sync::Arc;
use std::time::Duration;

use redlock_driver::{LocksRunError, PartError};

pub use self::leases::Leases;
use self::leases::wait_for_parts;
use crate::background::BackgroundThread;
use crate::close_on_drop::CloseOnDrop;
use crate::lease::Lease;
use crate::lock::Lock;

/// Acquires the leases of several locks: all of them, or none. Cheap to clone.
///
/// The locks may belong to different managers, and each keeps its own settings. Callers may name
/// them in any order without a deadlock. See [`redlock_driver::Locks`].
///
/// ```
/// # use std::time::Duration;
/// # use redlock_blocking::{Error, Locks, Manager};
/// # fn example(payments: Manager, warehouse: Manager) -> Result<(), Error> {
/// let both = Locks::new([
///     payments.lock("order:7"),
///     warehouse.lock("order:7").shared_fencing("orders:fence"),
/// ]);
/// let leases = both.acquire_within(Duration::from_secs(5))?;
/// let fencing_token = leases[1].fencing_token();
/// leases.check()?; // between the steps of the work
/// leases.release()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "this locks nothing until you call a method such as `run` or `acquire`"]
pub struct Locks {
    locks: redlock_driver::Locks<BackgroundThread>,
    /// The manager of each lock.
    managers: Arc<[Arc<CloseOnDrop>]>,
}

impl Locks {
    /// Combines these locks. Nothing is sent yet. Locks that cannot be combined are reported by the
    /// acquire.
    pub fn new(locks: impl IntoIterator<Item = Lock>) -> Self {
        let (locks, managers): (Vec<_>, Vec<_>) = locks
            .into_iter()
            .map(|part| (part.lock, part.manager))
            .unzip();
        Self {
            locks: redlock_driver::Locks::new(locks),
            managers: managers.into(),
        }
    }

    /// Acquires all leases. It waits for about as long as the most patient lock would alone, with
    /// its configured attempts.
    ///
    /// # Errors
    /// As for [`redlock_driver::Locks::acquire`]. No lease is held then.
    pub fn acquire(&self) -> Result<Leases, PartError> {
        wait_for_parts(self.locks.acquire()).map(|leases| self.leases(leases))
    }

    /// Acquires all leases with one attempt for each. Callers that ask at the same moment may all
    /// fail.
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire).
    pub fn try_acquire(&self) -> Result<Leases, PartError> {
        wait_for_parts(self.locks.try_acquire()).map(|leases| self.leases(leases))
    }

    /// Acquires all leases, and tries for this long. With zero it makes one attempt for each.
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire).
    pub fn acquire_within(&self, patience: Duration) -> Result<Leases, PartError> {
        wait_for_parts(self.locks.acquire_within(patience)).map(|leases| self.leases(leases))
    }

    /// Acquires all leases, runs `work`, and releases them, whatever the work returns.
    ///
    /// A closure cannot be stopped, so it runs to its end even if a lease is lost. Call
    /// [`leases.check()?`](Leases::check) between its steps.
    ///
    /// # Errors
    /// - [`LocksRunError::Lease`], as for [`acquire`](Self::acquire). The work did not run.
    /// - [`LocksRunError::LostMeanwhile`], with the result of the work, if a lease was lost before
    ///   the work had ended.
    pub fn run<T>(&self, work: impl FnOnce(&Leases) -> T) -> Result<T, LocksRunError<T>> {
        self.acquire()?.run_and_release(work)
    }

    /// Does what [`run`](Self::run) does, but waits for the leases as
    /// [`acquire_within`](Self::acquire_within) does. `patience` does not limit the work.
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub fn run_within<T>(
        &self,
        patience: Duration,
        work: impl FnOnce(&Leases) -> T,
    ) -> Result<T, LocksRunError<T>> {
        self.acquire_within(patience)?.run_and_release(work)
    }

    fn leases(&self, leases: redlock_driver::Leases<BackgroundThread>) -> Leases {
        let parts = self.managers.iter().zip(leases);
        let parts = parts.map(|(manager, lease)| Lease::new(Arc::clone(manager), lease));
        Leases::new(parts.collect(), Arc::clone(&self.managers))
    }
}
