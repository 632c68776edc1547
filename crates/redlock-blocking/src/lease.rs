//! A lease that was acquired.

use std::sync::Arc;
use std::time::Duration;

use redlock_driver::{Error, FencingToken, LockLost, RunError, Ticket, Token};

use crate::background::{BackgroundThread, wait};
use crate::close_on_drop::CloseOnDrop;
use crate::lost::Lost;

/// A lock that is held for a limited time, and is released when it is dropped.
///
/// While a lease is valid, no other client of the same nodes holds its resource, under the
/// assumptions in `docs/guide/7-guarantees.md`, such as clocks that run steadily. A process can
/// be paused beyond the end of its lease without noticing. If two holders would do harm, let the
/// protected resource check the [`fencing_token`](crate::Lease::fencing_token).
///
/// **A lease can be lost** while you have it, above all when the local clock reaches the end of its
/// validity, or when the nodes report that its key is gone. A loss is final, and does not stop your
/// code by itself. So call [`check`](Self::check) between the steps of the work, or wait for
/// [`lost`](Self::lost) on another thread.
///
/// A lease borrows nothing, and is `Send` and `Sync`, so it can live in a struct or move to another
/// thread. Give it a name: `let _ = lock.acquire()?` and `if lock.try_acquire().is_ok()` drop it
/// before the work begins.
///
/// # Examples
///
/// ```no_run
/// use redlock_blocking::{Error, Manager};
///
/// # fn store(_page: u32, _token: redlock_blocking::FencingToken) {}
/// fn export(manager: &Manager) -> Result<(), Error> {
///     let lock = manager.lock("lock:export").fencing("lock:export:fence");
///     let lease = lock.acquire()?;
///     let token = lease.require_fencing_token()?;
///
///     for page in 1..=100 {
///         lease.check()?; // fails if the lease is lost, and `?` drops the lease
///         store(page, token);
///     }
///     lease.release()
/// }
/// ```
///
/// # Release or drop
///
/// [`release`](Self::release) deletes the key, and returns whether the lease was held until then.
/// Dropping the lease deletes the key in the background, and reports nothing. `drop` waits for that
/// only if the lease is the last handle of its [`Manager`](crate::Manager).
///
/// **You can acquire a resource again right after you have dropped its lease.** Once `drop` has returned,
/// later calls of the same manager and its clones see the resource as free. That holds on any
/// thread and in both modes, as long as the nodes reply in time. There are exceptions:
///
/// - With [`hold_at_least`](crate::Lock::hold_at_least), the key stays.
/// - A caller that is already waiting may get the resource first.
/// - A call on another connection can overtake the delete. That concerns other managers and
///   processes, a connection that is being replaced, and a connection or transport of your own
///   that reorders commands. Call `release` there.
#[must_use = "a dropped lease is released"]
#[derive(Debug)]
pub struct Lease {
    pub(crate) lease: redlock_driver::Lease<BackgroundThread>,
    /// Dropped after the lease, because the last handle of a manager waits until all keys are
    /// deleted.
    _manager: Arc<CloseOnDrop>,
}

impl Lease {
    pub(crate) const fn new(
        manager: Arc<CloseOnDrop>,
        lease: redlock_driver::Lease<BackgroundThread>,
    ) -> Self {
        Self {
            lease,
            _manager: manager,
        }
    }

    /// Fails if the lease is lost. Call `lease.check()?` between the steps of your work. Reads the
    /// clock and needs no network.
    ///
    /// # Errors
    /// [`LockLost`], with the reason.
    pub fn check(&self) -> Result<(), LockLost> {
        self.lease.check()
    }

