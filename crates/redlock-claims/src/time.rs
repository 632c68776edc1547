//! Waits on the clock of a runtime, also for callers that run elsewhere.

use std::pin::pin;
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use redlock_driver::{Instant, Runtime, ScriptRunner};

/// Resolves when the clock has reached `deadline`. Must be polled within a task of the runtime.
pub(crate) async fn sleep_until(runtime: &impl Runtime, deadline: Instant) {
    // A timer may fire early.
    while runtime.now() < deadline {
        runtime.sleep_until(deadline).await;
    }
}

/// Returns the output of the future, or `None` if the clock reaches `deadline` first or the runtime has stopped. May be
/// polled anywhere: a task of the runtime keeps the time.
pub(crate) async fn within<F: Future>(
    scripts: &ScriptRunner<impl Runtime>,
    deadline: Instant,
    future: F,
) -> Option<F::Output> {
    let (mut caller, timed_out) = oneshot::channel::<()>();
    let clock = scripts.runtime().clone();
    // `timed_out` resolves when this task ends.
    let timer = async move {
        select(pin!(sleep_until(&clock, deadline)), caller.cancellation()).await;
    };
    scripts.spawn(timer).ok()?;
    match select(pin!(future), timed_out).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}

/// Runs a future in a task of the runtime, and returns its output. `None` if the runtime has stopped. If the caller
/// goes away, the future is dropped.
pub(crate) async fn spawned<T: Send + 'static>(
    scripts: &ScriptRunner<impl Runtime>,
    future: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let (mut sender, output) = oneshot::channel();
    let task = async move {
        let output = match select(pin!(future), sender.cancellation()).await {
            Either::Left((output, _)) => output,
            Either::Right(_) => return,
        };
        // The caller may have gone away at the same moment.
        let _ = sender.send(output);
    };
    scripts.spawn(task).ok()?;
    output.await.ok()
}

/// Returns a delay as a script takes it: milliseconds, rounded up, and few enough for the numbers of Lua.
pub(crate) fn delay_argument(delay: Duration) -> String {
    // More than a thousand years.
    const LONGEST: u128 = 1 << 45;
    delay.as_nanos().div_ceil(1_000_000).min(LONGEST).to_string()
}
