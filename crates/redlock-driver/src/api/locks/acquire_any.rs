//! Acquires a lease on one of several resources.
//!
//! A caller that does not wait tries each resource once. With a few resources, a caller that waits
//! joins the waiting *line* of each. With many, it takes part in a *search*: the callers of a
//! manager that want the same resources form a *pool*, which tells them which one to try next.
//! The pool waits in one line for all of its resources.
//!
//! Leases of a manager that follow each other on a resource form a *series*, and so do those of a
//! pool. An attempt without a wait continues it, unless other callers have [`Precedence`].

use std::future::{pending, poll_fn};
use std::hash::BuildHasher as _;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use foldhash::quality::FixedState;
use futures_util::future::{Either, maybe_done, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use redlock_core::{Config, Error, Instant, NotAcquired, NotAcquiredReason};

use crate::api::lease::Lease;
use crate::api::lock::{Lock, no_resource};
use crate::lease::LoggedCauses;
use crate::runtime::Runtime;
use crate::wait::{
    AcquireMode, CallClock, MAX_LINES, MOMENT, PoolAttempt, PoolKey, PoolLoad, PoolMember,
    Precedence, Start,
};

/// One call of an [`AnyLock`](super::AnyLock).
pub(super) struct Choice<'a, R> {
    /// At least one, in the order of `key`.
    pub(super) locks: &'a [Lock<R>],
    pub(super) key: &'a PoolKey,
    pub(super) config: &'a Config,
    pub(super) runtime: &'a R,
    pub(super) mode: AcquireMode,
    pub(super) clock: CallClock<'a, R>,
    pub(super) seed: u64,
    pub(super) logged: &'a LoggedCauses,
}

/// A lease that an attempt of a search has acquired.
struct Found<R: Runtime> {
    lease: Lease<R>,
    /// The manager has waited in the pool's line for it.
    follows_wait: bool,
}

