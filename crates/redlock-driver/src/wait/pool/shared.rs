//! The state that the callers of a pool share with each other, and with the pool's task.
//!
//! Wakers are woken and dropped outside the lock, because both run foreign code.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use redlock_core::Error;

use super::line_rules::LineEvent;
use super::search_rules::{AttemptResult, Candidate, Search};
use crate::runtime::{WakeOnDrop, lock};
use crate::wait::between_processes::line::GivenUp;

/// A [`Search`] behind a mutex. Each change wakes the caller whose turn it is then.
pub(super) struct SharedSearch(Mutex<PoolState>);

#[derive(Default)]
struct PoolState {
    search: Search,
    /// All callers by their numbers, with the waker of each that waits until it is one of the
    /// first.
    callers: BTreeMap<u64, Option<Waker>>,
    /// The manager is closed, or the last caller has left.
    is_closed: bool,
    has_task: bool,
    task_waker: Option<Waker>,
    /// The leases that the task has not taken yet.
    leases: Vec<LeaseEnd>,
    /// For the last place that the task has taken in the line.
    given_up: Option<GivenUp>,
}

/// Resolves to the index of its resource when a lease of one of the callers ends.
type LeaseEnd = BoxFuture<'static, usize>;

/// Identifies a caller that has joined the search.
pub(super) struct PoolCaller {
    pub(super) number: u64,
    /// How many results the search had when the caller joined.
    pub(super) earlier_results: usize,
}

/// What a caller without an attempt is to do.
pub(super) enum CallerStep {
    Try(Candidate),
    Wait,
    StartTaskAndWait,
}

/// How far the search has come, for the task.
#[derive(PartialEq, Eq)]
pub(super) enum PoolPhase {
    /// The scan has never paused, so it may find enough free resources without watches.
    FirstScan,
    Waiting,
    Closed,
}

