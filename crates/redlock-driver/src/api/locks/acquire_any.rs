//! Acquires a lease on one of several resources.

use std::future::{pending, poll_fn};
use std::hash::BuildHasher as _;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use foldhash::quality::FixedState;
use futures_util::future::{Either, maybe_done, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use redlock_core::{Config, ConfigError, Error, Instant, NotAcquired, NotAcquiredReason};

use crate::api::lease::Lease;
use crate::api::lock::Lock;
use crate::runtime::{Runtime, timeout};
use crate::wait::{AcquireMode, PoolKey, PoolMember};

/// One call of an [`AnyLock`](super::AnyLock).
pub(super) struct Choice<'a, R> {
    /// At least one, in the order of `key`.
    pub(super) locks: &'a [Lock<R>],
    pub(super) key: &'a PoolKey,
    pub(super) config: &'a Config,
    pub(super) runtime: &'a R,
    pub(super) mode: AcquireMode,
    pub(super) begun: Instant,
    pub(super) seed: u64,
}

impl<R: Runtime> Choice<'_, R> {
    pub(super) async fn acquire(&self) -> Result<Lease<R>, Error> {
        if self.patience().is_zero() {
            // Locks whose resource is known to be in use are tried last.
            let mut locks = self.shuffled();
            locks.sort_by_cached_key(|lock| lock.is_contended(self.begun));
            return self
                .try_each(locks)
                .await
                .map_err(|error| error.unwrap_or_else(no_resource));
        }
        let acquired = if self.locks.len() <= MAX_LINES {
            self.wait_for_each().await
        } else {
            self.search(self.join()).await
        };
        acquired.map_err(|error| match (error, self.mode) {
            (Error::NotAcquired(failure), AcquireMode::Within(_)) => waited_in_vain(failure).into(),
            (error, _) => error,
        })
    }

    /// Makes one attempt after the other, so that it never has a resource that it does not need. A caller that waits
    /// spends half of its time on that at most, and skips resources for which others wait. The error is `None` if it
    /// has made no attempt.
    async fn try_each(&self, locks: Vec<&Lock<R>>) -> Result<Lease<R>, Option<Error>> {
        let (mut failures, patience) = (Failures::default(), self.patience());
        // Among many resources, a split vote on one leaves enough others.
        let settles = patience.is_zero()
            && matches!(self.mode, AcquireMode::Attempts)
            && locks.len() <= MAX_LINES;
        let mode = if settles {
            self.mode
        } else {
            AcquireMode::Once
        };
        for lock in locks {
            if !patience.is_zero() && lock.is_contended(self.begun) {
                continue;
            }
            let failure = match lock.acquire_part(mode, self.begun).await {
                Err(Error::NotAcquired(failure)) => failure,
                acquired => return acquired.map_err(Some),
            };
            let is_late = !patience.is_zero() && self.elapsed() >= patience / 2;
            let stops = is_late || is_common(lock, &failure);
            failures.add(failure);
            if stops {
                break;
            }
        }
        Err(failures.reported.map(Error::from))
    }

    /// Acquires one of a few resources. It waits in the line of each, in order with all other callers, and keeps the
    /// first lease. Waiting in all lines would acquire each resource that is free, so it first tries them one by one.
    async fn wait_for_each(&self) -> Result<Lease<R>, Error> {
        let earlier = match self.try_each(self.shuffled()).await {
            Ok(lease) => return Ok(lease),
            Err(earlier @ (None | Some(Error::NotAcquired(_)))) => earlier,
            Err(Some(error)) => return Err(error),
        };
        // If each caller waited in the line of each resource, the cost would be callers times resources. So only the
        // callers at the front do, and the others search when their time is nearly over.
        let member = self.join();
        let timeout = timeout::sleep_in_task(self.runtime, self.last_attempt_at());
        if matches!(
            select(pin!(member.reach_front()), pin!(timeout)).await,
            Either::Right(_)
        ) {
            return self.search(member).await;
        }
        let mode = match self.mode {
            AcquireMode::Within(patience) => {
                AcquireMode::Within(patience.saturating_sub(self.elapsed()))
            }
            mode => mode,
        };
        let mut acquires = FuturesUnordered::new();
        for lock in self.shuffled() {
            acquires.push(lock.acquire_part(mode, self.begun));
        }
        let first = async {
            let mut failures = Failures::default();
            while let Some(acquired) = acquires.next().await {
                match acquired {
                    Err(Error::NotAcquired(failure)) => failures.add(failure),
                    acquired => return acquired,
                }
            }
            Err(failures.reported.map_or_else(no_resource, Error::from))
        };
        // If the first attempts have used up the caller's time, these acquires could overrun it, so `limit` ends them.
        // Otherwise they end in time by themselves.
        let Some(earlier) = earlier.filter(|_| self.elapsed() > self.patience()) else {
            return first.await;
        };
        match select(pin!(self.limit()), pin!(first)).await {
            Either::Left(_) => Err(earlier),
            Either::Right((acquired, _)) => acquired,
        }
    }

    /// Acquires one of many resources, in a search that the callers of the manager share.
    async fn search(&self, member: PoolMember<'_>) -> Result<Lease<R>, Error> {
        let mut attempts = FuturesUnordered::new();
        let end = timeout::sleep_in_task(self.runtime, self.begun.saturating_add(self.patience()));
        let (mut end, mut limit) = (pin!(maybe_done(end)), pin!(maybe_done(self.limit())));
        // While a search watches its resources, it seldom asks the nodes. So it makes one more attempt before this
        // caller's deadline, and the error is up to date.
        let last_look = timeout::sleep_in_task(self.runtime, self.last_attempt_at());
        let mut last_look = pin!(last_look.map(|_| member.try_one_more()).fuse());
        // How many attempts have failed since the caller last had to wait for one.
        let mut failed = 0_usize;
        poll_fn(|cx| {
            let _ = last_look.as_mut().poll(cx);
            loop {
                while let Poll::Ready(Some(acquired)) = attempts.poll_next_unpin(cx) {
                    match acquired {
                        Some(acquired) => return Poll::Ready(acquired),
                        None => failed += 1,
                    }
                }
                let is_over = end.as_mut().poll(cx).is_ready();
                let must_end = is_over && limit.as_mut().poll(cx).is_ready();
                if is_over && let Some(failure) = member.poll_failure(must_end, cx) {
                    return if must_end || attempts.is_empty() {
                        Poll::Ready(Err(failure.into()))
                    } else {
                        Poll::Pending
                    };
                }
                // The more attempts have `failed`, the less likely several attempts at the same time win more than one lease.
                let most = if is_over && failed > 1 {
                    usize::MAX
                } else {
                    failed.saturating_mul(failed)
                };
                let attempt = match attempts.len() {
                    0 => member.poll_attempt(self.runtime, cx)?,
                    running if running < most => member.further_attempt(),
                    _ => None,
                };
                let Some(attempt) = attempt else {
                    if attempts.is_empty() {
                        failed = 0;
                    }
                    return Poll::Pending;
                };
                attempts.push(async move {
                    let lock = &self.locks[attempt.index()];
                    match lock.acquire_part(AcquireMode::Once, self.begun).await {
                        Err(Error::NotAcquired(failure)) => {
                            let is_common = is_common(lock, &failure);
                            attempt.on_failed(failure, is_common);
                            None
                        }
                        acquired => Some(
                            acquired
                                .inspect(|lease| attempt.on_acquired(lease.lost().or_released())),
                        ),
                    }
                });
            }
        })
        .await
    }

    fn join(&self) -> PoolMember<'_> {
        self.locks[0]
            .acquirer()
            .pools()
            .join(self.key, self.config, self.seed)
    }

    /// How long the caller waits.
    fn patience(&self) -> Duration {
        match self.mode {
            AcquireMode::Within(patience) => patience,
            mode => mode.max_permit_wait(self.config),
        }
    }

    /// Returns the last instant at which an attempt has time for its replies.
    fn last_attempt_at(&self) -> Instant {
        self.begun
            .saturating_add(AcquireMode::Within(self.patience()).max_permit_wait(self.config))
    }

    /// Resolves when a call with a time limit must end, even if it has not tried each resource.
    async fn limit(&self) {
        let AcquireMode::Within(patience) = self.mode else {
            return pending().await;
        };
        let limit = self
            .begun
            .saturating_add(patience)
            .saturating_add(self.config.operation_timeout());
        // Without a runtime, the acquires fail too.
        let _ = timeout::sleep_in_task(self.runtime, limit).await;
    }

    fn elapsed(&self) -> Duration {
        self.runtime.now().saturating_since(self.begun)
    }

    /// The locks in random order, so that callers do not all ask for the same resource first.
    fn shuffled(&self) -> Vec<&Lock<R>> {
        let (random, mut locks) = (FixedState::with_seed(self.seed), Vec::from_iter(self.locks));
        locks.sort_by_cached_key(|lock| random.hash_one(lock.resource()));
        locks
    }
}

