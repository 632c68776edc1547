//! Several resources: all of them ([`Locks`]), or one of them ([`AnyLock`]).

mod acquire_all;
mod acquire_any;
mod any;
mod leases;
pub mod parts;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, slice};

use redlock_core::{AlreadyHeld, ConfigError, Error, printable};
use thiserror::Error as ThisError;

use self::acquire_all::{acquire_all, max_retry_time};
pub use self::any::AnyLock;
pub use self::leases::Leases;
use crate::api::lock::Lock;
use crate::api::lock::repeat::Repeated;
use crate::api::lock::repeat_rules::Try;
use crate::lease::LoggedCauses;
use crate::runtime::{Runtime, cooperative};
use crate::wait::AcquireMode;

/// Acquires the leases of several locks: all of them, or none. Cheap to clone.
///
/// The locks may belong to different managers, and each keeps its own settings: ttl, renewal,
/// fencing. They are called *parts*, and are numbered from 0 in the given order.
///
/// Callers may name the same locks in any order without a deadlock. Free locks take one round trip.
/// Under contention, all callers take them in the order of their names. A caller that has some of
/// them waits for the next at most one and a half `retry_delay`. Then it releases what it has, and
/// waits for that lock while it holds nothing. If that happens again and again, it waits longer, up
/// to a tenth of the shortest ttl. If the next lock never becomes free within that time, the
/// acquire fails.
///
/// Locks with the same resource are taken in the order of the addresses of their nodes. Spell these
/// alike in all programs, or callers hold each other up for seconds.
///
/// ```
/// # use std::time::Duration;
/// # use redlock_driver::{Error, Locks, Manager, Runtime};
/// # async fn example<R: Runtime>(payments: Manager<R>, warehouse: Manager<R>) -> Result<(), Error> {
/// let both = Locks::new([
///     payments.lock("order:7"),
///     warehouse.lock("order:7").shared_fencing("orders:fence"),
/// ]);
/// let leases = both.acquire_within(Duration::from_secs(5)).await?;
/// let fencing_token = leases[1].fencing_token();
/// leases.run(async { /* work that is dropped if one of the leases is lost */ }).await?;
/// leases.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "this locks nothing until you call a method such as `run` or `acquire`"]
pub struct Locks<R> {
    parts: Arc<[Lock<R>]>,
}

impl<R: Runtime> Locks<R> {
    /// Combines these locks. Nothing is sent yet. Locks that cannot be combined are reported by the
    /// acquire.
    pub fn new(locks: impl IntoIterator<Item = Lock<R>>) -> Self {
        let locks: Vec<_> = locks.into_iter().collect();
        let is_shared = find_shared_counters(&locks);

        let mut parts = Vec::with_capacity(locks.len());
        for (lock, is_shared) in locks.into_iter().zip(is_shared) {
            if is_shared {
                parts.push(lock.infer_shared_counter());
            } else {
                parts.push(lock);
            }
        }

        Self {
            parts: parts.into(),
        }
    }

    /// Acquires all leases. It waits for about as long as the most patient lock would alone, with
    /// its configured attempts.
    ///
    /// # Cancel safety
    /// The future may be dropped at any point. Leases that it has acquired are released in the
    /// background.
    ///
    /// # Errors
    /// A [`PartError`], which names the lock and has the error of its [`acquire`](Lock::acquire).
    /// No lease is held then. Nothing was sent if it contains
    /// - [`Error::Config`] or [`Error::FencingUnsupported`]: there is no lock, or one has settings
    ///   that cannot work. The fencing key of one lock must not be a resource of another lock of
    ///   the same manager. That cannot be checked between two managers of the same servers.
    /// - [`Error::AlreadyHeld`]: the same resource of one manager is given twice, so the second lock
    ///   would wait for the first.
    ///
    /// [`Error::AlreadyHeld`]: redlock_core::Error::AlreadyHeld
    /// [`Error::Config`]: redlock_core::Error::Config
    /// [`Error::FencingUnsupported`]: redlock_core::Error::FencingUnsupported
    pub async fn acquire(&self) -> Result<Leases<R>, PartError> {
        let logged = LoggedCauses::default();
        let make_try = |next: Try| self.acquire_in(next.mode(), &logged);

        // A call that waits in a line has settled a split vote there.
        let contended = |failed: &PartError| match self.parts.get(failed.part) {
            Some(part) if max_retry_time(&self.parts).is_zero() => slice::from_ref(part),
            _ => &[],
        };
        let call = Repeated::new(&self.parts, Duration::ZERO);
        let call = call.run(PartError::error_mut, contended, make_try);
        Lock::counted(&self.parts, PartError::error_mut, call).await
    }

