//! Locks a mutex, cleans up after a future that is dropped, and reads a clock whose runtime type is not known.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use redlock_core::Instant;

/// Reads the clock of a runtime.
pub(crate) type Clock = Arc<dyn Fn() -> Instant + Send + Sync>;

/// Locks a mutex, also after a panic in another thread. That is safe because no guarded value is ever left half
/// changed.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Calls a function when it is dropped.
pub(crate) struct OnDrop<F: FnOnce()>(Option<F>);

impl<F: FnOnce()> OnDrop<F> {
    pub(crate) const fn new(clean_up: F) -> Self {
        Self(Some(clean_up))
    }

    /// Drops the function without a call.
    pub(crate) fn disarm(mut self) {
        self.0 = None;
    }
}

impl<F: FnOnce()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        if let Some(clean_up) = self.0.take() {
            clean_up();
        }
    }
}

/// Wakes tasks when it is dropped. Wakers run foreign code, so they are collected under a lock, and woken outside it.
#[derive(Debug, Default)]
#[must_use = "it must be dropped outside the lock"]
pub(crate) struct WakeOnDrop(Vec<Waker>);

impl WakeOnDrop {
    pub(crate) fn extend(&mut self, wakers: impl IntoIterator<Item = Waker>) {
        self.0.extend(wakers);
    }
}

impl FromIterator<Waker> for WakeOnDrop {
    fn from_iter<I: IntoIterator<Item = Waker>>(wakers: I) -> Self {
        Self(Vec::from_iter(wakers))
    }
}

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.drain(..).for_each(Waker::wake);
    }
}
