//! Keeps the events of a manager until its listener can be called safely.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};

use redlock_core::Event;

use super::sync::lock;

/// Passes events to a listener, one at a time and in order.
///
/// An event can arise in a `drop`, whose caller may hold a mutex that the listener needs. So only
/// [`flush`](Self::flush) calls the listener. Timer tasks await it, and so do calls that wait.
///
/// No event is discarded. Backpressure bounds the queue: a timer flushes before it starts further
/// renewals or attempts, and other operations do not start while the queue
/// [is full](Self::is_full). Only the operations and leases that are under way add to a full queue.
#[derive(Default)]
pub(crate) struct EventQueue {
    listener: OnceLock<Listener>,
    state: Mutex<QueueState>,
}

type Listener = Box<dyn Fn(&str, &Event) + Send + Sync>;

#[derive(Default)]
struct QueueState {
    events: VecDeque<QueuedEvent>,
    /// The number of events that were ever pushed.
    pushed: u64,
    /// The number of events for which the listener has returned.
    delivered: u64,
    is_delivering: bool,
    /// The tasks that wait for the thread that is delivering.
    waiters: Vec<Waker>,
}

struct QueuedEvent {
    resource: Arc<str>,
    event: Event,
}

impl EventQueue {
    /// Sets the listener. Returns false if there is one already.
    pub(crate) fn set_listener(&self, listener: Listener) -> bool {
        self.listener.set(listener).is_ok()
    }

    #[inline]
    pub(crate) fn has_listener(&self) -> bool {
        self.listener.get().is_some()
    }

    /// Adds an event if there is a listener. Runs no foreign code, so the caller may hold a lock.
    pub(crate) fn push(&self, resource: &Arc<str>, event: &Event) {
        if !self.has_listener() {
            return;
        }

        let mut state = lock(&self.state);
        state.pushed += 1;
        state.events.push_back(QueuedEvent {
            resource: Arc::clone(resource),
            event: event.clone(),
        });
    }

    /// Returns whether an event waits for the listener.
    pub(crate) fn has_events(&self) -> bool {
        self.has_listener() && !lock(&self.state).events.is_empty()
    }

    /// Returns whether a new operation must flush first.
    pub(crate) fn is_full(&self) -> bool {
        self.has_listener() && lock(&self.state).events.len() >= MAX_EVENTS
    }

    /// Delivers the events that were pushed so far, or waits while another thread does that.
    pub(crate) async fn flush(&self) {
        let Some(listener) = self.listener.get() else {
            return;
        };

        let count = lock(&self.state).pushed;
        poll_fn(move |cx| self.poll_deliver(listener, count, cx)).await;
    }

    /// Calls the listener until it has had `count` events in all.
    fn poll_deliver(&self, listener: &Listener, count: u64, cx: &Context<'_>) -> Poll<()> {
        let mut state = lock(&self.state);
        if state.delivered >= count {
            return Poll::Ready(());
        }
        if state.is_delivering {
            let is_registered = state.waiters.iter().any(|it| it.will_wake(cx.waker()));
            if !is_registered {
                state.waiters.push(cx.waker().clone());
            }
            return Poll::Pending;
        }

        state.is_delivering = true;
        while state.delivered < count
            && let Some(QueuedEvent { resource, event }) = state.events.pop_front()
        {
            // The listener may drop a lease, which pushes an event.
            drop(state);
            // In a timer task, a panic would end all leases of that timer.
            _ = catch_unwind(AssertUnwindSafe(|| listener(&resource, &event)));
            state = lock(&self.state);
            state.delivered += 1;
        }
        state.is_delivering = false;

        let waiters = mem::take(&mut state.waiters);
        drop(state);
        waiters.into_iter().for_each(Waker::wake);
        Poll::Ready(())
    }
}

/// The number of events at which new operations wait for the listener.
const MAX_EVENTS: usize = 1_024;
