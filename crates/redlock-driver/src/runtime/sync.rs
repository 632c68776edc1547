//! Helpers for shared state and tasks: a lock without poisoning, a guard that wakes tasks, and
//! signals.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::Shared;
use futures_util::task::AtomicWaker;
use redlock_core::Instant;

/// Reads the clock of a runtime.
pub(crate) type Clock = Arc<dyn Fn() -> Instant + Send + Sync>;

/// Locks a mutex, even after a panic in another thread. That is safe because no guarded value is
/// ever left half changed.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Wakes tasks when it is dropped. Wakers run foreign code, so they are collected under a lock, and
/// woken outside it.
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

/// Tells one task that something has changed.
#[derive(Default)]
pub(crate) struct ChangeSignal {
    /// It is set before the task is woken.
    is_set: AtomicBool,
    waker: AtomicWaker,
}

impl ChangeSignal {
    #[inline]
    pub(crate) fn set(&self) {
        self.is_set.store(true, Ordering::Release);
        self.waker.wake();
    }

    /// Returns whether the signal was set since the last call. The next change wakes `waker`.
    pub(crate) fn take(&self, waker: &Waker) -> bool {
        self.waker.register(waker);
        self.is_set.swap(false, Ordering::AcqRel)
    }
}

/// Is cancelled when it is dropped. Any number of futures can wait for that.
#[derive(Debug)]
pub(crate) struct CancelSignal {
    _sender: oneshot::Sender<()>,
    cancelled: Shared<oneshot::Receiver<()>>,
}

impl CancelSignal {
    pub(crate) fn new() -> Self {
        let (_sender, receiver) = oneshot::channel();
        Self {
            _sender,
            cancelled: receiver.shared(),
        }
    }

    /// Resolves when the signal is dropped. The future does not keep the signal alive.
    pub(crate) fn cancelled(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        self.cancelled.clone().map(|_| ())
    }
}
