//! Waits for an item.
//!
//! The callers of one handle take turns, and the one whose turn it is waits in a line with those of
//! other processes. Only the first in line watches the queue, so an item costs the same for any
//! number of idle workers. A caller that leaves more items behind wakes as many others.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use redlock_driver::{Error as LeaseError, Instant, Lock, Reply, Runtime};

use crate::claim::Claim;
use crate::claims::Claims;
use crate::error::Error;
use crate::scripts;
use crate::time::within;

type ClaimResult<R> = Result<Option<Claim<R>>, Error>;

impl<R: Runtime> Claims<R> {
    /// Claims the next item, and waits for one for at most `patience`. Returns `None` if there was
    /// none.
    ///
    /// The server reports new items, unless `wake_on_release` is off or `CLIENT TRACKING` is not
    /// available: then the worker asks after each `retry_delay`. Items whose delay is over, and
    /// those of workers that have crashed, are claimed when they are due. A server that cannot be
    /// reached is asked again as long as there is time. The last [`try_claim`](Self::try_claim) may
    /// begin when `patience` ends, and each of its requests has the operation timeout.
    ///
    /// If the replies to several claims in a row are late, the worker backs off for up to 4 s.
    ///
    /// Idle processes wait in line, so an item wakes one of them. One that is killed delays an item
    /// by up to 1.6 s with the default settings. If the user may not run `SET` and `DEL`, there is
    /// no line, and each item wakes all of them.
    ///
    /// # Cancel safety
    /// As for [`try_claim`](Self::try_claim).
    ///
    /// # Errors
    /// As for [`try_claim`](Self::try_claim), with the reason why the last attempt has failed. An
    /// error that is not [transient](Error::is_transient) ends the wait at once.
    pub async fn claim_within(&self, patience: Duration) -> Result<Option<Claim<R>>, Error> {
        let runtime = self.queue.scripts.runtime();
        let end = runtime.now().saturating_add(patience);
        let lock = self.lock_for_call();

        let claimed = self.claim_after_backoff(end, &lock).await;
        if is_final(&claimed) || runtime.now() >= end {
            return claimed;
        }

        self.boxed_wait(claimed, end, lock).await
    }

    #[inline(never)]
    fn boxed_wait(
        &self,
        claimed: ClaimResult<R>,
        end: Instant,
        lock: Lock<R>,
    ) -> BoxFuture<'_, ClaimResult<R>> {
        Box::pin(self.wait(claimed, end, lock))
    }

    /// Waits until `end` for a better result than `claimed`.
    async fn wait(
        &self,
        mut claimed: ClaimResult<R>,
        end: Instant,
        lock: Lock<R>,
    ) -> ClaimResult<R> {
        let scripts = &self.queue.scripts;
        let runtime = scripts.runtime();

        // If the turn does not come in time, the claim after the wait is the last one.
        let mut turn = self.turn.try_lock();
        if turn.is_none() {
            turn = within(scripts, end, self.turn.lock()).await;
            claimed = self.claim_after_backoff(end, &lock).await;
        }

        let new_waiter = || scripts.idle_waiter(&self.queue.keys.added, self.config());
        let mut waiter = new_waiter();
        while turn.is_some() && !is_final(&claimed) && runtime.now() < end {
            // Either the queue was empty, or the claim has failed with a transient error.
            let is_empty = claimed.is_ok();
            // The reply of an empty queue says when a delay ends or a claim runs out. No change of
            // a key announces that, so the wait must end by then.
            let due = if is_empty {
                self.queue.next_due()
            } else {
                None
            };

            // The waiter needs the runtime, and this future may be polled elsewhere. So a task
            // takes the waiter, and gives it back.
            let manager = self.manager.clone();
            let wait = async move {
                select(
                    pin!(manager.closing()),
                    pin!(waiter.wait(is_empty, due, end)),
                )
                .await;
                waiter
            };
            waiter = scripts.in_task(wait).await.ok_or(LeaseError::NoRuntime)?;

            let claim = pin!(self.claim_after_backoff(end, &lock));
            let paused = pin!(self.manager.paused_for_replica(&self.name));
            claimed = match select(claim, paused).await {
                Either::Left((claimed, _)) => claimed,
                // Each process has its own pause after a lost replica. The worker leaves the line
                // for it, because the pauses of all would add up otherwise.
                Either::Right(((), claim)) => {
                    waiter = new_waiter();
                    claim.await
                }
            };
        }

        // Only the first in line learns of new items. If several have come, it wakes the others.
        let was_in_line = waiter.is_in_line();
        drop(waiter);
        if was_in_line && matches!(claimed, Ok(Some(_))) {
            // If no task can be spawned, the other idle workers are not woken together, and take
            // their items one by one.
            let _ = scripts.spawn(self.clone().wake_others());
        }

        claimed
    }

    /// Claims once, at `end` at the latest. After an overload, a fleet of workers that all resumed at
    /// once would make the server late again.
    async fn claim_after_backoff(&self, end: Instant, lock: &Lock<R>) -> ClaimResult<R> {
        if let Some(end_of_backoff) = self.manager.end_of_backoff(&self.name) {
            let resume_at = end_of_backoff.min(end);
            within(&self.queue.scripts, resume_at, self.manager.closing()).await;
        }

        let time_left = end.saturating_since(self.queue.scripts.runtime().now());
        self.claim_once(lock, Some(time_left)).await
    }

    /// Wakes a waiting process for each item that can be claimed.
    async fn wake_others(self) {
        let [items, ready, later, claimed, _, added] = self.queue.keys.all();
        let keys = [items, ready, later, claimed];
        let backlog = self.call(&scripts::BACKLOG, &keys, &[]).await;

        // The next worker in line takes one item without being woken.
        if let Ok(Reply::Int(count @ 2..)) = backlog {
            let others = count.unsigned_abs() - 1;
            self.queue.scripts.wake_line(added, others).await;
        }
    }
}

/// Whether waiting would not change the result.
fn is_final<R: Runtime>(claimed: &ClaimResult<R>) -> bool {
    match claimed {
        Ok(claim) => claim.is_some(),
        Err(error) => !error.is_transient(),
    }
}