impl<R: Runtime> Choice<'_, R> {
    /// Acquires one resource, in the way that suits the caller's time and the number of resources.
    pub(super) async fn acquire(&self) -> Result<Lease<R>, Error> {
        if self.max_wait().is_zero() {
            // Locks for which others should go first are tried last. Asking for the precedence also
            // continues the series, so the key is cached: each lock is asked once at most.
            let mut locks = self.shuffled();
            locks.sort_by_cached_key(|lock| {
                let precedence = lock.try_continue_series(self.clock.begun());
                precedence == Precedence::Others
            });

            let mut failures = Failures::default();
            let lease = self.try_each(locks, &mut failures).await?;
            return lease.ok_or_else(|| failures.into_error());
        }

        let acquired = if self.locks.len() <= MAX_LINES {
            self.wait_for_each().await
        } else {
            self.wait_in_pool().await
        };

        // The failure may be that of a single attempt, but a caller with a time limit has waited.
        acquired.map_err(|error| match (error, self.mode) {
            (Error::NotAcquired(failure), AcquireMode::Within(_)) => waited_in_vain(failure).into(),
            (error, _) => error,
        })
    }

    /// Makes one attempt after the other, so that it never has a resource that it does not need. A
    /// caller that waits spends half of its time on that at most, and skips resources for which
    /// others wait. A resource that is skipped adds nothing to `failures`.
    async fn try_each(
        &self,
        locks: Vec<&Lock<R>>,
        failures: &mut Failures,
    ) -> Result<Option<Lease<R>>, Error> {
        let max_wait = self.max_wait();
        let will_wait = !max_wait.is_zero();

        for lock in locks {
            if will_wait {
                let precedence = lock.try_continue_series(self.clock.begun());
                if precedence == Precedence::Others {
                    continue;
                }
            }

            let failure = match self.acquire_part(lock, AcquireMode::Once).await {
                Ok(lease) => return Ok(Some(lease)),
                Err(Error::NotAcquired(failure)) => failure,
                Err(error) => return Err(error),
            };

            let is_late = will_wait && self.clock.elapsed() >= max_wait / 2;
            let must_stop = is_late || is_common(lock, &failure);
            failures.add(failure);
            if must_stop {
                break;
            }
        }

        Ok(None)
    }

    /// Acquires one of a few resources. It waits in the line of each, in order with all other
    /// callers, and keeps the first lease. Waiting in all lines would acquire each resource that is
    /// free, so it first tries them one by one.
    async fn wait_for_each(&self) -> Result<Lease<R>, Error> {
        let mut first_failures = Failures::default();
        if let Some(lease) = self.try_each(self.shuffled(), &mut first_failures).await? {
            return Ok(lease);
        }

        // If each caller waited in the line of each resource, the cost would be callers times
        // resources. So only the earliest callers of the pool (its *front*) do. A caller that has
        // not got there when its time is nearly over searches instead.
        let member = self.join(None);
        let timeout = self.clock.sleep_until(self.last_attempt_at());
        let has_timed_out = matches!(
            select(pin!(member.reach_front()), pin!(timeout)).await,
            Either::Right(_)
        );
        if has_timed_out {
            return self.search(&member).await;
        }

        let mode = match self.mode {
            AcquireMode::Within(max_wait) => {
                AcquireMode::Within(max_wait.saturating_sub(self.clock.elapsed()))
            }
            mode => mode,
        };
        let mut acquires = FuturesUnordered::new();
        for lock in self.shuffled() {
            acquires.push(self.acquire_part(lock, mode));
        }

        let first_lease = async {
            let mut failures = Failures::default();
            while let Some(acquired) = acquires.next().await {
                match acquired {
                    Err(Error::NotAcquired(failure)) => failures.add(failure),
                    acquired => return acquired,
                }
            }
            Err(failures.into_error())
        };

        // If the first attempts have used up the caller's time, these acquires could overrun it, so
        // `limit` ends them. Otherwise they end in time by themselves. If each resource was
        // skipped, there is no failure to report yet, so they also run to their end.
        match first_failures.reported {
            Some(failure) if self.clock.elapsed() > self.max_wait() => {
                match select(pin!(self.limit()), pin!(first_lease)).await {
                    Either::Left(_) => Err(failure.into()),
                    Either::Right((acquired, _)) => acquired,
                }
            }
            _ => first_lease.await,
        }
    }

    /// Acquires one of many resources. If the manager has just held one, other managers may go
    /// first.
    async fn wait_in_pool(&self) -> Result<Lease<R>, Error> {
        let recent = &self.locks[0].acquirer().context().recent;
        let start = match self.line() {
            Some(line) => {
                recent.on_pool_caller(line, self.clock.begun(), self.config.retry_delay())
            }
            None => None,
        };
        let member = self.join(start.as_ref());

        if start == Some(Start::AfterMoment) {
            // Without a runtime, the search fails too.
            let _ = self
                .clock
                .sleep_until(self.clock.begun().saturating_add(MOMENT))
                .await;
        }

        let acquired = self.search(&member).await;
        member.leave(self.runtime).await;
        acquired
    }

    /// Acquires a resource in a search that the callers of the manager share.
    ///
    /// After its deadline, the caller fails once the pool has a failure to report and its own
    /// attempts have ended. After the later [`limit`](Self::limit), it does not wait for them.
    async fn search(&self, member: &PoolMember<'_>) -> Result<Lease<R>, Error> {
        let mut attempts = FuturesUnordered::new();
        let deadline = self.clock.begun().saturating_add(self.max_wait());
        let mut deadline = pin!(maybe_done(self.clock.sleep_until(deadline)));
        let mut limit = pin!(maybe_done(self.limit()));

        // While a search watches its resources, it seldom asks the nodes. So it makes one more
        // attempt before this caller's deadline, and the error is up to date.
        let timer = self.clock.sleep_until(self.last_attempt_at());
        let mut request_last_attempt = pin!(timer.map(|_| member.try_one_more()).fuse());

        // How many attempts have failed since the caller last had to wait for one.
        let mut failed = 0_usize;

        poll_fn(|cx| {
            let _ = request_last_attempt.as_mut().poll(cx);

            loop {
                while let Poll::Ready(Some(result)) = attempts.poll_next_unpin(cx) {
                    match result {
                        Ok(Some(found)) => return Poll::Ready(Ok(self.keep(found, failed))),
                        Ok(None) => failed += 1,
                        Err(error) => return Poll::Ready(Err(error)),
                    }
                }

                let is_past_deadline = deadline.as_mut().poll(cx).is_ready();
                if is_past_deadline {
                    let must_end = limit.as_mut().poll(cx).is_ready();

                    if !must_end
                        && attempts.is_empty()
                        && let Some(attempt) = member.attempt_out_of_turn()
                    {
                        attempts.push(self.try_resource(attempt));
                        continue;
                    }

                    match member.poll_failure(must_end, cx) {
                        Some(failure) if must_end || attempts.is_empty() => {
                            return Poll::Ready(Err(failure.into()));
                        }
                        // An attempt that runs may still succeed.
                        Some(_) => return Poll::Pending,
                        None => {}
                    }
                }

                // A caller without an attempt waits for its turn. One whose attempts keep failing
                // makes several at once, to get through a large pool sooner.
                let next = if attempts.is_empty() {
                    member.poll_attempt(self.runtime, cx)?
                } else if attempts.len() < max_concurrent_attempts(failed, is_past_deadline) {
                    member.further_attempt()
                } else {
                    None
                };

                let Some(attempt) = next else {
                    if attempts.is_empty() {
                        failed = 0;
                    }
                    return Poll::Pending;
                };

                attempts.push(self.try_resource(attempt));
            }
        })
        .await
    }

    /// Makes an attempt of a search, and reports its result to the pool. Returns no lease if it has
    /// failed.
    async fn try_resource(&self, attempt: PoolAttempt<'_>) -> Result<Option<Found<R>>, Error> {
        let lock = &self.locks[attempt.index()];
        match self.acquire_part(lock, AcquireMode::Once).await {
            Ok(lease) => {
                let follows_wait = attempt.follows_wait();
                attempt.on_acquired(lease.lost().or_released());
                Ok(Some(Found {
                    lease,
                    follows_wait,
                }))
            }
            Err(Error::NotAcquired(failure)) => {
                let is_common = is_common(lock, &failure);
                attempt.on_failed(failure, is_common);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    fn acquire_part<'a>(
        &'a self,
        lock: &'a Lock<R>,
        mode: AcquireMode,
    ) -> impl Future<Output = Result<Lease<R>, Error>> {
        let begun = self.runtime.now().saturating_sub(self.clock.elapsed());
        lock.acquire_part(mode, self.mode.limit(), begun, self.logged)
    }

    /// Returns the lease that ends a search after `failed` attempts, and notes what the next caller
    /// needs to know to let other managers go first.
    fn keep(&self, found: Found<R>, failed: usize) -> Lease<R> {
        let others_have_refused = failed >= self.locks.len() - 1;
        let load = if found.follows_wait {
            PoolLoad::Contended
        } else if others_have_refused {
            PoolLoad::Full
        } else {
            PoolLoad::Open
        };

        if let Some(line) = self.line() {
            found.lease.inner().enter_pool_series(line, load);
        }
        found.lease
    }

    /// Returns the name of the pool's line, unless the caller waits without one.
    fn line(&self) -> Option<&Arc<str>> {
        if self.config.wake_on_release() {
            self.key.line()
        } else {
            None
        }
    }

    fn join(&self, start: Option<&Start>) -> PoolMember<'_> {
        self.locks[0]
            .acquirer()
            .pools()
            .join(self.key, self.config, self.seed, start)
    }

    /// How long the caller waits.
    fn max_wait(&self) -> Duration {
        match self.mode {
            AcquireMode::Within(max_wait) => max_wait,
            mode => mode.max_permit_wait(self.config),
        }
    }

    /// Returns the last instant at which an attempt has time for its replies.
    fn last_attempt_at(&self) -> Instant {
        self.clock
            .begun()
            .saturating_add(AcquireMode::Within(self.max_wait()).max_permit_wait(self.config))
    }

    /// Resolves when a call with a time limit must end, even if it has not tried each resource.
    async fn limit(&self) {
        let AcquireMode::Within(max_wait) = self.mode else {
            return pending().await;
        };
        if self.locks[0].acquirer().outwaits_replicas() {
            return pending().await;
        }

        let limit = self
            .clock
            .begun()
            .saturating_add(max_wait)
            .saturating_add(self.config.operation_timeout());

        // Without a runtime, the acquires fail too.
        let _ = self.clock.sleep_until(limit).await;
    }

    /// The locks in random order, so that callers do not all ask for the same resource first.
    fn shuffled(&self) -> Vec<&Lock<R>> {
        let random = FixedState::with_seed(self.seed);
        let mut locks = Vec::from_iter(self.locks);
        locks.sort_by_cached_key(|lock| random.hash_one(lock.resource()));
        locks
    }
}

