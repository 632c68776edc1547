//! Waits for an item.
//!
//! The callers of one handle take turns, and the one whose turn it is waits in a line with those of other processes.
//! Only the first in line watches the queue, so an item costs the same for any number of idle workers. A caller that
//! leaves more items behind wakes as many others.

use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{Either, join, pending, select};
use futures_util::stream::BoxStream;
use redlock_driver::{Error as LeaseError, Instant, KeyChanges, Reply, Runtime};

use crate::claim::Claim;
use crate::claims::Claims;
use crate::error::Error;
use crate::keys::Keys;
use crate::scripts;
use crate::time::{sleep_until, spawned, within};

impl<R: Runtime> Claims<R> {
    /// Claims the next item, and waits for one for at most `patience`. Returns `None` if there was none.
    ///
    /// The server reports new items. Items whose delay is over, and those of workers that have crashed, are claimed
    /// when they are due. A server that cannot be reached is asked again as long as there is time. The last request may
    /// end one operation timeout after `patience`.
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
        let mut waiter = Waiter { line: None, join_at: runtime.now(), is_first: false, changes: None };
        while turn.is_some() && !is_final(&claimed) && runtime.now() < end {
            let (this, due) = (self.clone(), self.queue.next_due().filter(|_| claimed.is_ok()));
            // A claim that has failed may give an item back, and so report a change to its own caller.
            let pause = if claimed.is_ok() {
                Duration::ZERO
            } else {
                self.config().retry_delay().max(SHORTEST_PAUSE)
            };
            let not_before = end.min(runtime.now().saturating_add(pause));
            let wait = async move {
                let pause = sleep_until(this.queue.scripts.runtime(), not_before);
                select(pin!(this.manager.closing()), pin!(join(pause, waiter.wait(&this, due, end)))).await;
                waiter
            };
            waiter = spawned(&self.queue.scripts, wait).await.ok_or(LeaseError::NoRuntime)?;
            claimed = self.try_claim().await;
        }
        if waiter.line.take().is_some() && matches!(claimed, Ok(Some(_))) {
            // Without a runtime, the others take their items one by one.
            let _ = self.queue.scripts.spawn(self.clone().wake_others());
        }
        claimed
    }

    /// Wakes a waiting process for each item that can be claimed.
    async fn wake_others(self) {
        let Keys { items, ready, later, claimed, added, .. } = &self.queue.keys;
        // The next in line takes one of them anyway.
        if let Ok(Reply::Int(items @ 2..)) =
            self.call(&scripts::BACKLOG, &[items, ready, later, claimed], &[]).await
        {
            self.queue.scripts.wake_line(added, items.unsigned_abs() - 1).await;
        }
    }
}

/// The caller whose turn it is.
struct Waiter {
    /// Says whether it is the first in line.
    line: Option<BoxStream<'static, bool>>,
    /// When it joins the line, if it is in none.
    join_at: Instant,
    /// Without a line, each waiter is the first.
    is_first: bool,
    /// The watch of the queue, which only the first has.
    changes: Option<KeyChanges>,
}

impl Waiter {
    /// Waits until it is time to look at the queue. Must be polled within a task of the runtime.
    async fn wait<R: Runtime>(&mut self, claims: &Claims<R>, due: Option<Instant>, end: Instant) {
        let (scripts, added) = (&claims.queue.scripts, &claims.queue.keys.added);
        let (runtime, retry_delay) = (scripts.runtime(), claims.config().retry_delay().max(SHORTEST_PAUSE));
        // All waiters look now and then, because the first may be unable to claim.
        let until = end.min(runtime.now().saturating_add(LONGEST_PAUSE.max(retry_delay)));
        loop {
            if self.line.is_none() && runtime.now() >= self.join_at {
                self.line = Some(scripts.join_line(added).boxed());
            }
            let Self { line, is_first, changes, join_at } = self;
            let was_first = *is_first;
            *changes = if was_first { changes.take().or_else(|| scripts.watch(added)) } else { None };
            let changed = async {
                if !was_first {
                    return pending().await;
                }
                // A new watch reports a change at once, so no item is missed.
                if let Some(changes) = changes
                    && changes.next().await
                {
                    return;
                }
                // The server reports nothing at the moment.
                *changes = None;
                sleep_until(runtime, runtime.now().saturating_add(retry_delay)).await;
            };
            let moved = async {
                while *is_first == was_first {
                    let Some(places) = line else { return sleep_until(runtime, *join_at).await };
                    *is_first = places.next().await.unwrap_or_else(|| {
                        (*line, *join_at) = (None, runtime.now().saturating_add(LONGEST_PAUSE));
                        true
                    });
                }
            };
            let until = due.filter(|_| was_first).map_or(until, |due| due.min(until));
            let (changed, timer) = (pin!(changed), pin!(sleep_until(runtime, until)));
            if let Either::Left(_) = select(select(changed, timer), pin!(moved)).await {
                return;
            }
        }
    }
}

/// Whether waiting would not change the result.
fn is_final<R: Runtime>(claimed: &Result<Option<Claim<R>>, Error>) -> bool {
    claimed.as_ref().map_or_else(|error| !error.is_transient(), Option::is_some)
}

/// The pauses between two looks at a queue that reports no changes.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
