//! The watches and the waiting lines of a server in memory. Its lines have no keys, delays or faults.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::Stream;
use redlock_core::{Instant, Pttl};

use super::{MemoryServer, MemoryServerInner, MemoryState};
use crate::request::{KeyState, KeyWatch, ValueDigest};
use crate::runtime::{Runtime, lock};

/// Reports each state of a key. The server has no task: each call that may change a key wakes all watches, and each
/// watch has a timer for the expiry of its own key.
pub(crate) struct MemoryWatch<R> {
    shared: Arc<MemoryServerInner>,
    runtime: R,
    key: Arc<str>,
    number: u64,
    seen: Option<KeyState>,
    timer: Option<(Instant, ExpirySleep)>,
}

type ExpirySleep = Pin<Box<dyn Future<Output = ()> + Send>>;

impl MemoryServer {
    /// Watches a key.
    pub(crate) fn watch<R: Runtime>(&self, runtime: &R, key: &Arc<str>) -> MemoryWatch<R> {
        let shared = Arc::clone(&self.shared);
        let number = {
            let mut state = lock(&shared.state);
            state.last_number += 1;
            state.last_number
        };
        let (runtime, key) = (runtime.clone(), Arc::clone(key));
        MemoryWatch {
            shared,
            runtime,
            key,
            number,
            seen: None,
            timer: None,
        }
    }
}

impl<R: Runtime> KeyWatch for MemoryWatch<R> {
    fn poll_state(&mut self, cx: &mut Context<'_>) -> Poll<KeyState> {
        loop {
            let (seen, left, before) = {
                let mut state = lock(&self.shared.state);
                let now = (self.shared.clock)();
                let seen = match state.node.get(now, &self.key) {
                    Some(value) => KeyState::Held(ValueDigest::of(value.as_bytes())),
                    None => KeyState::Free,
                };
                let left = match state.node.pttl(now, &self.key) {
                    Pttl::Expires(left) => Some(left),
                    _ => None,
                };
                (
                    seen,
                    left,
                    state.watching.insert(self.number, cx.waker().clone()),
                )
            };
            // Wakers are dropped outside the lock.
            drop(before);
            if self.seen.replace(seen) != Some(seen) {
                return Poll::Ready(seen);
            }
            let Some(left) = left else {
                self.timer = None;
                return Poll::Pending;
            };
            let end = self.runtime.now().saturating_add(left);
            let sleep = match &mut self.timer {
                Some((at, sleep)) if *at == end => sleep,
                timer => {
                    &mut timer
                        .insert((end, Box::pin(self.runtime.sleep_until(end))))
                        .1
                }
            };
            if sleep.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            self.timer = None;
            if left.is_zero() {
                return Poll::Pending;
            }
        }
    }
}

impl<R> Drop for MemoryWatch<R> {
    fn drop(&mut self) {
        let forgotten = lock(&self.shared.state).watching.remove(&self.number);
        drop(forgotten);
    }
}

/// Says whether a caller is the first in a line, until it is dropped.
pub(crate) struct MemoryPlace {
    shared: Arc<MemoryServerInner>,
    place: (Arc<str>, u64),
    is_first: Option<bool>,
}

impl MemoryServer {
    pub(crate) fn join_line(&self, key: &Arc<str>) -> MemoryPlace {
        let mut state = lock(&self.shared.state);
        state.last_number += 1;
        let place = (Arc::clone(key), state.last_number);
        state.lines.insert(place.clone(), Waker::noop().clone());
        MemoryPlace {
            shared: Arc::clone(&self.shared),
            place,
            is_first: None,
        }
    }
}

impl MemoryState {
    fn first_in_line(&self, key: &Arc<str>) -> Option<(u64, &Waker)> {
        let ((line, number), waker) = self.lines.range((Arc::clone(key), 0)..).next()?;
        (line == key).then_some((*number, waker))
    }
}

impl Stream for MemoryPlace {
    type Item = bool;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<bool>> {
        let mut state = lock(&self.shared.state);
        let stale = state.lines.insert(self.place.clone(), cx.waker().clone());
        let is_first = state
            .first_in_line(&self.place.0)
            .is_some_and(|(number, _)| number == self.place.1);
        // Wakers are dropped outside the lock.
        drop(state);
        drop(stale);
        if self.is_first.replace(is_first) == Some(is_first) {
            Poll::Pending
        } else {
            Poll::Ready(Some(is_first))
        }
    }
}

impl Drop for MemoryPlace {
    fn drop(&mut self) {
        let mut state = lock(&self.shared.state);
        let stale = state.lines.remove(&self.place);
        let first = state
            .first_in_line(&self.place.0)
            .map(|(_, waker)| waker.clone());
        drop(state);
        drop(stale);
        first.into_iter().for_each(Waker::wake);
    }
}