    /// Acquires all leases with one attempt for each.
    ///
    /// If several callers ask at the same moment, each may get only some of the leases, and then
    /// all of them fail. If one of them must get all, use [`acquire_within`](Self::acquire_within).
    ///
    /// # Cancel safety
    /// As for [`acquire`](Self::acquire).
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire).
    pub async fn try_acquire(&self) -> Result<Leases<R>, PartError> {
        self.acquire_within(Duration::ZERO).await
    }

    /// Acquires all leases, and tries for this long. With zero it makes one attempt for each.
    ///
    /// # Cancel safety
    /// As for [`acquire`](Self::acquire). A call that is dropped loses its place in the line: see
    /// [`Lock::acquire_within`].
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire).
    pub async fn acquire_within(&self, patience: Duration) -> Result<Leases<R>, PartError> {
        let logged = LoggedCauses::default();
        let call = self.acquire_in(AcquireMode::Within(patience), &logged);
        Lock::counted(&self.parts, PartError::error_mut, call).await
    }

    /// Checks the locks, and acquires all of them.
    async fn acquire_in(
        &self,
        mode: AcquireMode,
        logged: &LoggedCauses,
    ) -> Result<Leases<R>, PartError> {
        let call = pin!(async {
            self.check()?;
            acquire_all(&self.parts, mode, logged).await
        });

        cooperative(call).await
    }

    /// Acquires all leases, runs `work` while they are held, and releases them, whatever the work
    /// returns.
    ///
    /// If one of the leases is lost, the work is dropped at an await point. A release that reached
    /// too few nodes is only logged, because the leases were held until the work had ended.
    ///
    /// Write the work as an async closure (`async |leases| ..`), as for [`Lock::run`].
    ///
    /// # Cancel safety
    /// Dropping the future drops the work, and releases the leases in the background. What the work
    /// has started elsewhere goes on without the leases, such as a request, a child process or a
    /// task: see [`Lock::run`].
    ///
    /// # Errors
    /// - [`LocksRunError::Lease`], as for [`acquire`](Self::acquire), or with [`Error::LockLost`]
    ///   if a lease was lost before the work had ended.
    /// - [`LocksRunError::LostMeanwhile`], with the result of the work, if the release found that a
    ///   lease was already lost.
    ///
    /// [`Error::LockLost`]: redlock_core::Error::LockLost
    pub async fn run<T>(
        &self,
        work: impl AsyncFnOnce(&Leases<R>) -> T,
    ) -> Result<T, LocksRunError<T>> {
        self.acquire().await?.run_and_release(work).await
    }

    /// Does what [`run`](Self::run) does, but waits for the leases as
    /// [`acquire_within`](Self::acquire_within) does. `patience` does not limit the work.
    ///
    /// # Cancel safety
    /// As for [`run`](Self::run).
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub async fn run_within<T>(
        &self,
        patience: Duration,
        work: impl AsyncFnOnce(&Leases<R>) -> T,
    ) -> Result<T, LocksRunError<T>> {
        self.acquire_within(patience)
            .await?
            .run_and_release(work)
            .await
    }

    /// Refuses what cannot work, before anything is sent.
    fn check(&self) -> Result<(), PartError> {
        if self.parts.is_empty() {
            let error = ConfigError::Zero {
                field: "the number of locks",
            };
            return Err(parts::common_error(error.into()));
        }

        // The locks of one manager share its acquirer, so that address identifies the manager.
        let manager = |lock: &Lock<R>| std::ptr::from_ref(lock.acquirer());

        // The first part that has each resource of each manager.
        let mut first_parts = BTreeMap::new();
        for (part, lock) in self.parts.iter().enumerate() {
            for resource in lock.resources() {
                first_parts
                    .entry((manager(lock), &**resource))
                    .or_insert(part);
            }
        }

        for (part, lock) in self.parts.iter().enumerate() {
            let refused = |error| PartError::new(part, lock.resource(), error);
            lock.config().map_err(refused)?;

            // If a fencing counter had the key of a resource, that resource would stay locked,
            // because a counter never expires.
            if let Some(key) = lock.counter()
                && first_parts.contains_key(&(manager(lock), key))
            {
                let error = ConfigError::FencingKeyIsResource { key: key.into() };
                return Err(refused(error.into()));
            }

            // If an earlier part has the same resource, this one would wait for it.
            for resource in lock.resources() {
                if first_parts.get(&(manager(lock), &**resource)) != Some(&part) {
                    return Err(refused(AlreadyHeld.into()));
                }
            }
        }

        Ok(())
    }
}

