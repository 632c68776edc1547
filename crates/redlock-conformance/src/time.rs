//! Waits on the clock and the timer of the runtime that is checked.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{Either, select};
use redlock_driver::Runtime;

use super::outcome::{Failure, Outcome};

/// How much too early a sleep may end: one tick of a timer with a resolution of 1 ms, and the
/// rounding of such a clock.
pub const EARLY: Duration = Duration::from_millis(2);

/// How late anything may be. This is more than any timer needs, and more than a busy machine
/// usually takes.
pub const LATE: Duration = Duration::from_millis(100);

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Sleeps for this long.
pub(crate) async fn pause<R: Runtime>(runtime: &R, span: Duration) {
    runtime
        .sleep_until(runtime.now().saturating_add(span))
        .await;
}

/// Returns the output of the future, or `None` if it takes longer than `span`.
pub(crate) async fn with_timeout<R: Runtime, F: Future>(
    runtime: &R,
    span: Duration,
    future: F,
) -> Option<F::Output> {
    match select(pin!(future), pin!(pause(runtime, span))).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(((), _)) => None,
    }
}

/// Returns the output of the future, and how long it took.
pub(crate) async fn timed<R: Runtime, F: Future>(runtime: &R, future: F) -> (F::Output, Duration) {
    let start = runtime.now();
    let output = future.await;
    (output, runtime.now().saturating_since(start))
}

/// Waits until `condition` holds. Fails if that takes longer than `limit`.
pub(crate) async fn eventually<R: Runtime>(
    runtime: &R,
    limit: Duration,
    otherwise: &str,
    mut condition: impl FnMut() -> bool,
) -> Outcome {
    let deadline = runtime.now().saturating_add(limit);
    while !condition() {
        if runtime.now() >= deadline {
            return Err(Failure::likely(format_args!(
                "{otherwise} within {limit:?}"
            )));
        }
        pause(runtime, ms(2)).await;
        // If a sleep returns at once, this loop must still let the watchdog run.
        yield_now().await;
    }
    Ok(())
}

/// Polls the future once, within the calling task.
pub(crate) async fn poll_once<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
    poll_fn(|context| Poll::Ready(std::pin::Pin::new(&mut *future).poll(context))).await
}

/// Lets other tasks run. The driver has the same, and does not publish it.
pub(crate) async fn yield_now() {
    let mut yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
