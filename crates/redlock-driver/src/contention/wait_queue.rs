//! Callers of one manager queue for a resource, first in, first out.

#![expect(clippy::disallowed_types, reason = "each lease uses the map twice, and `close` sorts it")]

use std::collections::{HashMap, VecDeque};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use foldhash::fast::RandomState;
use futures_channel::oneshot;
use futures_util::future::{Either, select};
use redlock_core::{Config, Error, Instant, Patience};

use crate::runtime::{Runtime, fork, lock, timeout};

/// Gives a [`Permit`] to one caller for each resource. Only that caller asks the nodes; the others wait without asking.
///
/// This saves the commands and pauses of callers that could not get the lease anyway. No caller overtakes another. Safety does
/// not depend on it: only the nodes decide who holds a lease.
#[derive(Debug, Default)]
pub(crate) struct WaitQueue {
    resources: Mutex<HashMap<Arc<str>, ResourceQueue, RandomState>>,
}

/// The callers that wait for one resource, the next one first.
#[derive(Debug, Default)]
struct ResourceQueue {
    waiting: VecDeque<oneshot::Sender<Permit>>,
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
    /// How long to wait for a permit. After that, the caller asks the nodes without one. The caller ahead may have lost
    /// the lease, or be about to release it, so only the nodes can refuse.
    pub(crate) fn max_queue_time(self, config: &Config) -> Duration {
        match self {
            Self::Once => Duration::ZERO,
            Self::Attempts => retry_delay(config).saturating_mul(config.attempts().get() - 1),
            Self::Within(patience) => patience.saturating_sub(config.operation_timeout().min(patience / 4)),
        }
    }

    /// The attempts or the time that are left after waiting in the queue. Each `retry_delay` spent there uses up one
    /// attempt, but the last attempt is always made.
    pub(crate) fn remaining_patience(self, config: &Config, begun: Instant, waited: Duration) -> Patience {
        match self {
            Self::Once => Patience::Attempts(1),
            Self::Attempts => {
                let spent = waited.as_nanos() / retry_delay(config).as_nanos().max(1);
                let spent = u32::try_from(spent).unwrap_or(u32::MAX);
                Patience::Attempts(config.attempts().get().saturating_sub(spent).max(1))
            }
            Self::Within(patience) => Patience::Until(begun.saturating_add(patience)),
        }
    }
}

/// The pause between two attempts, without its jitter.
fn retry_delay(config: &Config) -> Duration {
    config.retry_delay().max(Duration::from_millis(1))
}

/// Allows its owner to ask the nodes for a resource. When dropped, it goes to the next caller in the queue.
#[derive(Debug)]
pub(crate) struct Permit {
    /// `None` once it was passed on.
    of: Option<(Arc<WaitQueue>, Arc<str>)>,
    /// The permits for the other resources of the lease.
    others: Vec<Self>,
}

impl WaitQueue {
    /// Returns the permit, or a place in the queue. The receiver is cancelled when the queue is closed.
    pub(crate) fn enter(self: &Arc<Self>, resource: &Arc<str>) -> Result<Permit, oneshot::Receiver<Permit>> {
        let mut resources = lock(&self.resources);
        let Some(queue) = resources.get_mut(resource) else {
            resources.insert(Arc::clone(resource), ResourceQueue::default());
            return Ok(Permit::new(self, resource));
        };
        let (sender, receiver) = oneshot::channel();
        // Cancelled callers stay in the queue. They are removed each time that its length doubles.
        if queue.waiting.len().is_power_of_two() {
            queue.waiting.retain(|sender| !sender.is_canceled());
        }
        queue.waiting.push_back(sender);
        Err(receiver)
    }

    /// Waits for the permit for as long as `mode` allows. Returns how long that took, and the permit if it has come. The time
    /// is kept by the runtime, whatever polls this future.
    pub(crate) async fn acquire_permit<R: Runtime>(
        self: &Arc<Self>,
        runtime: &R,
        resources: &[Arc<str>],
        mode: AcquireMode,
        config: &Config,
    ) -> Result<(Option<Permit>, Duration), Error> {
        let max_queue_time = mode.max_queue_time(config);
        match resources {
            [resource] => self.permit_within(runtime, resource, max_queue_time).await,
            _ => self.permits_within(runtime, resources, max_queue_time, retry_delay(config)).await,
        }
    }

    /// Waits for the permits of several resources.
    ///
    /// All callers wait for the resources in the same order, so they never wait for each other in a circle. But a caller may
    /// hold a lease and ask for another resource. So while a caller waits for one resource, it keeps the permits of the
    /// others no longer than `longest_hold`, and then begins anew.
    async fn permits_within<R: Runtime>(
        self: &Arc<Self>,
        runtime: &R,
        resources: &[Arc<str>],
        max_queue_time: Duration,
        longest_hold: Duration,
    ) -> Result<(Option<Permit>, Duration), Error> {
        let mut waited = Duration::ZERO;
        loop {
            let mut first: Option<Permit> = None;
            for resource in resources {
                let left = max_queue_time.saturating_sub(waited);
                let limit = if first.is_some() { left.min(longest_hold) } else { left };
                let (permit, took) = self.permit_within(runtime, resource, limit).await?;
                waited = waited.saturating_add(took);
                let Some(permit) = permit else {
                    first = None;
                    break;
                };
                match &mut first {
                    Some(first) => first.others.push(permit),
                    None => first = Some(permit),
                }
            }
            if first.is_some() || waited >= max_queue_time {
                return Ok((first, waited));
            }
        }
    }

