//! The watches and the waiting lines of a server in memory. Its lines have no keys, delays or
//! faults.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use futures_util::Stream;
use redlock_core::Pttl;

use super::{MemoryPlaceId, MemoryServer, MemoryServerInner, MemoryState};
use crate::request::{KeyState, KeyWatch, ValueDigest};
use crate::runtime::{KeptSleep, Runtime, lock};

/// Reports each state of a key. The server has no task: each call that may change a key wakes all
/// watches, and each watch has a timer for the expiry of its own key.
pub(crate) struct MemoryWatch<R> {
    shared: Arc<MemoryServerInner>,
    runtime: R,
    key: Arc<str>,
    number: u64,
    seen: Option<KeyState>,
    sleep: KeptSleep,
}

impl MemoryServer {
    /// Watches a key.
    pub(crate) fn watch<R: Runtime>(&self, runtime: &R, key: &Arc<str>) -> MemoryWatch<R> {
        let number = lock(&self.shared.state).next_number();
        MemoryWatch {
            shared: Arc::clone(&self.shared),
            runtime: runtime.clone(),
            key: Arc::clone(key),
            number,
            seen: None,
            sleep: KeptSleep::default(),
        }
    }
}

impl<R: Runtime> KeyWatch for MemoryWatch<R> {
    /// Returns the state of the key if it is new. Otherwise waits for a change, or for its expiry.
    fn poll_state(&mut self, cx: &mut Context<'_>) -> Poll<KeyState> {
        loop {
            let (state, ttl) = self.read_and_subscribe(cx.waker());
            if self.seen != Some(state) {
                self.seen = Some(state);
                return Poll::Ready(state);
            }

            let Pttl::Expires(left) = ttl else {
                self.sleep = KeptSleep::default();
                return Poll::Pending;
            };
            let end = self.runtime.now().saturating_add(left);
            ready!(self.sleep.poll(end, cx, || self.runtime.sleep_until(end)));

            // If no time has passed, another read would show the same, and this loop would not end.
            if left.is_zero() {
                return Poll::Pending;
            }
        }
    }
}

impl<R: Runtime> MemoryWatch<R> {
    /// Reads the key and its ttl, and leaves `waker` for the next call that may change them.
    fn read_and_subscribe(&self, waker: &Waker) -> (KeyState, Pttl) {
        let mut server = lock(&self.shared.state);
        let now = (self.shared.clock)();
        let state = match server.node.get(now, &self.key) {
            Some(value) => KeyState::Held(ValueDigest::of(value.as_bytes())),
            None => KeyState::Free,
        };
        let ttl = server.node.pttl(now, &self.key);

        // Wakers are dropped outside the lock.
        let old_waker = server.watching.insert(self.number, waker.clone());
        drop(server);
        drop(old_waker);

        (state, ttl)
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
    place: MemoryPlaceId,
    /// What the caller was told last.
    is_first: Option<bool>,
}

impl MemoryServer {
    /// Adds a place at the end of the line for a key.
    pub(crate) fn join_line(&self, key: &Arc<str>) -> MemoryPlace {
        let mut state = lock(&self.shared.state);
        let place = MemoryPlaceId {
            key: Arc::clone(key),
            number: state.next_number(),
        };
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
        let front = MemoryPlaceId {
            key: Arc::clone(key),
            number: 0,
        };
        let (place, waker) = self.lines.range(front..).next()?;
        (place.key == *key).then_some((place.number, waker))
    }
}

impl Stream for MemoryPlace {
    type Item = bool;

    /// Returns whether the place is the first: at the first poll, and after each change.
    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<bool>> {
        let mut state = lock(&self.shared.state);
        let stale = state.lines.insert(self.place.clone(), cx.waker().clone());
        let is_first = state
            .first_in_line(&self.place.key)
            .is_some_and(|(number, _)| number == self.place.number);
        // Wakers are dropped outside the lock.
        drop(state);
        drop(stale);

        if self.is_first == Some(is_first) {
            return Poll::Pending;
        }
        self.is_first = Some(is_first);
        Poll::Ready(Some(is_first))
    }
}

impl Drop for MemoryPlace {
    fn drop(&mut self) {
        let mut state = lock(&self.shared.state);
        let stale = state.lines.remove(&self.place);
        let first = state
            .first_in_line(&self.place.key)
            .map(|(_, waker)| waker.clone());
        drop(state);
        drop(stale);

        if let Some(waker) = first {
            waker.wake();
        }
    }
}
