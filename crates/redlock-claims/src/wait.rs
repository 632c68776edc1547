//! Waits for an item.
//!
//! The callers of one handle take turns: the first of them watches the queue, and the next one looks when the first has
//! got an item. So an item that is added is asked for once by each process, and not by each of its workers.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, pending, select};
use redlock_driver::{Error as LeaseError, Instant, KeyChanges, Runtime};

use crate::claim::Claim;
use crate::claims::Claims;
use crate::error::Error;
use crate::time::{sleep_until, spawned, within};

impl<R: Runtime> Claims<R> {
    /// Claims the next item, and waits for one for at most `patience`. Returns `None` if there was none.
    ///
    /// The server reports new items. Items whose delay is over, and those of workers that have crashed, are claimed
    /// when they are due. A server that cannot be reached is asked again as long as there is time.
    ///
    /// # Cancel safety
    /// As for [`try_claim`](Self::try_claim).
    ///
    /// # Errors
    /// As for [`try_claim`](Self::try_claim), with the reason why the last attempt has failed.
    pub async fn claim_within(&self, patience: Duration) -> Result<Option<Claim<R>>, Error> {
        let runtime = self.queue.scripts.runtime();
        let end = runtime.now().saturating_add(patience);
        let claimed = self.try_claim().await;
        if is_final(&claimed) || patience.is_zero() {
            return claimed;
        }
        let Some(mut changes) = within(&self.queue.scripts, end, self.turn.lock()).await else {
            return self.try_claim().await;
        };
        loop {
            let claimed = self.try_claim().await;
            if is_final(&claimed) || runtime.now() >= end {
                return claimed;
            }
            let due = if claimed.is_ok() { self.queue.next_due() } else { None };
            *changes = self.wait(changes.take(), due, end).await?;
        }
    }

    /// Waits until the queue has changed, or an item is due, or some time has passed. Returns the watch for the next
    /// wait.
    async fn wait(
        &self,
        changes: Option<KeyChanges>,
        due: Option<Instant>,
        end: Instant,
    ) -> Result<Option<KeyChanges>, Error> {
        let (scripts, retry_delay) =
            (self.queue.scripts.clone(), self.config().retry_delay().max(SHORTEST_PAUSE));
        let added = self.queue.keys.added.clone();
        let wait = async move {
            let runtime = scripts.runtime();
            let mut changes = changes.or_else(|| scripts.watch(&added));
            let pause = if changes.is_some() { LONGEST_PAUSE.max(retry_delay) } else { retry_delay };
            let until = end.min(runtime.now().saturating_add(pause));
            let until = due.map_or(until, |due| due.min(until));
            let changed = async {
                match &mut changes {
                    Some(changes) => changes.next().await,
                    None => pending().await,
                }
            };
            let is_watched = match select(pin!(changed), pin!(sleep_until(runtime, until))).await {
                Either::Left((is_watched, _)) => is_watched,
                Either::Right(_) => true,
            };
            if is_watched {
                return changes;
            }
            // The server reports nothing at the moment.
            let until = until.min(runtime.now().saturating_add(retry_delay));
            sleep_until(runtime, until).await;
            None
        };
        Ok(spawned(&self.queue.scripts, wait).await.ok_or(LeaseError::NoRuntime)?)
    }
}

/// Whether waiting would not change the result.
const fn is_final<R: Runtime>(claimed: &Result<Option<Claim<R>>, Error>) -> bool {
    !matches!(claimed, Ok(None) | Err(Error::Lease(LeaseError::NotAcquired(_))))
}

/// The pauses between two looks at a queue that reports no changes.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
