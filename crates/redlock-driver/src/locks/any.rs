//! One of several resources.

use std::fmt;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::FixedState;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use redlock_core::{Config, ConfigBuilder, ConfigError, Error, NotAcquired, Renewal};

use crate::lease::{Lease, RunError};
use crate::lock::Lock;
use crate::runtime::Runtime;

/// Acquires a lease on one of several resources, whichever is free. [`Lease::resource`] says which. Cheap to clone.
///
/// Use it to limit how many tasks do something at the same time: with three resources, three tasks. Each lease is an
/// ordinary one, so this is as safe on several nodes as on one, and an ordinary [`Lock`] on one of the resources
/// excludes it.
///
/// If several resources are released at the same moment, a waiting caller may acquire more than one of them, and
/// releases the others at once.
///
/// The settings start as those of the manager. Invalid settings are reported by the acquire, before anything is sent.
///
/// ```
/// # use std::time::Duration;
/// # use redlock_driver::{Error, Manager, Renewal, Runtime};
/// # async fn example<R: Runtime>(manager: Manager<R>) -> Result<(), Error> {
/// let gpu = manager.lock_any(["gpu:0", "gpu:1", "gpu:2"]).auto_renew(Renewal::ThirdOfTtl);
/// let lease = gpu.acquire_within(Duration::from_secs(60)).await?;
/// println!("training on {}", lease.resource());
/// lease.release().await?;
/// # Ok(())
/// # }
/// ```
pub struct AnyLock<R> {
    /// A lock for each resource, all with the same settings.
    locks: Vec<Lock<R>>,
}

/// Settings.
impl<R: Runtime> AnyLock<R> {
    /// Combines locks with the same settings. A resource that is given twice counts once.
    pub(crate) fn new(locks: impl Iterator<Item = Lock<R>>) -> Self {
        let mut different: Vec<Lock<R>> = Vec::new();
        for lock in locks {
            if !different.iter().any(|other| other.resource() == lock.resource()) {
                different.push(lock);
            }
        }
        Self { locks: different }
    }

    /// Sets the time after which a lease expires if it is not renewed.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        self.configure(|settings| settings.ttl(ttl))
    }

    /// Renews the lease automatically while it is held, as [`Lock::auto_renew`] does.
    #[must_use]
    pub fn auto_renew(self, renewal: impl Into<Renewal>) -> Self {
        self.configure(|settings| settings.auto_renew(renewal))
    }

    /// Takes a fencing token with each lease, as [`Lock::fencing`] does. All resources share the counter at `key`. An
    /// ordinary lock on one of them must use the same counter. The key must not be one of the resources, and on a
    /// cluster it must be in the slot of each.
    ///
    /// On several nodes, prefer [`shared_fencing`](Self::shared_fencing).
    #[must_use]
    pub fn fencing(self, key: impl Into<Arc<str>>) -> Self {
        let key = key.into();
        self.map(|lock| lock.fencing(Arc::clone(&key)))
    }

    /// Does what [`fencing`](Self::fencing) does, but acquires of the other resources cannot make this one fail. See
    /// [`Lock::shared_fencing`].
    #[must_use]
    pub fn shared_fencing(self, key: impl Into<Arc<str>>) -> Self {
        let key = key.into();
        self.map(|lock| lock.shared_fencing(Arc::clone(&key)))
    }

    /// Stores this text, the host, the process id and the time with each lease. See [`Lock::label`].
    #[must_use]
    pub fn label(self, label: impl Into<Arc<str>>) -> Self {
        let label = label.into();
        self.map(|lock| lock.label(Arc::clone(&label)))
    }

    /// Changes any of the settings.
    #[must_use]
    pub fn configure(self, change: impl FnOnce(ConfigBuilder) -> ConfigBuilder) -> Self {
        let Some(settings) = self.locks.first().map(|lock| change(lock.settings().clone())) else {
            return self;
        };
        self.map(|lock| lock.configure(|_| settings.clone()))
    }

    fn map(self, change: impl FnMut(Lock<R>) -> Lock<R>) -> Self {
        Self { locks: self.locks.into_iter().map(change).collect() }
    }
}

/// Acquiring leases.
impl<R: Runtime> AnyLock<R> {
    /// Acquires a lease on one of the resources. If all are taken, it waits for the first that is released, with the
    /// configured number of attempts for each.
    ///
    /// # Cancel safety
    /// As for [`Lock::acquire`].
    ///
    /// # Errors
    /// As for [`Lock::acquire`], and [`Error::Config`] if there is no resource. [`NotAcquired::is_taken`] is true only
    /// if all resources are taken.
    pub async fn acquire(&self) -> Result<Lease<R>, Error> {
        match self.try_acquire().await {
            Err(Error::NotAcquired(_)) if self.config()?.attempts().get() > 1 => self.first_of(None).await,
            acquired => acquired,
        }
    }

