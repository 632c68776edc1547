//! The machine of a node behind its mutex, shared by the callers and the task.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Waker};

use redlock_core::{Cause, CauseKind, Instant};

use super::last_connection::LastConnection;
use super::replies::BatchCall;
use super::task_state::TaskState;
use crate::redis::endpoint::Endpoint;
use crate::redis::rules::pipeline::{Batch, CallResult, Delivery};
use crate::redis::rules::{NodeKind, NodeMachine};
use crate::redis::socket::{Connect, Connection as _};
use crate::redis::tracking::TrackingConnection;
use crate::request::{HealthTracker, LeftoverReleases, NodeSettings, ReplySink};
use crate::runtime::lock;

/// What a node whose connections the driver opens gets from its manager.
#[derive(Clone, Default)]
pub(crate) struct ManagedOptions {
    pub(crate) settings: NodeSettings,
    pub(crate) health: Arc<HealthTracker>,
    pub(crate) leftovers: Arc<LeftoverReleases>,
}

pub(super) struct Shared<R: Connect> {
    pub(super) runtime: R,
    pub(super) endpoint: Endpoint,
    pub(super) name: Arc<str>,
    pub(super) options: ManagedOptions,
    pub(super) tracking: Arc<TrackingConnection<R>>,
    /// Set if the server is a primary of a cluster.
    pub(super) router: Option<Weak<dyn Router>>,
    state: Mutex<ManagedState<R::Connection>>,
}

/// Passes requests between the primaries of a cluster.
pub(crate) trait Router: Send + Sync {
    /// Takes the requests that belong to another primary from the node of this one. Called under no
    /// lock.
    fn reroute(self: Arc<Self>, from: &Option<Arc<str>>);
}

/// Sockets are used, and replies delivered, outside of its lock.
pub(super) struct ManagedState<C> {
    pub(super) machine: NodeMachine<Sink>,
    /// The node is dropped. Its task ends with the last pending release.
    pub(super) is_dropped: bool,
    /// `None` while there is no task.
    pub(super) task: Option<TaskState<C>>,
    /// Set from the stop of a runtime until the node connects again or is closed.
    pub(super) last_connection: Option<Arc<LastConnection<C>>>,
}

pub(super) type Sink = Arc<dyn ReplySink>;
pub(super) type Locked<'a, R> = MutexGuard<'a, ManagedState<<R as Connect>::Connection>>;

impl<R: Connect> Shared<R> {
    /// Makes the state of a node that has no task yet.
    pub(super) fn new(
        runtime: R,
        endpoint: Endpoint,
        name: Arc<str>,
        options: ManagedOptions,
        kind: NodeKind<Sink>,
        router: Option<Weak<dyn Router>>,
    ) -> Self {
        let tracking = Arc::new(TrackingConnection::new(
            runtime.clone(),
            endpoint.clone(),
            Arc::clone(&name),
        ));

        let health = Arc::clone(&options.health);
        let machine = NodeMachine::new(kind, options.settings, health).with_tls(endpoint.is_tls());

        let state = Mutex::new(ManagedState {
            machine,
            is_dropped: false,
            task: None,
            last_connection: None,
        });
        Self {
            runtime,
            endpoint,
            name,
            options,
            tracking,
            router,
            state,
        }
    }

