//! The state of one lease, shared by its handle, its connections and the timer.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::FutureExt as _;
use futures_util::future::Shared;
use futures_util::task::AtomicWaker;
use redlock_core::{
    CommandId, Error, FencingToken, Instant, LeaseMachine, LeaseSpec, LeaseState, LossReason,
    NodeId, Patience, Token,
};

use super::completions::{Completions, Notification, Operation};
use super::labels::Labels;
use super::observe::histogram::Stopwatch;
use super::observe::log;
use super::observe::refusals::Asked;
use super::observe::reporter::EventReporter;
use super::registry::Context;
use super::wait_task::WaitState;
use crate::request::{Request, RequestId};
use crate::runtime::{Runtime, TimerDriver, TimerKey, lock};
use crate::wait::{SeriesId, Start, Turn};

/// The state machine of a lease behind a mutex, and the futures that wait for its events.
///
/// Each thread passes its requests, replies and timeouts to the machine, and sends the commands that the machine
/// returns. So a lease counts as released from the moment of the call. The lock is held for microseconds, and never
/// across an await.
pub(crate) struct LeaseInner<R> {
    pub(super) context: Arc<Context<R>>,
    pub(super) timer: Arc<TimerDriver<R>>,
    /// Set when the lease is registered with the timer.
    pub(super) timer_key: OnceLock<TimerKey>,
    pub(super) spec: LeaseSpec,
    pub(super) state: Mutex<LockedLease>,
    /// Whether the lease has changed since the task that waits for it last looked. Set before `watcher` is woken.
    changed: AtomicBool,
    watcher: AtomicWaker,
}

pub(super) struct LockedLease {
    pub(super) machine: LeaseMachine,
    pub(super) labels: Option<Box<Labels>>,
    pub(super) completions: Completions,
    pub(super) stopwatch: Stopwatch,
    pub(super) reporter: EventReporter,
    pub(super) in_flight: Vec<InFlight>,
    /// Commands that can be sent only within a task of the runtime, because the node has to start a task of its own.
    pub(super) unsent: Vec<Request>,
    /// The nodes whose last command was an acquire that they have refused, each with its token.
    pub(super) refused: Vec<(NodeId, Token)>,
    /// The last reading of the clock.
    pub(super) now: Instant,
    /// When the timer calls at the latest.
    pub(super) deadline: Option<Instant>,
    pub(super) waiting: WaitState,
    lost: Option<Shared<oneshot::Receiver<LossReason>>>,
    /// The timer was asked to call [`on_runtime`](crate::runtime::TimerTarget::on_runtime), and that has not ended.
    pub(super) needs_runtime: bool,
    /// A thread is carrying out the outputs of the machine. It looks again before it stops.
    pub(super) driving: bool,
    /// A caller has the lease, and may have begun its work. Otherwise `hold_at_least` does not apply.
    in_use: bool,
    /// Nothing is left to do for the lease, or the runtime has stopped.
    pub(super) settled: bool,
}

impl LockedLease {
    fn abandon(&mut self, now: Instant) {
        if !self.in_use {
            self.machine.cancel_hold_at_least();
        }
        self.machine.abandon(now);
        self.completions.abandoned = true;
    }
}

impl<R: Runtime> LeaseInner<R> {
    pub(crate) fn new(
        context: Arc<Context<R>>,
        machine: LeaseMachine,
        turn: Turn,
        series: SeriesId,
        start: Option<Start>,
    ) -> Arc<Self> {
        Arc::new(Self {
            timer: context.leases.timer(&context.runtime, &context.events),
            timer_key: OnceLock::new(),
            spec: machine.spec().clone(),
            state: Mutex::new(LockedLease {
                labels: machine
                    .spec()
                    .label()
                    .map(|label| Labels::new(&context.runtime, label)),
                machine,
                completions: Completions::default(),
                stopwatch: Stopwatch::STOPPED,
                reporter: EventReporter::default(),
                // With room for some earlier commands, whose replies a quorum did not need.
                in_flight: Vec::with_capacity(context.nodes.len() * 3 / 2),
                unsent: Vec::new(),
                refused: Vec::new(),
                now: Instant::EPOCH,
                deadline: None,
                waiting: WaitState::new(turn, series, start),
                lost: None,
                needs_runtime: false,
                driving: false,
                in_use: false,
                settled: false,
            }),
            changed: AtomicBool::new(false),
            watcher: AtomicWaker::new(),
            context,
        })
    }

    /// Registers the lease with its manager. Fails if the manager is closed or there is no runtime here.
    pub(crate) fn register(self: &Arc<Self>) -> Result<(), Error> {
        self.context
            .leases
            .register(Arc::<Self>::clone(self), &self.timer)
    }

