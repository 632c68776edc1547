//! Tells an idle worker of a queue when to look for an item.

use std::fmt;
use std::future::poll_fn;
use std::time::Duration;

use redlock_core::{Config, Instant, NodeId};

use super::attempt_rules::Votes;
use super::waiter::Waiter;
use crate::runtime::{Runtime, timeout};
use crate::wait::times::retry_delay;

/// Waits as the caller of a lock does, with an empty queue in the place of a taken key. Dropping it
/// leaves the line.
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

    /// Waits until the worker is to claim again, and until `end` at most. Must be polled within a
    /// task of the runtime.
    ///
    /// `is_empty` is false if the last claim has failed. `due` is when the next item can be
    /// claimed.
    pub async fn wait(&mut self, is_empty: bool, due: Option<Instant>, end: Instant) {
        // The waiter is made for locks, so an empty queue is passed as a lock that is taken. There
        // is one node, which has granted nothing.
        self.waiter.on_attempt_failed(Votes {
            is_refused: is_empty,
            granted: 0,
        });

        // A claim that has failed may give an item back, and so report a change to its own worker.
        // So the node is watched only if the queue is empty.
        let only_node = [NodeId::new(0)];
        let watched = if is_empty { &only_node[..] } else { &[] };

        let runtime = self.waiter.runtime().clone();
        let retry_at = runtime.now().saturating_add(self.retry_delay);
        let mut wake_at = end;
        loop {
            let next_advice = poll_fn(|cx| self.waiter.poll(watched, cx));
            let Some(advice) = timeout::timeout_at(&runtime, wake_at, next_advice).await else {
                return;
            };
            let queue_has_changed = !advice.hints.is_empty();
            if queue_has_changed {
                return;
            }

            // The worker claims again after its `retry_delay`, or later if the waiter advises that
            // because it expects to be woken.
            wake_at = advice.skip_until.max(retry_at).min(end);
            // An item that becomes due is for the first worker in the line.
            if let Some(due) = due
                && !self.waiter.is_behind_others()
            {
                wake_at = wake_at.min(due);
            }
        }
    }

    /// Whether the worker has a place in a line, behind which others may wait.
    #[must_use]
    pub const fn is_in_line(&self) -> bool {
        self.waiter.has_place()
    }
}

impl<R> fmt::Debug for IdleWaiter<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdleWaiter").finish_non_exhaustive()
    }
}
