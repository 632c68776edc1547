//! The runs of a server in memory, and their restart guard.
//!
//! A *run* lasts from one restart to the next. Its guard begins when a client first reaches it, as on
//! a real server. The first run has none, because it has no leases to forget.

use std::collections::BTreeMap;
use std::mem;
use std::task::Waker;

use redlock_core::{Instant, MemoryNode, RestartGuard};

use super::{MemoryServer, MemoryState};
use crate::runtime::lock;

/// The last run that a client has reached, and the clients that wait for the next.
#[derive(Default)]
pub(super) struct Runs {
    reached: u64,
    guard_until: Instant,
    waiting: BTreeMap<u64, Waker>,
}

/// What a client finds at the server.
#[derive(Clone, Copy)]
pub(crate) struct RunState {
    /// The number of restarts before the last run that a client has reached.
    pub(crate) number: u64,
    /// The restart guard of the current run lasts, or no client has reached that run yet.
    pub(crate) is_guarded: bool,
}

impl Runs {
    /// Returns the wakers of the waiting clients, if there is a new run that they can reach.
    pub(super) fn take_wakers(&mut self, node: &MemoryNode) -> Vec<Waker> {
        if !self.can_reach_new_run(node) {
            return Vec::new();
        }
        mem::take(&mut self.waiting).into_values().collect()
    }

    fn can_reach_new_run(&self, node: &MemoryNode) -> bool {
        node.restarts() != self.reached && node.is_serving()
    }

    /// Begins the guard of a new run that serves, and returns the state.
    fn reach(&mut self, now: Instant, node: &MemoryNode) -> RunState {
        if self.can_reach_new_run(node) {
            self.reached = node.restarts();
            self.guard_until = now.saturating_add(RestartGuard::DURATION);
        }

        let is_unreached = node.restarts() != self.reached;
        RunState {
            number: self.reached,
            is_guarded: is_unreached || now < self.guard_until,
        }
    }
}

impl MemoryState {
    /// Reaches the server. Returns wakers too, which must be called outside the lock.
    fn reach(&mut self, now: Instant) -> (RunState, Vec<Waker>) {
        let wakers = self.catch_up(now);
        (self.runs.reach(now, &self.node), wakers)
    }
}

impl MemoryServer {
    /// Reaches the server as a client does, and returns the state of its run.
    pub(crate) fn reach(&self) -> RunState {
        let mut state = lock(&self.shared.state);
        let (run, wakers) = state.reach((self.shared.clock)());
        drop(state);

        wakers.into_iter().for_each(Waker::wake);
        run
    }

    /// Makes a watch for new runs.
    pub(crate) fn watch_runs(&self) -> RunWatch {
        RunWatch {
            server: self.clone(),
            number: lock(&self.shared.state).next_number(),
        }
    }
}

/// Wakes a client when it can reach a new run, until it is dropped.
pub(crate) struct RunWatch {
    server: MemoryServer,
    number: u64,
}

impl RunWatch {
    /// Does what [`MemoryServer::reach`] does, and leaves `waker` for the next run.
    pub(crate) fn reach(&self, waker: &Waker) -> RunState {
        let shared = &self.server.shared;
        let mut state = lock(&shared.state);
        let (run, wakers) = state.reach((shared.clock)());
        let old_waker = state.runs.waiting.insert(self.number, waker.clone());
        drop(state);

        // A waker may be the last owner of a task that uses this server. So wakers are dropped and
        // called outside the lock.
        drop(old_waker);
        wakers.into_iter().for_each(Waker::wake);
        run
    }
}

impl Drop for RunWatch {
    fn drop(&mut self) {
        let mut state = lock(&self.server.shared.state);
        let waker = state.runs.waiting.remove(&self.number);
        drop(state);
        drop(waker);
    }
}