/// Whether the other resources would fail alike, because they have the same nodes.
fn is_common<R: Runtime>(lock: &Lock<R>, failure: &NotAcquired) -> bool {
    failure.is_unreachable() && !lock.is_on_cluster()
}

/// Turns the failure of one attempt into that of a wait.
fn waited_in_vain(mut failure: NotAcquired) -> NotAcquired {
    let seen = failure.quorum.obstacle();
    if failure.reason == seen.into() {
        failure.reason = NotAcquiredReason::WaitedInVain { seen };
    }
    failure
}

/// The failure to report if no resource was acquired: the first that is not because another client has the resource.
#[derive(Default)]
struct Failures {
    reported: Option<NotAcquired>,
}

impl Failures {
    fn add(&mut self, failure: NotAcquired) {
        // Another resource may become free, unless all keys are without an expiry.
        let says_less = failure.reason == NotAcquiredReason::NeverExpires;
        if self
            .reported
            .as_ref()
            .is_none_or(|reported| reported.is_taken() && !says_less)
        {
            self.reported = Some(failure);
        }
    }
}

pub(super) fn no_resource() -> Error {
    ConfigError::Zero {
        field: "the number of resources",
    }
    .into()
}

/// The most resources in whose lines one caller waits.
const MAX_LINES: usize = 8;
