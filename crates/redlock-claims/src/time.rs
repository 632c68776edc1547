//! Waits on the clock of a runtime, also for callers that run elsewhere.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use redlock_driver::{Instant, Runtime, ScriptRunner};

/// Returns the output of the future, or `None` if the clock reaches `deadline` first or the runtime
/// has stopped. May be polled anywhere: a task of the runtime keeps the time.
pub(crate) async fn within<F: Future>(
    scripts: &ScriptRunner<impl Runtime>,
    deadline: Instant,
    future: F,
) -> Option<F::Output> {
    let clock = scripts.runtime().clone();
    let timer = scripts.in_task(async move {
        // A timer may fire early.
        while clock.now() < deadline {
            clock.sleep_until(deadline).await;
        }
    });

    match select(pin!(future), pin!(timer)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}

/// Returns a delay as a script takes it: milliseconds, rounded up, and few enough for the numbers
/// of Lua.
pub(crate) fn delay_argument(delay: Duration) -> String {
    // More than a thousand years.
    const MAX_MILLIS: u128 = 1 << 45;
    delay
        .as_nanos()
        .div_ceil(1_000_000)
        .min(MAX_MILLIS)
        .to_string()
}
