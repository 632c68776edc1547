//! The queue of tasks. They run on the background thread, except for one that a caller wakes to run
//! it itself.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::sync::{Mutex, PoisonError};
use std::task::Poll;

use async_task::Runnable;
use futures_util::task::AtomicWaker;

/// The tasks that were woken. Each is here once at most.
static WOKEN: Mutex<VecDeque<Runnable>> = Mutex::new(VecDeque::new());

static BACKGROUND: AtomicWaker = AtomicWaker::new();

/// The most tasks that run before the background thread looks at sockets and timers again.
const MAX_TASKS_PER_POLL: usize = 128;

thread_local! {
    /// This is the background thread.
    static IS_BACKGROUND: Cell<bool> = const { Cell::new(false) };
    /// The next task that this thread wakes runs on it.
    static TAKES_TASK: Cell<bool> = const { Cell::new(false) };
    /// This is a caller's thread, and runs a task.
    static RUNS_TASK: Cell<bool> = const { Cell::new(false) };
}

/// Starts a task, which must not panic.
pub(super) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    let (runnable, task) = async_task::spawn(task, schedule);
    task.detach();
    runnable.schedule();
}

/// Runs the tasks that are woken, for ever.
pub(super) fn run_all() -> impl Future<Output = ()> {
    IS_BACKGROUND.set(true);
    poll_fn(|cx| {
        for _ in 0..MAX_TASKS_PER_POLL {
            let mut woken = WOKEN.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(runnable) = woken.pop_front() else {
                BACKGROUND.register(cx.waker());
                return Poll::Pending;
            };

            // A task may wake others, which takes this lock.
            drop(woken);
            runnable.run();
        }

        // Yield to the reactor, and go on afterwards.
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

/// Wakes a task, and polls it once on this thread unless it is woken or running already. The caller
/// holds no lock.
#[cfg(unix)]
pub(super) fn wake_here(waker: std::task::Waker) {
    TAKES_TASK.set(true);
    waker.wake();
    TAKES_TASK.set(false);
}

/// Whether this is a caller's thread that runs a task.
pub(super) fn runs_on_caller() -> bool {
    RUNS_TASK.get()
}

/// Whether this is the background thread.
pub(crate) fn is_current_thread() -> bool {
    IS_BACKGROUND.get()
}

/// Runs a woken task at once if this thread has asked for it, and queues it otherwise.
fn schedule(runnable: Runnable) {
    if TAKES_TASK.replace(false) {
        RUNS_TASK.set(true);
        runnable.run();
        RUNS_TASK.set(false);
    } else {
        WOKEN
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push_back(runnable);
        BACKGROUND.wake();
    }
}
