//! One lease, as its handle, its connections and the timer share it.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::Waker;

use redlock_core::{Error, Instant, LeaseMachine, LeaseSpec, NodeId};

use super::observe::log;
use super::observe::logged_causes::LoggedCauses;
use super::parts::turn::LeaseTurn;
use super::registry::Context;
use super::state::LockedLease;
use super::unsent_deletes::UnsentId;
use crate::request::RequestId;
use crate::runtime::{ChangeSignal, Runtime, TimerDriver, TimerKey, lock};
use crate::wait::{SeriesId, Start, Turn};

/// The state machine of a lease behind a mutex, and the futures that wait for its events.
///
/// Each thread passes its requests, replies and timeouts to the machine, and sends the commands
/// that the machine returns. So a lease counts as released from the moment of the call. The lock is
/// held for microseconds, and never across an await.
pub(crate) struct LeaseInner<R> {
    context: Arc<Context<R>>,
    timer: Arc<TimerDriver<R>>,
    /// Set when the lease is registered with the timer.
    timer_key: OnceLock<TimerKey>,
    spec: LeaseSpec,
    state: Mutex<LockedLease>,
    /// Tells the task that the lease has while it waits.
    changed: ChangeSignal,
}

impl<R: Runtime> LeaseInner<R> {
    /// Creates a lease. It is not registered yet, and sends nothing.
    ///
    /// `turn` is the result of the caller's wait behind the other callers of its manager. `series`
    /// identifies the leases of that manager that follow each other on the resource. `start` is how
    /// the lease lets other clients go first, if it does. `logged` has the causes that its call has
    /// logged, if that may make several acquires.
    #[inline(never)]
    pub(crate) fn new(
        context: Arc<Context<R>>,
        machine: LeaseMachine,
        turn: Turn,
        series: SeriesId,
        start: Option<Start>,
        logged: Option<LoggedCauses>,
    ) -> Arc<Self> {
        let turn = LeaseTurn::new(turn, series);

        Arc::new(Self {
            timer: context.leases.timer(&context.runtime, &context.events),
            timer_key: OnceLock::new(),
            spec: machine.spec().clone(),
            state: Mutex::new(LockedLease::new(&context, machine, turn, start, logged)),
            changed: ChangeSignal::default(),
            context,
        })
    }

    pub(crate) fn runtime(&self) -> &R {
        &self.context.runtime
    }

    pub(crate) const fn context(&self) -> &Arc<Context<R>> {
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
        read(self.lock().machine())
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, LockedLease> {
        lock(&self.state)
    }

    pub(super) const fn timer(&self) -> &Arc<TimerDriver<R>> {
        &self.timer
    }

    pub(super) fn set_timer_key(&self, key: TimerKey) {
        // A lease is registered once, so the key is not set yet.
        let _ = self.timer_key.set(key);
    }

    /// Lets the timer call the lease at this instant.
    pub(super) fn set_deadline(&self, deadline: Instant) {
        if let Some(key) = self.timer_key.get() {
            self.timer.set(*key, deadline);
        }
    }

    /// Wakes the task that the lease has while it waits.
    pub(crate) fn notify_watcher(&self) {
        self.changed.set();
    }

    /// Returns whether [`notify_watcher`](Self::notify_watcher) was called since the last time. Its
    /// next call wakes `waker`.
    pub(super) fn take_change(&self, waker: &Waker) -> bool {
        self.changed.take(waker)
    }

    /// Wakes the calls that wait for the deletes of this lease, if it is listed under `id`.
    #[inline]
    pub(super) fn on_deletes_sent(&self, id: Option<UnsentId>) {
        if let Some(id) = id {
            let resources = self.spec.resources();
            self.context.unsent_deletes.remove(resources, id);
        }
    }

    /// Cancels the requests with which the lease has waited for restarts, each at its node.
    #[inline]
    pub(super) fn cancel_watches(&self, watches: Vec<(NodeId, RequestId)>) {
        for (node, id) in watches {
            if let Some(node) = self.context.nodes.get(node.index()) {
                node.cancel(id);
            }
        }
    }

    /// Notes that nothing is left to do for the lease: ends everything that waits for it, cancels
    /// its commands, and removes it from its manager.
    pub(super) fn settle(&self, mut state: MutexGuard<'_, LockedLease>) {
        if state.is_settled() {
            return;
        }

        let stats = state.machine().stats();
        self.context.counters.add(stats);
        let effects = state.settle(&self.context, self.spec.resource());
        drop(state);

        // Outside the lock, because this runs wakers.
        for notification in effects.notifications.into_iter().flatten() {
            notification.send();
        }
        self.on_deletes_sent(effects.unsent_id);
        drop(effects.turn);
        drop(effects.admitted);
        drop(effects.log_scope);
        self.notify_watcher();

        for command in effects.in_flight {
            if let Some(request) = command.request
                && let Some(node) = self.context.nodes.get(command.node.index())
            {
                node.cancel(request);
            }
        }

        self.cancel_watches(effects.watches);

        // Only a lease that was registered has a key.
        if let Some(key) = self.timer_key.get() {
            log::settled(&self.spec, stats);
            self.timer.deregister(*key);
            self.context.leases.deregister();
        }
    }
}
