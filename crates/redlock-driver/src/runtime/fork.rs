//! Keeps a forked child away from the sockets, tasks and locks of its parent.
//!
//! A child must not even drop them: dropping a socket shuts it down, or takes it out of the poller
//! that the child shares with its parent. And a mutex that another thread held at the fork stays
//! locked.

use std::future::poll_fn;
use std::mem;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use futures_channel::oneshot;
use futures_util::future::{Either, select};

use super::{NotRunning, Runtime};

/// A value that only its own process can use. A forked child leaks its copy.
///
/// The id of the process would show a fork too, but reading that is a system call: with three for
/// each lease, 64 callers get 30 % fewer leases on one node.
#[derive(Clone)]
pub(crate) struct ProcessLocal<T> {
    /// `None` only while it is dropped.
    value: Option<T>,
    owner: Owner,
}

#[derive(Clone)]
enum Owner {
    Creator(forkguard::Guard),
    FirstUser(Arc<OnceLock<forkguard::Guard>>),
}

impl<T> ProcessLocal<T> {
    /// Wraps a value that belongs to this process.
    pub(crate) fn new(value: T) -> Self {
        Self {
            value: Some(value),
            owner: Owner::Creator(forkguard::new()),
        }
    }

    /// Wraps a value that has no sockets yet. It belongs to the process that first uses it or one
    /// of its clones.
    pub(crate) fn unused(value: T) -> Self {
        Self {
            value: Some(value),
            owner: Owner::FirstUser(Arc::default()),
        }
    }

    /// Wraps another value with the same owner.
    pub(crate) fn with(&self, value: T) -> Self {
        Self {
            value: Some(value),
            owner: self.owner.clone(),
        }
    }

    /// Returns the value for use, or `None` in a forked child.
    #[inline]
    pub(crate) fn get(&self) -> Option<&T> {
        if let Owner::FirstUser(guard) = &self.owner {
            guard.get_or_init(forkguard::new);
        }
        self.peek()
    }

    /// Does the same for a caller that does no I/O, and so does not count as the first user.
    #[inline]
    pub(crate) fn peek(&self) -> Option<&T> {
        if self.is_inherited() {
            return None;
        }
        self.value.as_ref()
    }

    #[inline]
    fn is_inherited(&self) -> bool {
        let guard = match &self.owner {
            Owner::Creator(guard) => Some(guard),
            Owner::FirstUser(guard) => guard.get(),
        };
        guard.is_some_and(|guard| guard.clone().detected_fork())
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        if self.is_inherited() {
            mem::forget(self.value.take());
        }
    }
}

/// Returns the output of a future. In a forked child it returns `None`, and neither polls nor drops
/// the future.
pub(crate) fn in_this_process<F: Future>(future: F) -> impl Future<Output = Option<F::Output>> {
    let mut future = ProcessLocal::new(Box::pin(future));
    poll_fn(move |cx| {
        if !future.is_inherited()
            && let Some(future) = &mut future.value
        {
            return future.as_mut().poll(cx).map(Some);
        }
        Poll::Ready(None)
    })
}

/// Runs a task in the background, in this process only. All tasks of the driver start here.
pub(crate) fn spawn(
    runtime: &impl Runtime,
    task: impl Future<Output = ()> + Send + 'static,
) -> Result<(), NotRunning> {
    let task = in_this_process(task);
    runtime.spawn(async {
        task.await;
    })
}

/// Runs `future` in a task until the returned receiver is dropped. The receiver may be polled
/// anywhere. It gets the output, or is cancelled if the runtime stops.
pub(crate) fn spawn_until_dropped<T: Send + 'static>(
    runtime: &impl Runtime,
    future: impl Future<Output = T> + Send + 'static,
) -> Result<oneshot::Receiver<T>, NotRunning> {
    let (mut sender, receiver) = oneshot::channel();
    spawn(runtime, async move {
        if let Either::Left((output, _)) = select(pin!(future), sender.cancellation()).await {
            // The receiver may have been dropped at the same moment.
            let _ = sender.send(output);
        }
    })?;
    Ok(receiver)
}
