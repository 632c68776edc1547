//! Runs the tasks of connections, and keeps them from running in a forked child.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

/// Spawns the tasks of tonic and hyper. They own all sockets, also those that are still connecting.
pub(super) struct Executor(pub(super) Handle);

impl hyper::rt::Executor<BoxFuture<'static, ()>> for Executor {
    fn execute(&self, future: BoxFuture<'static, ()>) {
        self.0.spawn(Task {
            future: Some(future),
            fork_guard: forkguard::new(),
        });
    }
}

/// A task that is neither polled nor dropped in a forked child.
struct Task {
    future: Option<BoxFuture<'static, ()>>,
    fork_guard: forkguard::Guard,
}

impl Task {
    /// Leaks the future if the process has forked.
    ///
    /// A socket that is dropped is removed from the epoll instance, which is the parent's too. The
    /// parent would get no more replies.
    fn forget_in_a_child(&mut self) {
        if self.fork_guard.detected_fork() {
            mem::forget(self.future.take());
        }
    }
}

impl Future for Task {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.forget_in_a_child();
        self.future
            .as_mut()
            .map_or(Poll::Ready(()), |future| future.as_mut().poll(cx))
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.forget_in_a_child();
    }
}
