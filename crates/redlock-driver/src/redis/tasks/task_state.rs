//! What the callers of a node need of its task: its connections, its waker, and a place for the
//! calls that they have written.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;

use super::lag_rules::TaskLag;
use super::replies::BatchCall;
use crate::redis::rules::pipeline::BatchId;

/// The part of a node's task that is behind the mutex of its machine.
pub(super) struct TaskState<C> {
    /// The open connections, by their generations.
    connections: BTreeMap<u64, Arc<Open<C>>>,
    /// Calls that the task does not poll yet.
    new_calls: Vec<(BatchId, BatchCall)>,
    /// How often the task has been polled.
    polls: u64,
    /// The task may have been woken for the replies to a call that it did not have yet.
    has_missed_call: bool,
    /// When the task's timer fires, and whether the task runs on time.
    pub(super) lag: TaskLag,
    /// `None` while the task runs or is woken already.
    waker: Option<Waker>,
}

/// An open connection.
pub(super) struct Open<C> {
    pub(super) connection: C,
    /// Wakes the task that reads the replies.
    pub(super) reader: Waker,
}

impl<C> TaskState<C> {
    pub(super) fn new() -> Self {
        Self {
            connections: BTreeMap::new(),
            new_calls: Vec::new(),
            polls: 0,
            has_missed_call: false,
            lag: TaskLag::default(),
            waker: None,
        }
    }

    pub(super) fn add_connection(&mut self, generation: u64, open: Arc<Open<C>>) {
        self.connections.insert(generation, open);
    }

    #[inline]
    pub(super) fn connection(&self, generation: u64) -> Option<Arc<Open<C>>> {
        self.connections.get(&generation).cloned()
    }

    pub(super) fn remove_connection(&mut self, generation: u64) -> Option<Arc<Open<C>>> {
        self.connections.remove(&generation)
    }

    pub(super) const fn polls(&self) -> u64 {
        self.polls
    }

    /// Hands a call to the task. `polls_before` is what [`polls`](Self::polls) returned before it
    /// was written.
    #[inline]
    pub(super) fn add_call(&mut self, id: BatchId, call: BatchCall, polls_before: u64) {
        self.new_calls.push((id, call));

        // A poll in between may have used up the wake-up for the replies to this call.
        if self.polls != polls_before {
            self.has_missed_call = true;
        }
    }

    pub(super) const fn has_missed_call(&self) -> bool {
        self.has_missed_call
    }

    /// Counts a poll of the task, and moves the new calls to `calls`.
    #[inline]
    pub(super) fn begin_poll(&mut self, calls: &mut Vec<(BatchId, BatchCall)>) {
        self.take_calls(calls);
        self.polls += 1;
        self.has_missed_call = false;
    }

    /// Moves the new calls to `calls`.
    #[inline]
    pub(super) fn take_calls(&mut self, calls: &mut Vec<(BatchId, BatchCall)>) {
        calls.append(&mut self.new_calls);
    }

    /// Notes that the task has nothing to do until it is woken.
    #[inline]
    pub(super) fn sleep(&mut self, waker: Waker) {
        self.waker = Some(waker);
    }

    pub(super) const fn is_asleep(&self) -> bool {
        self.waker.is_some()
    }

    pub(super) const fn take_waker(&mut self) -> Option<Waker> {
        self.waker.take()
    }
}
