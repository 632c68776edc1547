//! One task that fires the deadlines of all leases of a manager on one runtime.

use std::any::Any;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};
use std::time::Duration;

use redlock_core::Instant;

use super::event_queue::EventQueue;
use super::sync::lock;
use super::{NotRunning, Runtime, fork, timeout};

/// Calls each target at its deadline, and delivers the events for which no caller waits.
///
/// If the runtime stops, no lease on it can be renewed or released, so all of them end.
pub(crate) struct TimerDriver<R> {
    runtime: R,
    /// Identifies the runtime, if that is possible.
    here: Option<Box<dyn Any + Send + Sync>>,
    events: Arc<EventQueue>,
    state: Mutex<TimerState>,
}

/// A lease, as its timer sees it.
pub(crate) trait TimerTarget: Send + Sync {
    /// Takes the key under which it is registered. Called once.
    fn on_registered(&self, key: TimerKey);

    /// Its deadline has passed.
    fn on_deadline(self: Arc<Self>);

    /// Does what it has to do within a task of the runtime: see [`TimerDriver::run_here`].
    fn on_runtime(self: Arc<Self>);

    /// Its manager was closed.
    fn abandon(self: Arc<Self>);

    /// The runtime has stopped.
    fn on_runtime_stopped(self: Arc<Self>);
}

/// Identifies a registered target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TimerKey(usize);

struct TimerState {
    slots: Vec<Slot>,
    free: Vec<TimerKey>,
    /// The earliest deadline first. Those that were moved forward or belong to a target that is gone stay until they are due
    /// or there are too many.
    deadlines: BinaryHeap<Reverse<(Instant, TimerKey)>>,
    /// Targets to be called within the task.
    calls: Vec<Arc<dyn TimerTarget>>,
    /// The task is running.
    started: bool,
    /// When the task wakes up at the latest.
    wakes_at: Instant,
    waker: Option<Waker>,
    /// The task has something to do.
    woken: bool,
    shut_down: bool,
}

struct Slot {
    target: Option<Arc<dyn TimerTarget>>,
    deadline: Option<Instant>,
}

impl<R: Runtime> TimerDriver<R> {
    /// Makes a driver for the runtime that is running here.
    pub(crate) fn new(runtime: R, events: Arc<EventQueue>) -> Self {
        let here = runtime
            .here()
            .map(|here| Box::new(here) as Box<dyn Any + Send + Sync>);
        // If the runtime cannot be identified, the driver serves only one lease.
        let shut_down = here.is_none();
        let state = TimerState {
            slots: Vec::new(),
            free: Vec::new(),
            deadlines: BinaryHeap::new(),
            calls: Vec::new(),
            started: false,
            wakes_at: Instant::EPOCH,
            waker: None,
            woken: false,
            shut_down,
        };
        Self {
            runtime,
            here,
            events,
            state: Mutex::new(state),
        }
    }

    /// Whether the driver runs on this runtime.
    pub(crate) fn is_on<T: Eq + 'static>(&self, here: &T) -> bool {
        self.here
            .as_deref()
            .and_then(<dyn Any + Send + Sync>::downcast_ref::<T>)
            == Some(here)
    }

    pub(crate) fn is_here(&self) -> bool {
        self.runtime.here().is_some_and(|here| self.is_on(&here))
    }

    /// Registers a target. Returns false if the task has to be [started](Self::start).
    pub(crate) fn register(&self, target: Arc<dyn TimerTarget>) -> bool {
        let mut state = lock(&self.state);
        let key = match state.free.pop() {
            Some(key) => key,
            None => TimerKey(state.slots.len()),
        };
        target.on_registered(key);
        let slot = Slot {
            target: Some(target),
            deadline: None,
        };
        match state.slots.get_mut(key.0) {
            Some(free) => *free = slot,
            None => state.slots.push(slot),
        }
        std::mem::replace(&mut state.started, true)
    }

    /// Starts the task. If that is not possible, all targets end.
    pub(crate) fn start(self: &Arc<Self>) -> Result<(), NotRunning> {
        // Made before the task runs: a runtime that stops may drop it unpolled.
        let guard = DriverGuard(Some(Arc::clone(self)));
        fork::spawn(&self.runtime, drive(guard))
    }

    /// Calls the target at `deadline` at the latest. An earlier deadline stays, because calls may arrive out of order.
    pub(crate) fn set(&self, key: TimerKey, deadline: Instant) {
        let mut state = lock(&self.state);
        let Some(slot) = state.slots.get_mut(key.0) else {
            return;
        };
        if slot.deadline.is_some_and(|known| known <= deadline) {
            return;
        }
        slot.deadline = Some(deadline);
        state.deadlines.push(Reverse((deadline, key)));
        state.remove_stale();
        if deadline < state.wakes_at {
            state.wakes_at = deadline;
            wake(state);
        }
    }

    /// Has [`TimerTarget::on_runtime`] called within a task of the runtime: at once if that is here.
    pub(crate) fn run_here(&self, target: Arc<dyn TimerTarget>) {
        if self.is_here() {
            return target.on_runtime();
        }
        let mut state = lock(&self.state);
        state.calls.push(target);
        wake(state);
    }

    /// Wakes the task if an event waits for the listener. The caller must hold no lock.
    pub(crate) fn wake_for_events(&self) {
        if self.events.has_events() {
            wake(lock(&self.state));
        }
    }

    pub(crate) fn deregister(&self, key: TimerKey) {
        let mut state = lock(&self.state);
        let target = state.slots.get_mut(key.0).and_then(|slot| {
            slot.deadline = None;
            slot.target.take()
        });
        if target.is_some() {
            state.free.push(key);
        }
        if state.is_empty() && state.shut_down {
            wake(state);
        } else {
            drop(state);
        }
        // Dropping a target may run wakers, so it happens outside the lock.
        drop(target);
    }

    /// Ends the task as soon as no target is left.
    pub(crate) fn shut_down(&self) {
        let mut state = lock(&self.state);
        state.shut_down = true;
        wake(state);
    }

    pub(crate) fn targets(&self) -> Vec<Arc<dyn TimerTarget>> {
        lock(&self.state).targets()
    }

    /// Takes out the targets that are due. The timer of the task is set to `armed`.
    fn poll_expired(&self, armed: Option<Instant>, due: &mut Due) {
        let now = self.runtime.now();
        let mut state = lock(&self.state);
        let TimerState {
            deadlines,
            slots,
            calls,
            ..
        } = &mut *state;
        while due.expired.len() < MOST_AT_ONCE
            && let Some(Reverse((at, key))) = deadlines.peek().copied()
            && at <= now
        {
            deadlines.pop();
            if let Some(slot) = slots.get_mut(key.0)
                && slot.deadline == Some(at)
            {
                slot.deadline = None;
                due.expired.extend(slot.target.clone());
            }
        }
        due.calls.append(calls);
        let next = deadlines.peek().map(|Reverse((at, _))| *at);
        due.more = next.is_some_and(|next| next <= now);
        state.woken = due.more;
        // Without a target, the task stays until its timer fires, because another lease may start soon.
        due.finished = state.is_empty() && (armed.is_none() || state.shut_down);
        state.started = !due.finished;
        let latest = now.saturating_add(LONGEST_SLEEP);
        state.wakes_at = next.into_iter().chain(armed).fold(latest, Instant::min);
        due.wakes_at = state.wakes_at;
    }
}

