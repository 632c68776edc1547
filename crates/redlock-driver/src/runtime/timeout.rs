//! Waits on the clock of a runtime.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use redlock_core::Instant;

use super::{NotRunning, Runtime, fork};

/// Resolves when the clock has reached `deadline`. A timer that fires early is set again.
pub(crate) async fn sleep_until(runtime: &impl Runtime, deadline: Instant) {
    while runtime.now() < deadline {
        runtime.sleep_until(deadline).await;
    }
}

/// Resolves when this much time has passed.
pub(crate) async fn sleep(runtime: &impl Runtime, duration: Duration) {
    sleep_until(runtime, runtime.now().saturating_add(duration)).await;
}

/// Resolves at `deadline`, or when the runtime stops. A task keeps the time, so this future may be
/// polled anywhere.
pub(crate) async fn sleep_in_task(
    runtime: &impl Runtime,
    deadline: Instant,
) -> Result<(), NotRunning> {
    if runtime.now() < deadline {
        // If the runtime stops, the receiver is cancelled.
        let _ = spawn_sleep(runtime, deadline)?.await;
    }
    Ok(())
}

#[inline(never)]
fn spawn_sleep(
    runtime: &impl Runtime,
    deadline: Instant,
) -> Result<oneshot::Receiver<()>, NotRunning> {
    let clock = runtime.clone();
    fork::spawn_until_dropped(runtime, async move { sleep_until(&clock, deadline).await })
}

/// Resolves when `condition` holds. It checks every 2 ms, which is good enough for a short and rare
/// wait.
pub(crate) async fn poll_until(runtime: &impl Runtime, mut condition: impl FnMut() -> bool) {
    while !condition() {
        sleep(runtime, Duration::from_millis(2)).await;
    }
}

/// Lets the runtime poll other tasks first. For the crates of this workspace, and not part of the
/// API.
pub async fn yield_now() {
    let mut yielded = false;
    poll_fn(|cx| {
        if yielded {
            return Poll::Ready(());
        }

        yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Returns the output of the future, or `None` if the clock reaches `deadline` first.
pub(crate) async fn timeout_at<F: Future>(
    runtime: &impl Runtime,
    deadline: Instant,
    future: F,
) -> Option<F::Output> {
    match select(pin!(future), pin!(sleep_until(runtime, deadline))).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(((), _)) => None,
    }
}

/// Returns the output of the future, or `None` if the clock reaches `deadline` or the runtime stops
/// first. A task keeps the time, so this future may be polled anywhere.
pub(crate) async fn timeout_in_task<F: Future>(
    runtime: &impl Runtime,
    deadline: Instant,
    future: F,
) -> Option<F::Output> {
    match select(pin!(future), pin!(sleep_in_task(runtime, deadline))).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}
