//! One of several resources.

use std::sync::Arc;
use std::time::Duration;

use redlock_driver::{Config, ConfigBuilder, Error, Renewal, RunError};

use crate::background::{BackgroundThread, wait};
use crate::close_on_drop::CloseOnDrop;
use crate::lease::Lease;

/// Acquires a lease on one of several resources, whichever is free. [`Lease::resource`] says which.
/// Cheap to clone.
///
/// Use it to limit how many threads or processes do something at the same time: with three
/// resources, three of them. A [`Lock`](crate::Lock) on one of the resources excludes it.
///
/// With up to 1,024 resources, managers that wait for the same ones take turns. That is best
/// effort. They race for each free resource if there are more, or if the nodes cannot keep a
/// waiting line.
///
/// ```no_run
/// # fn example(manager: redlock_blocking::Manager) -> Result<(), redlock_blocking::Error> {
/// let gpus = manager.lock_any(["gpu:0", "gpu:1", "gpu:2"]);
/// let lease = gpus.acquire_within(std::time::Duration::from_secs(60))?;
/// println!("training on {}", lease.resource());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "this locks nothing until you call a method such as `run` or `acquire`"]
pub struct AnyLock {
    lock: redlock_driver::AnyLock<BackgroundThread>,
    manager: Arc<CloseOnDrop>,
}

/// Settings.
impl AnyLock {
    pub(crate) const fn new(
        manager: Arc<CloseOnDrop>,
        lock: redlock_driver::AnyLock<BackgroundThread>,
    ) -> Self {
        Self { lock, manager }
    }

    /// Sets the time after which a lease expires if it is not renewed.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self {
            lock: self.lock.ttl(ttl),
            ..self
        }
    }

    /// Sets when the lease is renewed, as [`Lock::auto_renew`](crate::Lock::auto_renew) does.
    pub fn auto_renew(self, renewal: impl Into<Renewal>) -> Self {
        Self {
            lock: self.lock.auto_renew(renewal),
            ..self
        }
    }

    /// Keeps the resource that the caller gets locked for this long, also if the lease is released
    /// or dropped before.
    pub fn hold_at_least(self, span: Duration) -> Self {
        Self {
            lock: self.lock.hold_at_least(span),
            ..self
        }
    }

    /// Takes a fencing token with each lease. All resources share the counter.
    pub fn fencing(self, key: impl AsRef<str>) -> Self {
        Self {
            lock: self.lock.fencing(key),
            ..self
        }
    }

    /// Takes a fencing token from a counter that several resources share. Acquires of the others
    /// cannot make this one fail. On several nodes, leases on different resources may get equal
    /// tokens.
    pub fn shared_fencing(self, key: impl AsRef<str>) -> Self {
        Self {
            lock: self.lock.shared_fencing(key),
            ..self
        }
    }

    /// Stores this text, the host, the process id and the time with each lease. See
    /// [`redlock_driver::Lock::label`].
    pub fn label(self, label: impl AsRef<str>) -> Self {
        Self {
            lock: self.lock.label(label),
            ..self
        }
    }

    /// Changes any of the settings.
    pub fn configure(self, change: impl FnOnce(ConfigBuilder) -> ConfigBuilder) -> Self {
        Self {
            lock: self.lock.configure(change),
            ..self
        }
    }
}

/// Acquiring leases.
impl AnyLock {
    /// Acquires a lease on one of the resources, with the configured number of attempts.
    ///
    /// # Errors
    /// As for [`Lock::acquire`](crate::Lock::acquire).
    pub fn acquire(&self) -> Result<Lease, Error> {
        wait(|| self.lock.acquire()).map(|lease| self.lease(lease))
    }

    /// Acquires a lease with one attempt for each resource.
    ///
    /// # Errors
    /// As for [`Lock::acquire`](crate::Lock::acquire).
    pub fn try_acquire(&self) -> Result<Lease, Error> {
        wait(|| self.lock.try_acquire()).map(|lease| self.lease(lease))
    }

    /// Acquires a lease on the first resource that becomes free within this time.
    ///
    /// # Errors
    /// As for [`Lock::acquire`](crate::Lock::acquire).
    pub fn acquire_within(&self, patience: Duration) -> Result<Lease, Error> {
        wait(|| self.lock.acquire_within(patience)).map(|lease| self.lease(lease))
    }

    /// Acquires a lease, runs `work`, and releases the lease, whatever the work returns. See
    /// [`Lock::run`](crate::Lock::run).
    ///
    /// # Errors
    /// As for [`Lock::run`](crate::Lock::run).
    pub fn run<T>(&self, work: impl FnOnce(&Lease) -> T) -> Result<T, RunError<T>> {
        self.acquire()?.run_and_release(work)
    }

    /// Does what [`run`](Self::run) does, but waits for a lease as
    /// [`acquire_within`](Self::acquire_within) does. `patience` does not limit the work.
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub fn run_within<T>(
        &self,
        patience: Duration,
        work: impl FnOnce(&Lease) -> T,
    ) -> Result<T, RunError<T>> {
        self.acquire_within(patience)?.run_and_release(work)
    }

    /// The resources, without those that were given twice.
    pub fn resources(&self) -> impl Iterator<Item = &str> {
        self.lock.resources()
    }

    /// The settings, if they are valid.
    ///
    /// # Errors
    /// Those of an acquire for invalid settings.
    pub fn config(&self) -> Result<&Config, Error> {
        self.lock.config()
    }

    fn lease(&self, lease: redlock_driver::Lease<BackgroundThread>) -> Lease {
        Lease::new(Arc::clone(&self.manager), lease)
    }
}