/// Returns how many attempts of one caller may run at a time. The more have failed, the less likely
/// it is that several of them win a lease.
const fn max_concurrent_attempts(failed: usize, is_past_deadline: bool) -> usize {
    if is_past_deadline && failed > 1 {
        usize::MAX
    } else {
        failed.saturating_mul(failed)
    }
}

/// Turns the failure of one attempt into that of a wait.
fn waited_in_vain(mut failure: NotAcquired) -> NotAcquired {
    let seen = failure.quorum.obstacle();
    if failure.reason == seen.into() {
        failure.reason = NotAcquiredReason::WaitedInVain { seen };
    }
    failure
}

/// Whether the other resources would fail alike, because they have the same nodes.
fn is_common<R: Runtime>(lock: &Lock<R>, failure: &NotAcquired) -> bool {
    failure.is_unreachable() && !lock.acquirer().is_cluster()
}

/// The failure to report if no resource was acquired: the first that is not because another client
/// has the resource.
#[derive(Default)]
struct Failures {
    reported: Option<NotAcquired>,
}

impl Failures {
    fn add(&mut self, failure: NotAcquired) {
        // Another resource may become free, unless all keys are without an expiry.
        let says_less = failure.reason == NotAcquiredReason::NeverExpires;
        // Only a failure with some votes shows that the vote may have been split.
        let has_fewer_votes = |other: &NotAcquired| {
            failure.is_taken() && failure.quorum.succeeded < other.quorum.succeeded
        };
        let must_report = match &self.reported {
            Some(reported) => reported.is_taken() && !says_less && !has_fewer_votes(reported),
            None => true,
        };

        if must_report {
            self.reported = Some(failure);
        }
    }

    fn into_error(self) -> Error {
        self.reported.map_or_else(no_resource, Error::from)
    }
}
