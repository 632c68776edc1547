//! Waiting within a process: the callers of one manager take turns for a resource, first in, first
//! out.
//!
//! Each caller has a number. A caller of several resources may *reserve* some while it waits for
//! another: later callers then wait for those too.

mod last_attempts;
mod permit_rules;
mod reservation_rules;

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{Either, select};
use redlock_core::{Config, Error, Instant, LeaseSpec, Patience};

pub(crate) use self::last_attempts::LastAttempt;
use self::last_attempts::{LastAttempts, Wanted};
use self::permit_rules::{Caller, Permits};
use crate::runtime::{BoxedStep, Runtime, WakeOnDrop, lock, timeout};
use crate::wait::CallClock;
use crate::wait::times::retry_delay;

/// Gives a [`Permit`] to one caller for each resource. Only that caller asks the nodes; the others
/// wait without asking.
///
/// This saves the commands and pauses of callers that could not get the lease anyway. Safety does
/// not depend on it: only the nodes decide who holds a lease.
#[derive(Debug, Default)]
pub(crate) struct PermitGate {
    permits: Mutex<Permits>,
    last_attempts: LastAttempts,
}

/// How long a caller tries to acquire a lease.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AcquireMode {
    /// One attempt, at once.
    Once,
    /// As many attempts as are configured.
    Attempts,
    /// Until this much time has passed.
    Within(Duration),
}

impl AcquireMode {
    /// Returns the limit that the caller has set on the time of its call.
    pub(crate) const fn limit(self) -> Option<Duration> {
        match self {
            Self::Within(limit) => Some(limit),
            Self::Once | Self::Attempts => None,
        }
    }

    /// How long to wait for a permit. After that, the caller asks the nodes without one. The caller
    /// ahead may have lost the lease, or be about to release it, so only the nodes can refuse.
    pub(crate) fn max_permit_wait(self, config: &Config) -> Duration {
        match self {
            Self::Once => Duration::ZERO,
            Self::Attempts => retry_delay(config).saturating_mul(config.attempts().get() - 1),
            Self::Within(limit) => {
                let for_last_attempt = config.operation_timeout().min(limit / 4);
                limit.saturating_sub(for_last_attempt)
            }
        }
    }

    /// The attempts or the time that are left after the wait for a permit. Each `retry_delay` of
    /// that wait uses up one attempt, but the last attempt is always made.
    pub(crate) fn remaining_patience(
        self,
        config: &Config,
        begun: Instant,
        waited: Duration,
    ) -> Patience {
        match self {
            Self::Once => Patience::Attempts(1),
            Self::Attempts => {
                let spent = waited.as_nanos() / retry_delay(config).as_nanos().max(1);
                let spent = u32::try_from(spent).unwrap_or(u32::MAX);
                Patience::Attempts(config.attempts().get().saturating_sub(spent).max(1))
            }
            Self::Within(limit) => Patience::Until(begun.saturating_add(limit)),
        }
    }
}

/// Allows its owner to ask the nodes for its resources. When dropped, it goes to the next callers
/// that wait.
#[derive(Debug)]
pub(crate) struct Permit {
    gate: Arc<PermitGate>,
    number: u64,
    spec: LeaseSpec,
}

/// The result of a caller's wait for its permit.
#[derive(Default)]
pub(crate) struct Turn {
    pub(crate) permit: Option<Permit>,
    /// Which of its resources the caller has got from another caller of the manager. The first if
    /// it has not waited.
    pub(crate) passed_on: usize,
    /// Set if the caller has no permit after its wait. Other callers may wait for its result.
    pub(crate) last_attempt: Option<Box<LastAttempt>>,
}

