//! Waits for an item.
//!
//! The callers of one handle take turns, and the one whose turn it is waits in a line with those of other processes.
//! Only the first in line watches the queue, so an item costs the same for any number of idle workers. A caller that
//! leaves more items behind wakes as many others.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use redlock_driver::{Error as LeaseError, Reply, Runtime};

use crate::claim::Claim;
use crate::claims::Claims;
use crate::error::Error;
use crate::keys::Keys;
use crate::scripts;
use crate::time::within;

impl<R: Runtime> Claims<R> {
    /// Claims the next item, and waits for one for at most `patience`. Returns `None` if there was none.
    ///
    /// The server reports new items, unless `wake_on_release` is off or `CLIENT TRACKING` is not
    /// available: then the worker asks after each `retry_delay`. Items whose delay is over, and
    /// those of workers that have crashed, are claimed when they are due. A server that cannot be
    /// reached is asked again as long as there is time. The last [`try_claim`](Self::try_claim) may
    /// begin when `patience` ends, and each of its requests has the operation timeout.
    ///
    /// Idle processes wait in line, so an item wakes one of them. One that is killed delays an item by up to 1.6 s with the
    /// default settings. If the user may not run `SET` and `DEL`, there is no line, and each item wakes all of them.
    ///
    /// # Cancel safety
    /// As for [`try_claim`](Self::try_claim).
    ///
    /// # Errors
    /// As for [`try_claim`](Self::try_claim), with the reason why the last attempt has failed. An error that is
    /// not [transient](Error::is_transient) ends the wait at once.
    pub async fn claim_within(&self, patience: Duration) -> Result<Option<Claim<R>>, Error> {
        let runtime = self.queue.scripts.runtime();
        let end = runtime.now().saturating_add(patience);
        let mut claimed = self.try_claim().await;
        if is_final(&claimed) || runtime.now() >= end {
            return claimed;
        }
        let mut turn = self.turn.try_lock();
        if turn.is_none() {
            turn = within(&self.queue.scripts, end, self.turn.lock()).await;
            claimed = self.try_claim().await;
        }
        let mut waiter = self
            .queue
            .scripts
            .idle_waiter(&self.queue.keys.added, self.config());
        while turn.is_some() && !is_final(&claimed) && runtime.now() < end {
            let (manager, is_empty) = (self.manager.clone(), claimed.is_ok());
            let due = self.queue.next_due().filter(|_| is_empty);
            let wait = async move {
                select(
                    pin!(manager.closing()),
                    pin!(waiter.wait(is_empty, due, end)),
                )
                .await;
                waiter
            };
            waiter = self
                .queue
                .scripts
                .in_task(wait)
                .await
                .ok_or(LeaseError::NoRuntime)?;
            claimed = self.try_claim().await;
        }
        let was_in_line = waiter.is_in_line();
        drop(waiter);
        if was_in_line && matches!(claimed, Ok(Some(_))) {
            // If no task can be spawned, the other idle workers are not woken together, and take their items one by one.
            let _ = self.queue.scripts.spawn(self.clone().wake_others());
        }
        claimed
    }

    /// Wakes a waiting process for each item that can be claimed.
    async fn wake_others(self) {
        let Keys {
            items,
            ready,
            later,
            claimed,
            added,
            ..
        } = &self.queue.keys;
        // The next worker in line takes one of the `items` without being woken.
        if let Ok(Reply::Int(items @ 2..)) = self
            .call(&scripts::BACKLOG, &[items, ready, later, claimed], &[])
            .await
        {
            self.queue
                .scripts
                .wake_line(added, items.unsigned_abs() - 1)
                .await;
        }
    }
}

/// Whether waiting would not change the result.
fn is_final<R: Runtime>(claimed: &Result<Option<Claim<R>>, Error>) -> bool {
    claimed
        .as_ref()
        .map_or_else(|error| !error.is_transient(), Option::is_some)
}