    pub(crate) fn runtime(&self) -> &R {
        &self.context.runtime
    }

    pub(crate) fn context(&self) -> &Context<R> {
        &self.context
    }

    pub(crate) const fn spec(&self) -> &LeaseSpec {
        &self.spec
    }

    /// Fails in a forked child, where the lease is not held and its mutex may be locked for good.
    pub(crate) fn check_process(&self) -> Result<(), Error> {
        self.context.check_process()
    }

    /// Reads the state machine.
    pub(crate) fn machine<T>(&self, read: impl FnOnce(&LeaseMachine) -> T) -> T {
        read(&self.lock().machine)
    }

    pub(crate) fn fencing(&self) -> Option<FencingToken> {
        self.lock().completions.fencing
    }

    /// How long the lease is still held.
    pub(crate) fn valid_for(&self) -> Duration {
        let now = self.runtime().now();
        let end = self
            .check_process()
            .ok()
            .and_then(|()| self.machine(LeaseMachine::valid_until));
        end.map_or(Duration::ZERO, |end| end.saturating_since(now))
    }

    /// Resolves when the lease is lost; `None` if the lease has ended, so that it will not be lost.
    pub(crate) fn lost(&self) -> Option<Shared<oneshot::Receiver<LossReason>>> {
        self.check_process().ok()?;
        let state = &mut *self.lock();
        if state.lost.is_none() && !state.settled && state.completions.loss.is_none() {
            let (sender, receiver) = oneshot::channel();
            state.completions.lost = Some(sender);
            state.lost = Some(receiver.shared());
        }
        state.lost.clone()
    }

    /// Why the lease is lost, if it is. Reads the clock, so that the result is right before the timer has fired.
    pub(crate) fn loss(self: &Arc<Self>) -> Option<LossReason> {
        if self.check_process().is_err() {
            return Some(LossReason::Closed);
        }
        let mut state = self.lock();
        let now = self.runtime().now();
        if state.machine.valid_until().is_some_and(|end| now >= end) {
            state.machine.handle_timeout(now);
            state.now = now;
            self.drive(state);
            state = self.lock();
        }
        match state.machine.state() {
            LeaseState::Lost(reason) => Some(reason),
            _ => state.completions.loss,
        }
    }