impl PermitGate {
    /// Waits for the permit for as long as `mode` allows. Returns the permit if it has come, and
    /// how long that took by the `clock` of its call, if it has waited. The time is kept by the
    /// runtime, whatever polls this future.
    ///
    /// It fails with [`Error::NotAcquired`] if another caller has made the last attempt for this
    /// one.
    pub(crate) async fn acquire_permit<'a, R: Runtime>(
        self: &Arc<Self>,
        runtime: &'a R,
        spec: &LeaseSpec,
        mode: AcquireMode,
        clock: impl FnOnce() -> CallClock<'a, R>,
    ) -> Result<(Turn, Option<Duration>), Error> {
        let (number, is_granted) = lock(&self.permits).enter(spec.resources());
        // The permit is made before it is granted, so that dropping this future removes the caller
        // from those that wait.
        let permit = Permit {
            gate: Arc::clone(self),
            number,
            spec: spec.clone(),
        };
        if is_granted {
            let turn = Turn {
                permit: Some(permit),
                ..Turn::default()
            };
            return Ok((turn, None));
        }

        // A caller that cannot wait asks the nodes without a permit. That is safe, because only the
        // nodes decide who gets the lease.
        if mode.max_permit_wait(spec.config()).is_zero() {
            return Ok((Turn::default(), None));
        }

        self.wait_for_turn(runtime, clock(), spec, mode, permit)
            .await
    }

    /// Waits until `permit` is granted, or else until the caller may make its last attempt without
    /// it. Also returns how long that took.
    #[inline(never)]
    fn wait_for_turn<'a, R: Runtime>(
        &'a self,
        runtime: &'a R,
        clock: CallClock<'a, R>,
        spec: &'a LeaseSpec,
        mode: AcquireMode,
        permit: Permit,
    ) -> BoxedStep<'a, Result<(Turn, Option<Duration>), Error>> {
        Box::pin(async move {
            let number = permit.number;
            let deadline = clock
                .begun()
                .saturating_add(mode.max_permit_wait(spec.config()));
            let grant = self.wait_for_grant(&clock, number, deadline);
            let granted = self
                .limit_reservations(runtime, number, spec.config(), grant, |_| ())
                .await?;

            let turn = if let Some(passed_on) = granted {
                Turn {
                    permit: Some(permit),
                    passed_on,
                    last_attempt: None,
                }
            } else {
                drop(permit);
                let wanted = Wanted {
                    spec: spec.clone(),
                    has_time_limit: matches!(mode, AcquireMode::Within(_)),
                };
                let last_attempt = self.last_attempts.enter(wanted).await?;
                Turn {
                    last_attempt: Some(Box::new(last_attempt)),
                    ..Turn::default()
                }
            };

            Ok((turn, Some(clock.elapsed())))
        })
    }

    /// Waits until a caller has its permits, and returns the index of the resource that it has
    /// waited for last. Returns `None` at the deadline.
    async fn wait_for_grant(
        &self,
        clock: &CallClock<'_, impl Runtime>,
        number: u64,
        deadline: Instant,
    ) -> Result<Option<usize>, Error> {
        let granted = self.wait_until(number, Caller::take_grant);
        let timeout = clock.sleep_until(deadline);

        match select(pin!(granted), pin!(timeout)).await {
            Either::Left((Some(index), _)) => Ok(Some(index)),
            Either::Left((None, _)) => Err(Error::Closed),
            Either::Right((Ok(()), _)) => Ok(None),
            Either::Right((Err(_), _)) => Err(Error::NoRuntime),
        }
    }

    /// Whether a caller holds this resource, or waits for it.
    pub(crate) fn is_used(&self, resource: &str) -> bool {
        lock(&self.permits).is_used(resource)
    }

    /// Cancels all callers that wait.
    pub(crate) fn close(&self) {
        let _woken = lock(&self.permits).close();
    }

    /// Gives the caller with this number, which has its lease on several resources, the permits
    /// that are free.
    pub(crate) fn on_acquired(&self, number: u64) {
        let _woken = lock(&self.permits).on_acquired(number);
    }

    /// Runs `wait`, and meanwhile ends each reservation of a caller in time. `on_change` is called
    /// when its reservations may have changed, with whether it has got a permit that it waited for.
    pub(crate) async fn limit_reservations<T>(
        &self,
        runtime: &impl Runtime,
        number: u64,
        config: &Config,
        wait: impl Future<Output = T>,
        on_change: impl Fn(bool),
    ) -> T {
        let ttl = config.ttl().as_duration();
        let limit = self.expire_reservations(runtime, number, ttl, on_change);

        match select(pin!(wait), pin!(limit)).await {
            Either::Left((output, _)) => output,
            // There are no more reservations to end.
            Either::Right(((), wait)) => wait.await,
        }
    }

    /// Ends each reservation of a caller when its time is over, until the caller has left or the
    /// gate is closed. For `on_change`, see [`limit_reservations`](Self::limit_reservations).
    async fn expire_reservations(
        &self,
        runtime: &impl Runtime,
        number: u64,
        ttl: Duration,
        on_change: impl Fn(bool),
    ) {
        let mut reserved_until = None;
        loop {
            let changed = self.wait_until(number, |caller| caller.take_change(runtime.now(), ttl));
            let expired = async move {
                let Some(end) = reserved_until else {
                    return pending().await;
                };
                // Without a runtime, the reservation ends at once.
                let _ = timeout::sleep_in_task(runtime, end).await;
            };

            match select(pin!(changed), pin!(expired)).await {
                Either::Left((Some(change), _)) => {
                    reserved_until = change.reserved_until;
                    on_change(change.has_turn);
                }
                Either::Left((None, _)) => return,
                Either::Right(_) => {
                    // Dropping `_woken` wakes the callers that the reservation has held up, outside
                    // the lock.
                    let _woken = lock(&self.permits).end_reservation(number);
                    reserved_until = None;
                    let has_turn = false;
                    on_change(has_turn);
                }
            }
        }
    }

    /// Calls `take` at each change of a caller, until it returns something. Returns `None` if the
    /// gate is closed, or the caller has left it.
    async fn wait_until<T>(
        &self,
        number: u64,
        take: impl Fn(&mut Caller) -> Option<T>,
    ) -> Option<T> {
        poll_fn(|cx| {
            let mut permits = lock(&self.permits);
            if permits.is_closed() {
                return Poll::Ready(None);
            }
            let Some(caller) = permits.find(number) else {
                return Poll::Ready(None);
            };
            if let Some(taken) = take(caller) {
                return Poll::Ready(Some(taken));
            }

            // Dropping a waker may drop its task, so that happens outside the lock.
            let old_waker = caller.replace_waker(cx.waker());
            drop(permits);
            drop(old_waker);
            Poll::Pending
        })
        .await
    }
}

impl Permit {
    pub(crate) const fn number(&self) -> u64 {
        self.number
    }

    /// Whether the caller reserves this one of its resources.
    pub(crate) fn reserves(&self, index: usize) -> bool {
        lock(&self.gate.permits)
            .find(self.number)
            .is_some_and(|caller| caller.reserves(index))
    }

    /// Whether another caller waits for it.
    pub(crate) fn has_waiters(&self) -> bool {
        let permits = lock(&self.gate.permits);
        self.spec
            .resources()
            .iter()
            .any(|resource| permits.has_waiters(resource))
    }

    /// Notes which of several resources a node has refused. The others may be free, so the next
    /// callers get them.
    pub(crate) fn on_refused(&self, taken: usize) -> WakeOnDrop {
        lock(&self.gate.permits).on_refused(self.number, taken)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let _woken = lock(&self.gate.permits).leave(self.number, self.spec.resources());
    }
}