    /// Acquires a lease on one of the resources. It makes one attempt for each of them, in random order, until one
    /// succeeds.
    ///
    /// # Cancel safety
    /// As for [`Lock::acquire`].
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire).
    pub async fn try_acquire(&self) -> Result<Lease<R>, Error> {
        self.config()?;
        let mut failures = Failures::default();
        for lock in self.shuffled()? {
            match lock.try_acquire().await {
                Err(Error::NotAcquired(failure)) => {
                    // The others have the same nodes. Each of them could take a whole operation timeout.
                    let is_hopeless = failure.is_unreachable() && !lock.is_on_cluster();
                    failures.add(failure);
                    if is_hopeless {
                        break;
                    }
                }
                acquired => return acquired,
            }
        }
        Err(failures.into_error())
    }

    /// Acquires a lease on one of the resources. If all are taken, it waits this long for the first that is released.
    /// With zero it makes one attempt for each.
    ///
    /// # Cancel safety
    /// As for [`Lock::acquire`].
    ///
    /// # Errors
    /// As for [`acquire`](Self::acquire).
    pub async fn acquire_within(&self, patience: Duration) -> Result<Lease<R>, Error> {
        let Some(clock) = self.locks.first().map(Lock::runtime) else { return self.try_acquire().await };
        let end = clock.now().saturating_add(patience);
        match self.try_acquire().await {
            Err(Error::NotAcquired(failure)) => match end.saturating_since(clock.now()) {
                Duration::ZERO => Err(failure.into()),
                left => self.first_of(Some(left)).await,
            },
            acquired => acquired,
        }
    }

    /// Acquires a lease on one of the resources, runs `work` while it is held, and releases it, as [`Lock::run`] does.
    ///
    /// # Cancel safety
    /// As for [`Lock::run`].
    ///
    /// # Errors
    /// As for [`Lock::run`].
    pub async fn run<T>(&self, work: impl AsyncFnOnce(&Lease<R>) -> T) -> Result<T, RunError<T>> {
        self.acquire().await?.run_and_release(work).await
    }

    /// The resources, without those that were given twice.
    pub fn resources(&self) -> impl Iterator<Item = &str> {
        self.locks.iter().map(Lock::resource)
    }

    /// The settings, if they are valid for all resources.
    ///
    /// # Errors
    /// Those of an acquire for invalid settings.
    pub fn config(&self) -> Result<&Config, Error> {
        self.locks.iter().try_for_each(|lock| lock.config().map(|_| ()))?;
        self.locks.first().ok_or_else(no_resource)?.config()
    }

    /// Waits for all resources at the same time, and keeps the first lease. Others that come at the same moment are
    /// dropped. This is only for resources that are taken: it would acquire all that are free.
    async fn first_of(&self, patience: Option<Duration>) -> Result<Lease<R>, Error> {
        let acquire = |lock: Lock<R>| async move {
            match patience {
                None => lock.acquire().await,
                Some(patience) => lock.acquire_within(patience).await,
            }
        };
        let mut acquires: FuturesUnordered<_> = self.shuffled()?.into_iter().map(acquire).collect();
        let mut failures = Failures::default();
        while let Some(acquired) = acquires.next().await {
            match acquired {
                Err(Error::NotAcquired(failure)) => failures.add(failure),
                acquired => return acquired,
            }
        }
        Err(failures.into_error())
    }

    /// The locks in random order, so that callers do not all ask for the same resource first.
    fn shuffled(&self) -> Result<Vec<Lock<R>>, Error> {
        let runtime = self.locks.first().ok_or_else(no_resource)?.runtime();
        let random = FixedState::with_seed(runtime.random_seed()?);
        let mut locks = self.locks.clone();
        locks.sort_by_cached_key(|lock| random.hash_one(lock.resource()));
        Ok(locks)
    }
}

/// The failure to report if no resource was acquired: the first that is not because another client has the resource.
#[derive(Default)]
struct Failures {
    reported: Option<NotAcquired>,
}

impl Failures {
    fn add(&mut self, failure: NotAcquired) {
        if self.reported.as_ref().is_none_or(NotAcquired::is_taken) {
            self.reported = Some(failure);
        }
    }

    fn into_error(self) -> Error {
        self.reported.map_or_else(no_resource, Error::from)
    }
}

fn no_resource() -> Error {
    ConfigError::Zero { field: "the number of resources" }.into()
}

impl<R> Clone for AnyLock<R> {
    fn clone(&self) -> Self {
        Self { locks: self.locks.clone() }
    }
}

impl<R> fmt::Debug for AnyLock<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AnyLock").field(&self.locks).finish()
    }
}
