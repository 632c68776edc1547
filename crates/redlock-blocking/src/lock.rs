//! The resource and the settings of a lease.

use std::sync::Arc;
use std::time::Duration;

use redlock_driver::{Config, ConfigBuilder, Error, Renewal, RunError, Ticket};

use crate::background::{BackgroundThread, wait};
use crate::close_on_drop::CloseOnDrop;
use crate::lease::Lease;

/// A resource that one client at a time can hold, and the settings for its leases.
///
/// [`Manager::lock`](crate::Manager::lock) makes a lock, and
/// [`lock_all`](crate::Manager::lock_all) one for several resources at once. Neither locks anything
/// yet. A lock is cheap to clone, and can be acquired any number of times, from any thread. There
/// are two ways to acquire it:
///
/// - [`run`](crate::Lock::run) acquires a lease, runs a closure, and releases the lease. Use it if
///   the work is one block of code.
/// - [`acquire`](crate::Lock::acquire) returns the [`Lease`]. Use it if the lease
///   must live in a struct or move to another thread.
///
/// Both give up after about half a second if the resource is taken, with the default settings. To
/// wait longer, use [`run_within`](crate::Lock::run_within) or
/// [`acquire_within`](crate::Lock::acquire_within).
///
/// **A lease renews itself** until it is released or dropped. If its holder crashes, it expires
/// after its [`ttl`](crate::Lock::ttl), 30 seconds by default. The settings start as those of the
/// manager. The acquire reports an invalid one, before anything is sent.
///
/// **A lock is not reentrant.** A second acquire competes with the first, even on the same `Lock`
/// and in the same thread, and fails with "locked by another client". If a function needs a lease
/// that its caller holds, pass it a `&Lease`.
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
/// use redlock_blocking::{Error, Manager};
///
/// # fn write_report() {}
/// /// Waits up to a minute for its turn. The lease is renewed for as long as the work takes.
/// fn report(manager: &Manager) -> Result<(), Error> {
///     let lock = manager.lock("lock:report");
///     lock.run_within(Duration::from_secs(60), |_lease| write_report())?;
///     Ok(())
/// }
///
/// /// Skips the work if another client is doing it.
/// fn report_unless_taken(manager: &Manager) -> Result<(), Error> {
///     let lease = match manager.lock("lock:report").acquire() {
///         Ok(lease) => lease,
///         Err(error) if error.is_taken() => return Ok(()),
///         Err(error) => return Err(error),
///     };
///     write_report();
///     lease.release()
/// }
/// ```
#[derive(Clone, Debug)]
#[must_use = "this locks nothing until you call a method such as `run` or `acquire`"]
pub struct Lock {
    pub(crate) lock: redlock_driver::Lock<BackgroundThread>,
    pub(crate) manager: Arc<CloseOnDrop>,
}

impl Lock {
    pub(crate) const fn new(
        manager: Arc<CloseOnDrop>,
        lock: redlock_driver::Lock<BackgroundThread>,
    ) -> Self {
        Self { lock, manager }
    }

    /// Acquires a lease, runs `work`, and releases the lease, whatever the work returns.
    ///
    /// A closure cannot be stopped, so it runs to its end even if the lease is lost. Call
    /// [`lease.check()?`](Lease::check) between its steps. The lease is released when the closure
    /// returns, so wait inside it for each thread and child process, and commit inside it.
    ///
    /// Write `.map_err(Error::from)?` if `?` does not compile, or if a caller downcasts the error
    /// to an [`Error`]. [`RunError`] says why.
    ///
    /// # Errors
    /// - [`RunError::Lease`], as for [`acquire`](Self::acquire). The work did not run.
    /// - [`RunError::LostMeanwhile`], with the result of the work, if the lease was lost before the
    ///   work had ended.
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

    /// Acquires a lease, with the configured number of attempts. Callers of one manager queue for a
    /// resource, first in, first out. [`redlock_driver::Lock::acquire`] says how long it takes.
    ///
    /// # Errors
    /// - [`Error::NotAcquired`], with the reason and the outcome on each node.
    /// - [`Error::Config`] and [`Error::FencingUnsupported`] for settings that cannot work, and
    ///   `Config` for names of more than 256 KiB together.
    /// - [`Error::Closed`] if the manager is closed. If another thread closes it after this call
    ///   has begun to ask the nodes, the error is `NotAcquired` with the reason `Cancelled`.
    /// - [`Error::NoRuntime`] in a forked child, or if the background thread cannot be started.
    pub fn acquire(&self) -> Result<Lease, Error> {
        wait(|| self.lock.acquire()).map(|lease| self.lease(lease))
    }

    /// Acquires a lease with as many attempts as fit into this time, whatever the failures. With
    /// zero it makes one attempt.
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire).
    pub fn acquire_within(&self, patience: Duration) -> Result<Lease, Error> {
        wait(|| self.lock.acquire_within(patience)).map(|lease| self.lease(lease))
    }

    /// Acquires a lease with one attempt, without waiting in the queue.
    ///
    /// Give the lease a name. `if lock.try_acquire().is_ok() { .. }` compiles, but drops the lease
    /// before the block runs.
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire).
    pub fn try_acquire(&self) -> Result<Lease, Error> {
        wait(|| self.lock.try_acquire()).map(|lease| self.lease(lease))
    }

    /// Sets the time after which a lease expires if it is not renewed.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self {
            lock: self.lock.ttl(ttl),
            ..self
        }
    }

    /// Sets when the lease is renewed, which happens also while its thread is busy. A duration is the
    /// interval. The default is a third of the ttl, and with [`Renewal::Off`] the lease ends with
    /// its ttl.
    pub fn auto_renew(self, renewal: impl Into<Renewal>) -> Self {
        Self {
            lock: self.lock.auto_renew(renewal),
            ..self
        }
    }

    /// Takes a fencing token with each lease: a number that is larger than those of earlier
    /// holders.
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

    /// Keeps the resource locked for this long, also if the lease is released or dropped before.
    pub fn hold_at_least(self, span: Duration) -> Self {
        Self {
            lock: self.lock.hold_at_least(span),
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

    /// Takes over a lease that was [handed over](Lease::hand_over), with one attempt and the
    /// settings of this lock. Two callers with one ticket never both hold the lease. A free
    /// resource is not acquired.
    ///
    /// # Errors
    /// - [`Error::LockLost`] if the ticket was used, its span is over, or it is for another
    ///   resource.
    /// - [`Error::NotAcquired`] if too few nodes replied, or they refuse scripts. The ticket may be
    ///   used up.
    /// - [`Error::Config`] for several resources, `hold_at_least`, or a transport of your own.
    /// - The others of [`acquire`](Self::acquire).
    pub fn take_over(&self, ticket: &Ticket) -> Result<Lease, Error> {
        wait(|| self.lock.take_over(ticket)).map(|lease| self.lease(lease))
    }

    /// The resource, which is the key in Redis. Of several resources it is the first by name.
    #[must_use]
    pub fn resource(&self) -> &str {
        self.lock.resource()
    }

    /// All resources of the lock, in the order of their names.
    #[must_use]
    pub fn resources(&self) -> &[Arc<str>] {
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