    async fn permit_within<R: Runtime>(
        self: &Arc<Self>,
        runtime: &R,
        resource: &Arc<str>,
        max_queue_time: Duration,
    ) -> Result<(Option<Permit>, Duration), Error> {
        let place = match self.enter(resource) {
            Ok(permit) => return Ok((Some(permit), Duration::ZERO)),
            Err(_) if max_queue_time.is_zero() => return Ok((None, Duration::ZERO)),
            Err(place) => place,
        };
        let (mut limit, timed_out) = oneshot::channel::<()>();
        let clock = runtime.clone();
        let begun = runtime.now();
        let end = begun.saturating_add(max_queue_time);
        // `timed_out` resolves when this task ends: because of the time, or because the runtime stops.
        let timer = async move {
            select(pin!(timeout::sleep_until(&clock, end)), limit.cancellation()).await;
        };
        fork::spawn(runtime, timer).map_err(|_| Error::NoRuntime)?;
        let permit = match select(place, timed_out).await {
            Either::Left((permit, _)) => Some(permit.map_err(|oneshot::Canceled| Error::Closed)?),
            // It may have come at the same moment.
            Either::Right((_, mut place)) => place.try_recv().map_err(|oneshot::Canceled| Error::Closed)?,
        };
        Ok((permit, runtime.now().saturating_since(begun)))
    }

    /// Cancels all callers that wait.
    pub(crate) fn close(&self) {
        let mut resources: Vec<_> = lock(&self.resources).drain().collect();
        // The order of the map differs from run to run, and a simulation must be repeatable.
        resources.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        // Outside the lock, because this wakes the callers.
        drop(resources);
    }

    /// The next caller in the queue. Without one, the queue of this resource is removed.
    fn next(&self, resource: &Arc<str>) -> Option<oneshot::Sender<Permit>> {
        let mut resources = lock(&self.resources);
        let next = resources.get_mut(resource)?.waiting.pop_front();
        if next.is_none() {
            resources.remove(resource);
        }
        next
    }
}

impl Permit {
    fn new(queue: &Arc<WaitQueue>, resource: &Arc<str>) -> Self {
        Self { of: Some((Arc::clone(queue), Arc::clone(resource))), others: Vec::new() }
    }

    /// Whether another caller waits for it.
    pub(crate) fn has_waiters(&self) -> bool {
        let is_awaited = |(queue, resource): &(Arc<WaitQueue>, Arc<str>)| {
            let resources = lock(&queue.resources);
            resources
                .get(resource)
                .is_some_and(|queue| queue.waiting.iter().any(|place| !place.is_canceled()))
        };
        self.of.as_ref().is_some_and(is_awaited) || self.others.iter().any(Self::has_waiters)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Some((queue, resource)) = self.of.take() else { return };
        while let Some(next) = queue.next(&resource) {
            let permit = Self::new(&queue, &resource);
            match next.send(permit) {
                Ok(()) => return,
                // This caller was cancelled. The loop passes the permit on, and not its own drop.
                Err(mut permit) => permit.of = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(queue: &Arc<WaitQueue>, resource: &Arc<str>) -> oneshot::Receiver<Permit> {
        queue.enter(resource).expect_err("another caller has the permit")
    }

    fn received(receiver: &mut oneshot::Receiver<Permit>) -> Option<Permit> {
        receiver.try_recv().ok().flatten()
    }

    #[test]
    fn permits_are_given_first_in_first_out() {
        let (queue, resource) = (Arc::new(WaitQueue::default()), Arc::from("r"));
        let first = queue.enter(&resource).unwrap();
        let (mut second, mut third) = (wait(&queue, &resource), wait(&queue, &resource));
        assert!(received(&mut second).is_none());
        drop(first);
        assert!(received(&mut third).is_none());
        drop(received(&mut second).expect("the second is next"));
        drop(received(&mut third).expect("then the third"));
        assert!(lock(&queue.resources).is_empty());
        assert!(queue.enter(&resource).is_ok());
    }

    #[test]
    fn resources_have_queues_of_their_own() {
        let queue = Arc::new(WaitQueue::default());
        let (_one, _other) = (queue.enter(&"a".into()).unwrap(), queue.enter(&"b".into()).unwrap());
        assert!(queue.enter(&"a".into()).is_err());
    }

    #[test]
    fn cancelled_waiter_is_skipped() {
        let (queue, resource) = (Arc::new(WaitQueue::default()), Arc::from("r"));
        let first = queue.enter(&resource).unwrap();
        let (cancelled, leaving, mut last) =
            (wait(&queue, &resource), wait(&queue, &resource), wait(&queue, &resource));
        drop(cancelled);
        drop(first);
        assert!(received(&mut last).is_none(), "the second one has it");
        // It has received the permit, and never looked.
        drop(leaving);
        assert!(received(&mut last).is_some());
    }

    #[test]
    fn cancelled_waiters_are_removed() {
        let (queue, resource) = (Arc::new(WaitQueue::default()), Arc::from("r"));
        let _first = queue.enter(&resource).unwrap();
        let _waits = wait(&queue, &resource);
        for _ in 0..10_000 {
            drop(wait(&queue, &resource));
        }
        assert!(lock(&queue.resources)[&resource].waiting.len() <= 4);
    }

    #[test]
    fn closing_cancels_waiters_and_ignores_later_permits() {
        let (queue, resource) = (Arc::new(WaitQueue::default()), Arc::from("r"));
        let first = queue.enter(&resource).unwrap();
        let mut second = wait(&queue, &resource);
        queue.close();
        assert!(second.try_recv().is_err());
        drop(first);
        assert!(lock(&queue.resources).is_empty());
    }
}
