//! Gives the managers of all adapters one interface, so that the same sequences run on each.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use redlock_driver::{Error, Renewal};
use redlock_tests::harness::{HANG_LIMIT, unique};

/// A manager. The futures of `redlock-blocking` block in their first poll.
pub(super) trait Client: Send + Sync {
    fn acquire(&self, target: &Target, method: Method) -> Reply<'_, Box<dyn Held>>;

    /// Calls `run` with work that yields once, unless it blocks.
    fn run(&self, resource: &Arc<str>) -> Reply<'_, ()>;

    fn has_holder(&self, resource: &Arc<str>) -> Reply<'_, bool>;

    /// Claims the only item of a new queue. Returns `None` if the nodes support no queue.
    fn claim(&self) -> BoxFuture<'_, Option<Box<dyn Shared>>>;

    /// Sets a listener that does nothing. With one, a lease handles each event outside its mutex.
    fn listen(&self);
}

/// A `Lease`, `Leases` or a `Claim`, as the callers that share it use it.
pub(super) trait Shared: Send + Sync {
    fn extend(&self) -> Reply<'_, ()>;

    fn is_held(&self) -> bool;
}

/// A `Lease`, or the `Leases` of `Locks`.
pub(super) trait Held: Shared {
    fn resources(&self) -> Vec<Arc<str>>;

    fn release(self: Box<Self>) -> Reply<'static, ()>;
}

pub(super) type Reply<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// What a caller locks.
#[derive(Clone, Debug)]
pub(super) enum Target {
    One(Arc<str>),
    /// With a label, and with renewals so frequent that a drop often meets one.
    Renewed(Arc<str>),
    Fenced(Arc<str>),
    All([Arc<str>; 2]),
    Any([Arc<str>; 2]),
    Locks([Arc<str>; 2]),
}

/// The method by which a caller acquires.
#[derive(Clone, Copy, Debug)]
pub(super) enum Method {
    TryAcquire,
    Acquire,
    AcquireWithin,
}

/// Longer than any test, so that no key disappears without its delete.
pub(super) const TTL: Duration = Duration::from_secs(3_600);

const RENEWAL: Renewal = Renewal::Every(Duration::from_millis(1));

/// Calls the method of a `Lock`, an `AnyLock` or `Locks`.
macro_rules! acquire {
    ($lock:expr, $method:expr $(, $await:tt)?) => {
        match $method {
            Method::TryAcquire => $lock.try_acquire()$(.$await)?,
            Method::Acquire => $lock.acquire()$(.$await)?,
            Method::AcquireWithin => $lock.acquire_within(HANG_LIMIT)$(.$await)?,
        }
    };
}

/// Implements [`Shared`] for a type. `to_error` converts the error of its `extend`.
macro_rules! shared {
    ($held:ty, $to_error:expr $(, $await:tt)?) => {
        impl Shared for $held {
            fn extend(&self) -> Reply<'_, ()> {
                Box::pin(async move { self.extend(TTL)$(.$await)?.map_err($to_error) })
            }

            fn is_held(&self) -> bool {
                self.check().is_ok() && self.is_valid()
            }
        }
    };
}

/// Implements the traits for the types of an adapter. Its methods are awaited if `await` follows.
macro_rules! adapter {
    ($adapter:ident, $work:expr $(, $await:tt)?) => {
        impl Client for $adapter::Manager {
            fn acquire(&self, target: &Target, method: Method) -> Reply<'_, Box<dyn Held>> {
                let target = target.clone();
                Box::pin(async move {
                    let lock = match target {
                        Target::One(name) => self.lock(name),
                        Target::Renewed(name) => self.lock(name).label("test").auto_renew(RENEWAL),
                        Target::Fenced(name) => {
                            let counter = format!("{name}:fence");
                            self.lock(name).fencing(counter)
                        }
                        Target::All(names) => self.lock_all(names),
                        Target::Any(names) => {
                            let any = self.lock_any(names);
                            let lease = acquire!(any, method $(, $await)?)?;
                            return Ok(Box::new(lease) as _);
                        }
                        Target::Locks(names) => {
                            let locks = $adapter::Locks::new(names.map(|name| self.lock(name)));
                            let leases = acquire!(locks, method $(, $await)?);
                            let leases = leases.map_err(|part| part.error)?;
                            return Ok(Box::new(leases) as _);
                        }
                    };

                    let lease = acquire!(lock, method $(, $await)?)?;
                    Ok(Box::new(lease) as _)
                })
            }

            fn run(&self, resource: &Arc<str>) -> Reply<'_, ()> {
                let lock = self.lock(Arc::clone(resource));
                Box::pin(async move { Ok(lock.run($work)$(.$await)? ?) })
            }

            fn has_holder(&self, resource: &Arc<str>) -> Reply<'_, bool> {
                let resource = Arc::clone(resource);
                Box::pin(async move { Ok(self.holder(resource)$(.$await)? ?.is_some()) })
            }

            fn claim(&self) -> BoxFuture<'_, Option<Box<dyn Shared>>> {
                Box::pin(async move {
                    let queue = match $adapter::claims::Claims::new(self, unique("queue")) {
                        Err(redlock_claims::Error::NoServer) => return None,
                        queue => queue.unwrap(),
                    };

                    queue.add("item", "")$(.$await)?.unwrap();
                    let claim = queue.try_claim()$(.$await)?.unwrap();
                    Some(Box::new(claim.unwrap()) as _)
                })
            }

            fn listen(&self) {
                assert!(self.set_listener(|_, _| ()));
            }
        }

        shared!($adapter::Lease, |error| error $(, $await)?);
        shared!($adapter::Leases, |part| part.error $(, $await)?);
        shared!($adapter::claims::Claim, |error| error $(, $await)?);

        impl Held for $adapter::Lease {
            fn resources(&self) -> Vec<Arc<str>> {
                self.resources().to_vec()
            }

            fn release(self: Box<Self>) -> Reply<'static, ()> {
                Box::pin(async move { (*self).release()$(.$await)? })
            }
        }

        impl Held for $adapter::Leases {
            fn resources(&self) -> Vec<Arc<str>> {
                self.iter().map(|lease| lease.resource().into()).collect()
            }

            fn release(self: Box<Self>) -> Reply<'static, ()> {
                Box::pin(async move { (*self).release()$(.$await)?.map_err(|part| part.error) })
            }
        }
    };
}

adapter!(
    redlock_tokio,
    async |_| smol::future::yield_now().await,
    await
);
adapter!(
    redlock_smol,
    async |_| smol::future::yield_now().await,
    await
);
adapter!(
    redlock_async_std,
    async |_| smol::future::yield_now().await,
    await
);
adapter!(redlock_blocking, |_| ());
