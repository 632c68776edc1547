//! Tells an idle worker of a queue when to look for an item.

use std::fmt;
use std::future::poll_fn;
use std::time::Duration;

use redlock_core::{Config, Instant, NodeId};

use super::attempt_rules::WaitStage;
use super::{Votes, Waiter};
use crate::runtime::{Runtime, timeout};
use crate::wait::times::retry_delay;

/// Waits as the caller of a lock does, with an empty queue in the place of a taken key. Dropping it leaves the line.
pub struct IdleWaiter<R> {
    waiter: Waiter<R>,
    retry_delay: Duration,
}

impl<R: Runtime> IdleWaiter<R> {
    pub(crate) fn new(waiter: Waiter<R>, config: &Config) -> Self {
        Self {
            waiter,
            retry_delay: retry_delay(config),
        }
    }

    /// Waits until the worker is to look again, and until `end` at most. Must be polled within a task of the runtime.
    ///
    /// `is_empty` is false if the last look has failed. `due` is when the next item can be claimed.
    pub async fn wait(&mut self, is_empty: bool, due: Option<Instant>, end: Instant) {
        let (waiter, node) = (&mut self.waiter, [NodeId::new(0)]);
        waiter.on_attempt_failed(Votes {
            is_refused: is_empty,
            is_late: false,
            granted: 0,
        });
        // A claim that has failed may give an item back, and so report a change to its own worker.
        let refused = if is_empty { &node[..] } else { &[] };
        let runtime = waiter.runtime.clone();
        let (retry_at, mut until) = (runtime.now().saturating_add(self.retry_delay), end);
        while let Some(advice) =
            timeout::timeout_at(&runtime, until, poll_fn(|cx| waiter.poll(refused, cx))).await
            && advice.hints.is_empty()
        {
            let due = due.filter(|_| !matches!(waiter.machine.stage(), WaitStage::Behind(_)));
            until = advice
                .skip_until
                .max(retry_at)
                .min(due.unwrap_or(end))
                .min(end);
        }
    }

    /// Whether the worker has a place in a line, behind which others may wait.
    #[must_use]
    pub const fn is_in_line(&self) -> bool {
        self.waiter.place.is_some()
    }
}

impl<R> fmt::Debug for IdleWaiter<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdleWaiter").finish_non_exhaustive()
    }
}