    /// Starts to acquire the lease, whose validity counts from `now`.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        now: Instant,
        patience: Patience,
        pauses: bool,
        stopwatch: Stopwatch,
    ) -> Result<(), Error> {
        let acquire = if pauses {
            LeaseMachine::acquire_after_pause
        } else {
            LeaseMachine::acquire
        };
        self.start_acquire(now, stopwatch, |machine, now| {
            Ok(acquire(machine, now, patience)?)
        })
    }

    /// Starts a request of the machine that ends as an acquire does.
    pub(super) fn start_acquire(
        self: &Arc<Self>,
        now: Instant,
        stopwatch: Stopwatch,
        request: impl FnOnce(&mut LeaseMachine, Instant) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let asked = self.input_locked(self.lock(), now, |state, now| {
            if state.settled {
                return Err(Error::NoRuntime);
            }
            if self.spec.fencing_key().is_some() {
                state
                    .machine
                    .set_wall_clock(now, self.runtime().wall_clock_micros());
            }
            if let Some(Start::InLine(key)) = &state.waiting.start {
                state.waiting.taken = self
                    .spec
                    .resources()
                    .iter()
                    .position(|it| it == key)
                    .unwrap_or(0);
            }
            request(&mut state.machine, now)?;
            state.completions.start(Operation::Acquire);
            state.stopwatch = stopwatch;
            Ok(())
        });
        asked.0
    }

    pub(crate) fn extend(self: &Arc<Self>, ttl: Duration) -> Result<(), Error> {
        self.start_extension(|machine, now| machine.extend(now, ttl))
    }

    /// Starts a request of the machine that ends as an extension does.
    pub(super) fn start_extension(
        self: &Arc<Self>,
        request: impl FnOnce(&mut LeaseMachine, Instant) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.input(|state, now| {
            // The machine may have ended the previous extension before its result has reached `completions`.
            if state.machine.state() == LeaseState::Held
                && state.completions.is_pending(Operation::Extend)
            {
                return Err(Error::ExtensionPending);
            }
            let extended = request(&mut state.machine, now);
            extended.map_err(|error| state.completions.loss_error().unwrap_or(error))?;
            state.completions.start(Operation::Extend);
            Ok(())
        })
    }

    pub(crate) fn release(self: &Arc<Self>) -> Result<(), Error> {
        self.input(|state, now| {
            let released = state.machine.release(now);
            released.map_err(|not_held| {
                state
                    .completions
                    .loss_error()
                    .unwrap_or_else(|| not_held.into())
            })?;
            state.completions.start(Operation::Release);
            Ok::<_, Error>(())
        })?;
        // A lease that is released is not lost. The sender is dropped outside the lock, because that runs wakers.
        let unneeded = self.lock().completions.lost.take();
        drop(unneeded);
        Ok(())
    }

    /// Returns the result of an operation, or `None` if the lease has ended without one.
    pub(crate) async fn result_of(&self, operation: Operation) -> Option<Result<(), Error>> {
        let mut stale = None;
        poll_fn(|cx| {
            if self.check_process().is_err() {
                return Poll::Ready(None);
            }
            let polled = self.lock().completions.poll(operation, cx, &mut stale);
            stale = None;
            polled
        })
        .await
    }

    /// Counts the time for which the lease is held, although it was acquired as a part of a call.
    pub(crate) fn count_time(&self) {
        self.lock().stopwatch.is_counted = true;
    }

    pub(crate) fn set_in_use(&self, in_use: bool) {
        if self.spec.config().hold_at_least().is_some() {
            self.lock().in_use = in_use;
        }
    }

    /// Gives the lease up, because its handle was dropped or its manager closed.
    pub(crate) fn abandon(self: &Arc<Self>) {
        let is_released = |machine: &LeaseMachine| {
            let over = matches!(machine.state(), LeaseState::Idle | LeaseState::Releasing);
            over && !machine.is_settled() && !machine.has_output()
        };
        if self.machine(is_released) {
            // After a release, the machine cleans up by itself.
            return;
        }
        self.input_unless_settled(LockedLease::abandon);
    }

    /// Ends the lease because its runtime has stopped, so that it cannot be renewed or released any more.
    pub(super) fn end(self: &Arc<Self>) {
        // Deletes are still written where a connection is open.
        self.input_unless_settled(LockedLease::abandon);
        self.settle(self.lock());
    }

    /// Marks the lease as settled, and ends everything that waits for it.
    pub(super) fn settle(&self, mut state: MutexGuard<'_, LockedLease>) {
        if std::mem::replace(&mut state.settled, true) {
            return;
        }
        let stats = state.machine.stats();
        self.context.counters.add(stats);
        if let Some(series) = state.waiting.series.take() {
            self.context.recent.leave(series, None);
        }
        let in_flight = std::mem::take(&mut state.in_flight);
        let turn = std::mem::take(&mut state.waiting.turn);
        let notifications = state.completions.cancel_all();
        state.lost = None;
        state
            .reporter
            .on_settled(&self.context.events, self.spec.resource());
        drop(state);

        // Outside the lock, because this runs wakers.
        notifications
            .into_iter()
            .flatten()
            .for_each(Notification::send);
        drop(turn);
        self.notify_watcher();
        for InFlight { node, request, .. } in in_flight {
            if let (Some(node), Some(request)) = (self.context.nodes.get(node.index()), request) {
                node.cancel(request);
            }
        }
        if let Some(key) = self.timer_key.get() {
            log::settled(&self.spec, stats);
            self.timer.deregister(*key);
            self.context.leases.deregister();
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, LockedLease> {
        lock(&self.state)
    }
}

/// Methods for the task that a lease has while it waits.
impl<R: Runtime> LeaseInner<R> {
    pub(crate) fn notify_watcher(&self) {
        self.changed.store(true, Ordering::Release);
        self.watcher.wake();
    }

    /// Whether the lease has changed since the last call. If not, the task is woken when it does.
    pub(super) fn poll_changed(&self, cx: &TaskContext<'_>) -> bool {
        self.watcher.register(cx.waker());
        self.changed.swap(false, Ordering::AcqRel)
    }
}

/// A command in flight. It is small, because each reply searches all of them, perhaps on another thread each time.
#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) id: CommandId,
    pub(super) node: NodeId,
    pub(super) asked: Asked,
    /// `None` until the node has taken the command.
    pub(super) request: Option<RequestId>,
    /// The token, if this is a plain acquire and no later command went to its node.
    pub(super) acquires: Option<Token>,
    pub(super) traced: Option<Box<Traced>>,
}

/// The data that are logged with the reply to a command.
#[derive(Clone, Copy, Debug)]
pub(super) struct Traced {
    pub(super) node: NodeId,
    pub(super) intent: &'static str,
    pub(super) sent: Instant,
}