/// The work that is due.
struct Due {
    expired: Vec<Arc<dyn TimerTarget>>,
    calls: Vec<Arc<dyn TimerTarget>>,
    wakes_at: Instant,
    /// More deadlines have passed.
    more: bool,
    /// Nothing is left to do.
    finished: bool,
}

impl TimerState {
    fn targets(&self) -> Vec<Arc<dyn TimerTarget>> {
        self.slots
            .iter()
            .filter_map(|slot| slot.target.clone())
            .collect()
    }

    fn is_empty(&self) -> bool {
        self.slots.len() == self.free.len()
    }

    /// Removes outdated deadlines once they are the majority.
    fn remove_stale(&mut self) {
        let targets = self.slots.len() - self.free.len();
        if self.deadlines.len() > 2 * targets + 64 {
            let slots = &self.slots;
            self.deadlines.retain(|Reverse((at, key))| {
                slots
                    .get(key.0)
                    .is_some_and(|slot| slot.deadline == Some(*at))
            });
        }
    }
}

fn wake(mut state: MutexGuard<'_, TimerState>) {
    state.woken = true;
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

async fn drive<R: Runtime>(mut guard: DriverGuard<R>) {
    let Some(driver) = guard.0.clone() else {
        return;
    };
    let (expired, calls) = (Vec::new(), Vec::new());
    let mut due = Due {
        expired,
        calls,
        wakes_at: Instant::EPOCH,
        more: false,
        finished: false,
    };
    let mut timer = pin!(None);
    let mut armed = None;
    loop {
        driver.poll_expired(armed, &mut due);
        if due.finished {
            guard.0 = None;
            driver.events.flush().await;
            return;
        }
        due.expired.drain(..).for_each(TimerTarget::on_deadline);
        due.calls.drain(..).for_each(TimerTarget::on_runtime);

        if driver.events.has_events() {
            driver.events.flush().await;
            // While other threads keep adding events, this loop would never yield.
            timeout::yield_now().await;
        }

        if armed.is_none_or(|armed| due.wakes_at < armed) {
            timer.set(Some(driver.runtime.sleep_until(due.wakes_at)));
            armed = Some(due.wakes_at);
        }
        let fired = poll_fn(|cx| {
            if std::mem::take(&mut due.more) {
                // Lets other tasks run first.
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let mut state = lock(&driver.state);
            if state.woken {
                return Poll::Ready(false);
            }
            state.waker = Some(cx.waker().clone());
            drop(state);
            match timer.as_mut().as_pin_mut() {
                Some(timer) => timer.poll(cx).map(|()| true),
                None => Poll::Ready(true),
            }
        })
        .await;
        if fired {
            timer.set(None);
            armed = None;
        }
    }
}

/// Ends all targets if the task is dropped, as a runtime does when it stops.
struct DriverGuard<R: Runtime>(Option<Arc<TimerDriver<R>>>);

impl<R: Runtime> Drop for DriverGuard<R> {
    fn drop(&mut self) {
        let Some(driver) = self.0.take() else { return };
        let targets = {
            let mut state = lock(&driver.state);
            // There may be a runtime again for targets that come later.
            state.started = false;
            state.targets()
        };
        targets
            .into_iter()
            .for_each(TimerTarget::on_runtime_stopped);
    }
}

/// The task sleeps no longer than this. The timer may stand still while the machine is suspended and the clock does not; then
/// the loss of a lease is noticed at most this long after the machine wakes up. The methods of the lease read the clock, and
/// are right at once.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

/// How many targets are called before other tasks of the runtime get to run.
const MOST_AT_ONCE: usize = 32;