    /// Returns a handle that waits for the end of the lease, on any thread.
    ///
    /// ```
    /// # use std::sync::Arc;
    /// # use std::sync::atomic::{AtomicBool, Ordering};
    /// # use redlock_blocking::{Lease, LeaseEnd};
    /// # fn example(lease: Lease, must_stop: Arc<AtomicBool>) {
    /// let lost = lease.lost();
    /// std::thread::spawn(move || {
    ///     if let LeaseEnd::Lost(reason) = lost.wait() {
    ///         eprintln!("stopping: {reason}");
    ///         must_stop.store(true, Ordering::Relaxed);
    ///     }
    /// });
    /// # }
    /// ```
    ///
    /// An expiry is noticed at once, even if no node can be reached. A key that was deleted is
    /// noticed only by the next renewal, extension or release.
    pub fn lost(&self) -> Lost {
        Lost::new([self.lease.lost()])
    }

    /// Sets the ttl of the lease, starting now, and that of later automatic renewals.
    ///
    /// It does not add to the time that is left: with 10 s left, `extend` with 2 s leaves 2 s.
    ///
    /// # Errors
    /// - [`Error::NotExtended`] if too few nodes replied. The lease is still held until its old
    ///   end, or until the new one if that is earlier.
    /// - [`Error::LockLost`] if the lease is lost.
    /// - [`Error::Config`] if the ttl is out of bounds, and [`Error::ExtensionPending`] while
    ///   another thread extends the lease. Nothing is sent then.
    /// - [`Error::NoRuntime`] in a forked child.
    pub fn extend(&self, ttl: Duration) -> Result<(), Error> {
        wait(|| self.lease.extend(ttl))
    }

    /// Releases the lease, and returns as soon as the result is certain.
    ///
    /// # Errors
    /// - [`Error::LockLost`] if the lease had ended before. Another client may have held it
    ///   meanwhile.
    /// - [`Error::NotReleased`] if too few nodes have confirmed it. The key expires there with its
    ///   ttl.
    /// - [`Error::NoRuntime`] in a forked child. The parent still holds the lease.
    pub fn release(self) -> Result<(), Error> {
        wait(|| self.lease.release())
    }

    /// The fencing token, if the lock takes one. The protected resource should refuse older tokens.
    #[must_use]
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.lease.fencing_token()
    }

    /// Returns the fencing token, for code that must not go on without one. Needs no network.
    ///
    /// # Errors
    /// [`Error::Config`] if the lock has neither [`fencing`](crate::Lock::fencing) nor
    /// [`shared_fencing`](crate::Lock::shared_fencing). On etcd each lease has a token.
    pub fn require_fencing_token(&self) -> Result<FencingToken, Error> {
        self.lease.require_fencing_token()
    }

    /// Whether the lease is held. Reads the clock and needs no network.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.lease.is_valid()
    }

    /// How long the lease is still held if it is not renewed; zero if it is lost. Reads the clock
    /// and needs no network.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        self.lease.valid_for()
    }

    /// Ends the lease here, and keeps the resource locked for `span`, starting now. Within that
    /// time another process can [take it over](crate::Lock::take_over) with the ticket.
    ///
    /// # Errors
    /// Those of [`extend`](Self::extend), and [`Error::Config`] for a lease on several resources,
    /// or with `hold_at_least`. After any error the lease is released.
    pub fn hand_over(self, span: Duration) -> Result<Ticket, Error> {
        wait(|| self.lease.hand_over(span))
    }

    /// The resource, which is the key in Redis. Of several resources it is the first by name.
    #[must_use]
    pub fn resource(&self) -> &str {
        self.lease.resource()
    }

    /// All resources of the lease, in the order of their names.
    #[must_use]
    pub fn resources(&self) -> &[Arc<str>] {
        self.lease.resources()
    }

    /// The value of the key in Redis, or with a label the start of it. Another program can use it
    /// to release the lease.
    #[must_use]
    pub fn token(&self) -> Token {
        self.lease.token()
    }

    pub(crate) fn run_and_release<T>(
        self,
        work: impl FnOnce(&Self) -> T,
    ) -> Result<T, RunError<T>> {
        let done = work(&self);
        match self.release() {
            Err(Error::LockLost(lost)) => Err(RunError::LostMeanwhile { lost, done }),
            // The work was done under the lease, even if its release failed.
            Ok(()) | Err(_) => Ok(done),
        }
    }
}