/// Returns for each lock whether another one has its fencing counter, on the same nodes.
fn find_shared_counters<R: Runtime>(locks: &[Lock<R>]) -> Vec<bool> {
    let mut first_users = BTreeMap::new();
    let mut is_shared = vec![false; locks.len()];

    for (part, lock) in locks.iter().enumerate() {
        let Some(counter) = lock.counter() else {
            continue;
        };

        let first = *first_users.entry((lock.nodes(), counter)).or_insert(part);
        if first != part {
            is_shared[first] = true;
            is_shared[part] = true;
        }
    }
    is_shared
}

impl<R> fmt::Debug for Locks<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Locks").field(&self.parts).finish()
    }
}

/// An error of one part of [`Locks`] or [`Leases`]. Converts into an [`Error`] with `?`.
#[derive(Clone, Debug, PartialEq, ThisError)]
#[non_exhaustive]
#[error("{}{error}", prefix(.resource))]
pub struct PartError {
    /// The number of the lock, from 0, in the order given to [`Locks::new`](crate::Locks::new).
    pub part: usize,
    /// The resource of that lock.
    pub resource: Arc<str>,
    /// What has failed there.
    pub error: Error,
}

impl PartError {
    fn new(part: usize, resource: &str, error: Error) -> Self {
        Self {
            part,
            resource: resource.into(),
            error,
        }
    }

    const fn error_mut(&mut self) -> &mut Error {
        &mut self.error
    }
}

fn prefix(resource: &str) -> String {
    if resource.is_empty() {
        String::new()
    } else {
        format!("{}: ", printable(resource))
    }
}

impl From<PartError> for Error {
    fn from(error: PartError) -> Self {
        error.error
    }
}

/// Why [`Locks::run`](crate::Locks::run) has no plain result. Converts into an [`Error`] with `?`.
///
/// If `?` into another error does not compile, write `.map_err(PartError::from)?`.
/// [`RunError`](crate::RunError) says why.
#[derive(Clone, PartialEq, ThisError)]
#[non_exhaustive]
pub enum LocksRunError<T> {
    /// The leases were not acquired, so the work did not run; or one was lost before the work had
    /// ended, as for [`RunError::Lease`](crate::RunError::Lease).
    #[error(transparent)]
    Lease(#[from] PartError),
    /// The work has finished, but the release found that a lease was lost before. Another client
    /// may have held it meanwhile.
    #[error("the work has finished, but {lost}")]
    LostMeanwhile {
        /// Which lease was lost, and why.
        lost: PartError,
        /// What the work returned. This may be an error of its own.
        done: T,
    },
}

/// Leaves out the value of the work, so that `?` and `unwrap` need no `Debug` for it.
impl<T> fmt::Debug for LocksRunError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lease(error) => f.debug_tuple("Lease").field(error).finish(),
            Self::LostMeanwhile { lost, .. } => f
                .debug_struct("LostMeanwhile")
                .field("lost", lost)
                .finish_non_exhaustive(),
        }
    }
}

impl<T> From<LocksRunError<T>> for PartError {
    fn from(error: LocksRunError<T>) -> Self {
        match error {
            LocksRunError::Lease(error) | LocksRunError::LostMeanwhile { lost: error, .. } => error,
        }
    }
}

impl<T> From<LocksRunError<T>> for Error {
    fn from(error: LocksRunError<T>) -> Self {
        PartError::from(error).into()
    }
}
