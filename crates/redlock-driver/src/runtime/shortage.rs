//! Runs blocking calls, and turns a lack of threads into an error. For the crates of this
//! workspace, and not part of the API.

use std::mem::DropGuard;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{io, thread};

use futures_channel::oneshot;
use redlock_core::Problem;

use crate::io_cause::io_error_with;

/// Runs a blocking call on a new thread, from the first poll on. The call goes on if the future is
/// dropped.
///
/// If the system starts no thread, the pools of the runtimes return no error: that of tokio panics,
/// and that of the crate `blocking` tries again in a loop that stops its executor.
///
/// # Errors
/// The error of the call, or one for which [`io_cause`](crate::io_cause::io_cause) says that there
/// is no thread.
pub async fn on_thread<T: Send + 'static>(
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    static THREADS: AtomicUsize = AtomicUsize::new(0);

    let other_threads = THREADS.fetch_add(1, Ordering::Relaxed);
    let counted = DropGuard::new((), |()| {
        THREADS.fetch_sub(1, Ordering::Relaxed);
    });
    let no_thread = || io_error_with(Problem::NoThread.cause());
    if other_threads >= MAX_THREADS {
        return Err(no_thread());
    }

    let (sender, result) = oneshot::channel();
    let run = move || {
        let _counted = counted;
        // The future may have been dropped.
        let _ = sender.send(call());
    };
    let thread = thread::Builder::new().name("redlock-call".to_owned());
    thread.spawn(run).map_err(|_| no_thread())?;

    // Only a panic drops the sender without a result.
    result
        .await
        .map_err(|_| io_error_with(Problem::Panicked.cause()))?
}

/// Bounds the threads that a resolver or a file system keeps while it hangs. The pool of tokio has
/// the same limit.
const MAX_THREADS: usize = 512;