impl SharedSearch {
    pub(super) fn new(search: Search) -> Self {
        Self(Mutex::new(PoolState {
            search,
            ..PoolState::default()
        }))
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Search) -> T) -> T {
        read(&lock(&self.0).search)
    }

    pub(super) fn update<T>(&self, update: impl FnOnce(&mut Search) -> T) -> T {
        self.change(|state, _| update(&mut state.search))
    }

    pub(super) fn join(&self) -> PoolCaller {
        self.change(|state, _| {
            let number = state.search.join();
            state.callers.insert(number, None);
            PoolCaller {
                number,
                earlier_results: state.search.results(),
            }
        })
    }

    /// Removes a caller, and wakes the one that moves up to the front. Returns the wakers of the
    /// removed caller.
    pub(super) fn leave(&self, number: u64) -> [Option<Waker>; 3] {
        self.change(|state, woken| {
            let front_waker = state.callers.remove(&number).flatten();
            if let Some(waker) = state.callers.values_mut().nth(MAX_CALLERS_IN_LINES - 1) {
                woken.extend(waker.take());
            }

            let idle_waker = state.search.set_idle(number, None);
            let overdue_waker = state.search.set_overdue(number, None);
            [front_waker, idle_waker, overdue_waker]
        })
    }

    /// Waits until a caller is one of the first [`MAX_CALLERS_IN_LINES`].
    pub(super) fn poll_front(&self, number: u64, cx: &Context<'_>) -> Poll<()> {
        let mut state = lock(&self.0);
        let mut front = state.callers.keys().take(MAX_CALLERS_IN_LINES);
        if front.any(|caller| *caller == number) {
            return Poll::Ready(());
        }

        let _old_waker = state.callers.insert(number, Some(cx.waker().clone()));
        drop(state);
        Poll::Pending
    }

    /// Assigns a resource to a caller without an attempt, or else keeps its waker for its turn. If
    /// the pool has no task, a caller that has to wait is told to start it.
    pub(super) fn poll_step(&self, number: u64, cx: &Context<'_>) -> Result<CallerStep, Error> {
        // Declared here, so that it is dropped after the lock is released.
        let mut old_waker = None;
        self.change(|state, _| {
            if state.is_closed {
                return Err(Error::Closed);
            }

            if let Some(candidate) = state.search.take_candidate(number) {
                // The caller has an attempt, so `None` removes it from the idle ones.
                old_waker = state.search.set_idle(number, None);
                return Ok(CallerStep::Try(candidate));
            }

            old_waker = state.search.set_idle(number, Some(cx.waker()));
            if state.has_task {
                return Ok(CallerStep::Wait);
            }
            state.has_task = true;
            Ok(CallerStep::StartTaskAndWait)
        })
    }

    /// Assigns a resource that is left to other managers to a caller without an attempt.
    pub(super) fn take_out_of_turn(&self, number: u64) -> Option<Candidate> {
        // Declared here, so that it is dropped after the lock is released.
        let mut old_waker = None;
        self.update(|search| {
            let candidate = search.take_candidate_out_of_turn()?;
            old_waker = search.set_idle(number, None);
            Some(candidate)
        })
    }

    /// Lets the task, if there is one, wait for the end of the lease on a resource.
    pub(super) fn on_acquired(&self, index: usize, ended: impl Future + Send + 'static) {
        let mut state = lock(&self.0);
        if state.has_task {
            state.leases.push(ended.map(move |_| index).boxed());
        }
    }

    pub(super) fn on_result(&self, candidate: Candidate, result: AttemptResult) {
        self.change(|state, woken| {
            state.search.on_result(candidate, result, woken);
            woken.extend(state.task_waker.take());
        });
    }

    /// Returns the phase of the search. Also gives the task the new leases, and keeps its waker for
    /// the next result.
    pub(super) fn poll_phase(
        &self,
        leases: &mut impl Extend<LeaseEnd>,
        cx: &Context<'_>,
    ) -> PoolPhase {
        let mut state = lock(&self.0);
        if state.is_closed {
            return PoolPhase::Closed;
        }

        // Unlike the wakers of callers, the old one of the task is dropped under the lock.
        state.task_waker = Some(cx.waker().clone());
        leases.extend(state.leases.drain(..));

        if state.search.is_waiting() {
            PoolPhase::Waiting
        } else {
            PoolPhase::FirstScan
        }
    }

    /// Notes that the task has lost its place in the line, and wakes the idle callers, so that one
    /// of them starts another task.
    pub(super) fn on_task_stopped(&self) {
        self.change(|state, woken| {
            state.has_task = false;
            state.search.on_line_event(LineEvent::PlaceEnded);
            state.search.wake_idle(woken);
        });
    }

    pub(super) fn set_given_up(&self, given_up: GivenUp) {
        lock(&self.0).given_up = Some(given_up);
    }

    /// Returns the signal of the last place if the search is closed. Until then, other callers need
    /// the place.
    pub(super) fn take_given_up(&self) -> Option<GivenUp> {
        let mut state = lock(&self.0);
        if !state.is_closed {
            return None;
        }
        state.given_up.take()
    }

    /// Cancels the idle callers, and ends the task.
    pub(super) fn close(&self) {
        self.change(|state, woken| {
            state.is_closed = true;
            state.search.wake_idle(woken);
            woken.extend(state.task_waker.take());
        });
    }

    /// Changes the state, and wakes the caller whose turn it is then.
    fn change<T>(&self, change: impl FnOnce(&mut PoolState, &mut WakeOnDrop) -> T) -> T {
        // Declared before the guard, so that the wakers run after the lock is released.
        let mut woken = WakeOnDrop::default();
        let mut state = lock(&self.0);

        let output = change(&mut state, &mut woken);
        woken.extend(state.search.next_caller());
        output
    }
}

/// How many callers of a small pool wait in the lines of its resources: enough to take all that are
/// released at once.
const MAX_CALLERS_IN_LINES: usize = 16;
