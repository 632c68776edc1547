//! A sleep for code that is polled by hand.

use std::task::{Context, Poll, ready};

use redlock_core::Instant;

use super::{BoxFuture, Runtime, timeout};

/// Keeps a sleep between polls, with the instant for which it was made.
#[derive(Default)]
pub(crate) struct KeptSleep(Option<(Instant, BoxFuture)>);

impl KeptSleep {
    /// Polls the sleep for `end`. If there is none, or one for another instant, `start` makes it.
    pub(crate) fn poll<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        end: Instant,
        cx: &mut Context<'_>,
        start: impl FnOnce() -> F,
    ) -> Poll<()> {
        self.0.take_if(|(kept_end, _)| *kept_end != end);
        let (_, sleep) = self.0.get_or_insert_with(|| (end, Box::pin(start())));

        ready!(sleep.as_mut().poll(cx));
        self.0 = None;
        Poll::Ready(())
    }

    /// Polls a sleep that lasts until the clock of `runtime` has reached `end`.
    pub(crate) fn poll_until(
        &mut self,
        runtime: &impl Runtime,
        end: Instant,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        self.poll(end, cx, || {
            let runtime = runtime.clone();
            async move { timeout::sleep_until(&runtime, end).await }
        })
    }

    /// Returns the instant for which the sleep was made.
    pub(crate) fn end(&self) -> Option<Instant> {
        self.0.as_ref().map(|(end, _)| *end)
    }
}