    pub(super) fn lock(&self) -> Locked<'_, R> {
        lock(&self.state)
    }

    /// Passes an input to the machine, with the time.
    pub(super) fn input<T>(&self, input: impl FnOnce(&mut NodeMachine<Sink>, Instant) -> T) -> T {
        let now = self.runtime.now();
        let mut state = self.lock();
        let output = input(&mut state.machine, now);
        Self::unlock(state, now);
        output
    }

    /// Lets the machine judge the timeouts up to which the task has read the replies.
    pub(super) fn handle_timeout(&self) {
        let now = self.runtime.now();
        let mut state = self.lock();
        let read_until = state.read_until(now);
        state.machine.handle_timeout(read_until);
        Self::unlock(state, now);
    }

    /// Lets the cluster take the requests that belong to another primary.
    pub(super) fn reroute(&self) {
        let Some(router) = &self.router else {
            return;
        };
        let Endpoint::Cluster(_, primary) = &self.endpoint else {
            return;
        };

        match router.upgrade() {
            Some(router) => router.reroute(primary),
            None => self.input(|machine, _| machine.fail_rerouted(&Cause::new(CauseKind::Closed))),
        }
    }

    /// Wakes the task if it has something to do, and delivers the replies of the machine.
    #[inline]
    pub(super) fn unlock(mut state: Locked<'_, R>, now: Instant) {
        let mut replies = VecDeque::new();
        state.machine.take_replies(&mut replies);
        state.note_next_timeout(now);
        let waker = state.take_waker_if_needed();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        for reply in replies {
            deliver(now, reply);
        }
    }

    /// Writes the next batch on this thread. The first poll of a call gives the commands their
    /// place in the order of the connection.
    ///
    /// The lock is released during the write, and is returned locked again.
    pub(super) fn write<'a>(&'a self, mut state: Locked<'a, R>, now: Instant) -> Locked<'a, R> {
        let Some(Batch { id, commands }) = state.machine.poll_write(now) else {
            return state;
        };
        let Some(task) = &state.task else {
            return state;
        };
        let Some(open) = task.connection(id.generation) else {
            return state;
        };
        // If the task runs before it has this call, it may use up the wake-up for the replies.
        // `add_call` sees that from this count, and has it woken again.
        let polls_before = task.polls();
        drop(state);

        // The replies are to wake the node's task, also if this is the thread of a caller.
        let mut call: BatchCall = Box::pin(open.connection.call_all(commands));
        let polled = call.as_mut().poll(&mut Context::from_waker(&open.reader));
        drop(open);

        let mut state = self.lock();
        // No replies are awaited if the machine has closed the connection meanwhile.
        let awaits_replies = state.machine.on_written(id);
        match polled {
            Poll::Ready(values) => {
                let result = CallResult {
                    values,
                    at_once: true,
                };
                state.machine.on_replies(now, id, result);
            }
            Poll::Pending => {
                if awaits_replies && let Some(task) = &mut state.task {
                    task.add_call(id, call, polls_before);
                    return state;
                }
            }
        }

        // The lock is released first, because dropping a call may run foreign code.
        drop(state);
        drop(call);
        self.lock()
    }
}

impl<C> ManagedState<C> {
    /// Whether there is work that neither a socket nor the timer wakes the task for.
    pub(super) fn needs_task(&self) -> bool {
        let Some(task) = &self.task else {
            return false;
        };
        let machine = &self.machine;

        let has_work = machine.can_write() || machine.has_output() || machine.is_closed();
        if has_work || task.has_missed_call() {
            return true;
        }
        machine
            .next_timeout()
            .is_some_and(|next| task.lag.needs_timer_for(next))
    }

    /// Counts a turn of the task. One whole turn is enough for the reply that would save a dial.
    pub(super) fn on_timer_fired(&mut self, now: Instant) {
        if let Some(task) = &mut self.task {
            let previous_turn = task.lag.on_timer_fired(now);
            self.machine.dial_if_due(now, previous_turn);
            // A key check fails no request either, and a restart leaves no time to catch up first.
            self.machine.send_due_key_check(now);
        }
    }

    /// Returns up to when the task has read the replies that had arrived.
    pub(super) fn read_until(&self, now: Instant) -> Instant {
        self.task
            .as_ref()
            .map_or(now, |task| task.lag.read_until(now))
    }

    /// Notes since when the task should have set its timer, if the next timeout needs a new one.
    #[inline]
    fn note_next_timeout(&mut self, now: Instant) {
        if let Some(task) = &mut self.task
            && let Some(timeout) = self.machine.next_timeout()
            && task.lag.needs_timer_for(timeout)
        {
            task.lag.on_timer_needed(now);
        }
    }

    /// Returns whether a task has to be started before a request can be sent.
    #[inline]
    pub(super) fn lacks_task(&self) -> bool {
        self.task.is_none() && !self.machine.is_closed()
    }

    /// Takes the waker of the task, if that is asleep and has something to do.
    #[inline]
    fn take_waker_if_needed(&mut self) -> Option<Waker> {
        if !self.task.as_ref()?.is_asleep() {
            return None;
        }

        if self.is_dropped || self.needs_task() {
            self.task.as_mut()?.take_waker()
        } else {
            None
        }
    }
}

/// Passes a reply to its caller. Returns the same as [`ReplySink::on_reply`].
#[inline]
pub(super) fn deliver(now: Instant, delivery: Delivery<Sink>) -> usize {
    delivery.sink.on_reply(now, delivery.id, delivery.reply)
}
