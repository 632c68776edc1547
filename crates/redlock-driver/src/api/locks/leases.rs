//! The leases of several locks, held together.

use std::fmt;
use std::future::{Future, poll_fn};
use std::ops::Index;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{Either, select};
use redlock_core::LockLost;

use super::{LocksRunError, PartError, parts};
use crate::api::lease::Lease;
use crate::lease::WorkPause;
use crate::runtime::{Runtime, cooperative};

/// The leases of several locks, held together. They count as held while each of them is.
///
/// `leases[0]` is the lease of the first lock. Iterate over `&leases` to look at each of them, or
/// over `leases` to keep or release them one by one.
///
/// Dropping it releases all leases in the background, as for a single [`Lease`].
#[must_use = "leases that are dropped are released at once"]
pub struct Leases<R: Runtime> {
    /// At least one.
    parts: Vec<Lease<R>>,
}

impl<R: Runtime> Leases<R> {
    pub(super) const fn new(parts: Vec<Lease<R>>) -> Self {
        Self { parts }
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
        parts::valid_for(self.iter())
    }

    /// Fails if one of the leases is lost. Call `leases.check()?` between the steps of work that
    /// computes. Reads the clock and needs no network.
    ///
    /// # Errors
    /// A [`PartError`] with [`Error::LockLost`], for the first lease that is lost.
    ///
    /// [`Error::LockLost`]: redlock_core::Error::LockLost
    pub fn check(&self) -> Result<(), PartError> {
        parts::check(self)
    }

    /// Returns a future that resolves when the first of the leases is lost, with a [`PartError`]
    /// that names it and contains [`Error::LockLost`]. It never resolves if the leases are released
    /// first. It does not keep them alive.
    ///
    /// The others stay held. Drop or release them soon.
    ///
    /// [`Error::LockLost`]: redlock_core::Error::LockLost
    pub fn lost(&self) -> impl Future<Output = PartError> + Send + 'static + use<R> {
        let mut parts: Vec<_> = self
            .parts
            .iter()
            .map(|lease| (Box::<str>::from(lease.resource()), lease.lost()))
            .collect();

        poll_fn(move |cx| {
            for (part, (resource, lost)) in parts.iter_mut().enumerate() {
                if let Poll::Ready(reason) = lost.poll_unpin(cx) {
                    return Poll::Ready(PartError::new(part, resource, LockLost { reason }.into()));
                }
            }
            Poll::Pending
        })
    }

    /// Runs `work` while all leases are held. If one is lost, the work is dropped at an await
    /// point.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work. The leases stay as they are. What the work has started
    /// elsewhere goes on, such as a request, a child process or a task: see
    /// [`Lock::run`](crate::Lock::run).
    ///
    /// # Errors
    /// A [`PartError`] with [`Error::LockLost`] if a lease was lost before the work had ended, or
    /// at the same moment.
    ///
    /// [`Error::LockLost`]: redlock_core::Error::LockLost
    pub fn run<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, PartError>> {
        // An `async fn` would hold the work twice: as its argument, and where it is pinned.
        let mut work = Box::pin(work);
        async move { self.run_pinned(work.as_mut()).await }
    }

    async fn run_pinned<T>(
        &self,
        mut work: Pin<&mut impl Future<Output = T>>,
    ) -> Result<T, PartError> {
        let mut pause = WorkPause::default();
        let leases = self.parts.iter().map(Lease::inner);
        let work = poll_fn(move |cx| match leases.clone().next() {
            Some(first) => {
                pause.poll_work(cx, first.runtime().now(), leases.clone(), work.as_mut())
            }
            None => work.as_mut().poll(cx),
        });

        let call = pin!(async {
            // The loss is polled first: work that ends together with a lease was not done in time.
            match select(pin!(self.lost()), work).await {
                Either::Left((lost, _)) => Err(lost),
                // The work may have blocked for longer than the leases were valid.
                Either::Right((done, _)) => self.check().map(|()| done),
            }
        });

        cooperative(call).await
    }

    /// Sets the ttl of all leases, starting now, and that of later automatic renewals.
    ///
    /// If this fails for some of them, the others are extended all the same.
    ///
    /// # Cancel safety
    /// As for [`Lease::extend`].
    ///
    /// # Errors
    /// The worst error of [`Lease::extend`] and its part: a loss before all others. Nothing is sent
    /// if the ttl is out of bounds for one of the leases.
    pub async fn extend(&self, ttl: Duration) -> Result<(), PartError> {
        let call = parts::extend(self.iter().collect(), ttl);
        cooperative(pin!(call)).await
    }

    /// Releases all leases, and returns when the result of each is certain. From the first poll on,
    /// none of them is held.
    ///
    /// # Cancel safety
    /// Dropping the future releases the leases too, even before the first poll.
    ///
    /// # Errors
    /// The worst error of [`Lease::release`] and its part: a loss before all others. The other
    /// leases are released all the same.
    pub async fn release(self) -> Result<(), PartError> {
        parts::release(self.parts).await
    }

    /// Iterates over the leases, in the order of their locks.
    pub fn iter(&self) -> std::slice::Iter<'_, Lease<R>> {
        self.parts.iter()
    }

    /// Runs `work` while all leases are held, and releases them, whatever the work returns.
    pub(super) async fn run_and_release<T>(
        self,
        work: impl AsyncFnOnce(&Self) -> T,
    ) -> Result<T, LocksRunError<T>> {
        let done = {
            let work = pin!(work(&self));
            self.run_pinned(work).await?
        };

        parts::run_result(done, self.release().await)
    }
}

impl<R: Runtime> Index<usize> for Leases<R> {
    type Output = Lease<R>;

    fn index(&self, part: usize) -> &Lease<R> {
        &self.parts[part]
    }
}

impl<R: Runtime> IntoIterator for Leases<R> {
    type Item = Lease<R>;
    type IntoIter = std::vec::IntoIter<Lease<R>>;

    fn into_iter(self) -> Self::IntoIter {
        self.parts.into_iter()
    }
}

impl<'a, R: Runtime> IntoIterator for &'a Leases<R> {
    type Item = &'a Lease<R>;
    type IntoIter = std::slice::Iter<'a, Lease<R>>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<R: Runtime> fmt::Debug for Leases<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Leases").field(&self.parts).finish()
    }
}
