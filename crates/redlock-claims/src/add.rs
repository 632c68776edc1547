//! Adds items.

use std::time::Duration;

use redlock_driver::{Fault, Reply, Runtime};

use crate::claims::Claims;
use crate::error::Error;
use crate::item::{MAX_ID, MAX_PAYLOAD};
use crate::queue::unexpected;
use crate::scripts;
use crate::time::delay_argument;

/// The result of [`Claims::add`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Added {
    /// The item was added.
    New,
    /// The queue already has an item with this id: it waits, a worker has it, or it was set aside. Only
    /// [`Claims::add_or_update`] changes it.
    Known,
}

impl<R: Runtime> Claims<R> {
    /// Adds an item at the end of the queue. Nothing happens if the queue has an item with this id, so an `add` that
    /// has failed may be repeated. If a worker may have the item and must not miss the change, use
    /// [`add_or_update`](Self::add_or_update).
    ///
    /// An id that is in no list, because a key of the queue was deleted or evicted, is added as a new one. If a worker may
    /// still have that item, it is handed out when the claim ends, or after the ttl of this handle.
    ///
    /// # Cancel safety
    /// If the future is dropped after its first poll, the item may be added all the same.
    ///
    /// # Errors
    /// - [`Error::EmptyId`], [`Error::IdTooLong`] and [`Error::PayloadTooLarge`]: nothing was sent.
    /// - [`Error::Server`] if the server is full, or has not replied as expected.
    /// - [`Error::Lease`] with `NoRuntime` if no async runtime runs here.
    pub async fn add(&self, id: &str, payload: impl AsRef<[u8]>) -> Result<Added, Error> {
        self.add_in(Duration::ZERO, id, payload).await
    }

    /// Does the same as [`add`](Self::add), for an item that is handed out after `delay` at the earliest.
    ///
    /// # Errors
    /// As for [`add`](Self::add).
    pub async fn add_in(&self, delay: Duration, id: &str, payload: impl AsRef<[u8]>) -> Result<Added, Error> {
        let payload = payload.as_ref();
        check_item(id, payload)?;
        let added = self.add_batch(delay, &[id.as_bytes(), payload]).await?;
        added.first().copied().ok_or(Error::Server(unexpected()))
    }

    /// Does the same as [`add`](Self::add) for each pair of an id and a payload, and returns a result for each, in the same
    /// order. That is also their order in the queue. If an id occurs twice, the second is [`Added::Known`].
    ///
    /// The items are sent in batches of at most 512 items and 128 KiB, one after the other and each within the operation
    /// timeout. So any number of them blocks neither the server nor other calls, and workers may get the first items before
    /// the last are added.
    ///
    /// ```
    /// # use redlock_tokio::claims::{Claims, Error};
    /// # async fn example(mails: Claims) -> Result<(), Error> {
    /// let items: Vec<_> = (0..100_000).map(|user| (format!("news-{user}"), user.to_string())).collect();
    /// for added in mails.add_many(&items).await {
    ///     added?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    /// If the future is dropped after its first poll, the first items may be added all the same.
    ///
    /// # Errors
    /// Each item has those of [`add`](Self::add). One that is empty or too large does not affect the others. If a batch
    /// fails, the later items are not sent: they have its cause, as [`Fault::NotExecuted`]. The call may be repeated, but
    /// an item that was completed meanwhile is added again.
    #[must_use = "each item may have failed"]
    pub async fn add_many(&self, items: &[(impl AsRef<str>, impl AsRef<[u8]>)]) -> Vec<Result<Added, Error>> {
        let item = |at: usize| items.get(at).map(|(id, payload)| (id.as_ref(), payload.as_ref()));
        let (mut results, mut failure) = (Vec::with_capacity(items.len()), None);
        while let Some((id, payload)) = item(results.len()) {
            if let Some(error) = check_item(id, payload).err().or_else(|| failure.clone()) {
                results.push(Err(error));
                continue;
            }
            let (mut batch, mut checks, mut size) = (Vec::new(), Vec::new(), 0);
            while let Some((id, payload)) = item(results.len() + checks.len()) {
                let check = check_item(id, payload);
                if check.is_ok() {
                    size += id.len() + payload.len();
                    if size > BATCH_SIZE || batch.len() == 2 * BATCH_ITEMS {
                        break;
                    }
                    batch.extend([id.as_bytes(), payload]);
                }
                checks.push(check);
            }
            match self.add_batch(Duration::ZERO, &batch).await {
                Ok(added) => {
                    let mut added = added.into_iter();
                    let mut next = || added.next().ok_or(Error::Server(unexpected()));
                    results.extend(checks.into_iter().map(|check| check.and_then(|()| next())));
                }
                Err(error) => {
                    results.extend(checks.into_iter().map(|check| check.and_then(|()| Err(error.clone()))));
                    failure = Some(not_sent(error));
                }
            }
        }
        results
    }

    /// Adds an item, or gives the one with this id a new payload and all of its attempts. Either way, a claim that
    /// begins after this call gets the item. Use it if the id names something that has changed.
    ///
    /// | the item | what happens |
    /// | --- | --- |
    /// | waits | it keeps its place and its delay |
    /// | is claimed | the worker goes on with the old payload. When it completes the item, that goes to the end of the queue |
    /// | was set aside | it goes to the end of the queue |
    ///
    /// All workers of the queue must be of a version that has this method. An older one deletes the new payload when it
    /// completes the old one.
    ///
    /// # Cancel safety
    /// As for [`add`](Self::add).
    ///
    /// # Errors
    /// As for [`add`](Self::add). A call that has failed may still arrive, also after a later one.
    pub async fn add_or_update(&self, id: &str, payload: impl AsRef<[u8]>) -> Result<Added, Error> {
        let payload = payload.as_ref();
        check_item(id, payload)?;
        let (keys, ttl) = (self.queue.keys.all(), self.ttl_argument());
        let is_new = self.change(&scripts::UPDATE, &keys, &[id.as_bytes(), payload, ttl.as_bytes()]).await?;
        Ok(if is_new { Added::New } else { Added::Known })
    }

    /// Runs one script for these ids and payloads, which alternate.
    async fn add_batch(&self, delay: Duration, items: &[&[u8]]) -> Result<Vec<Added>, Error> {
        let (delay, ttl) = (delay_argument(delay), self.ttl_argument());
        let arguments = [items, &[delay.as_bytes(), ttl.as_bytes(), self.has_replicas()]].concat();
        match self.call(&scripts::ADD, &self.queue.keys.all(), &arguments).await? {
            Reply::Text(digits) if 2 * digits.len() == items.len() => Ok(digits
                .iter()
                .map(|digit| if *digit == b'1' { Added::New } else { Added::Known })
                .collect()),
            _ => Err(Error::Server(unexpected())),
        }
    }

    fn ttl_argument(&self) -> String {
        delay_argument(self.config().ttl().as_duration())
    }
}

const fn check_item(id: &str, payload: &[u8]) -> Result<(), Error> {
    match (id.len(), payload.len()) {
        (0, _) => Err(Error::EmptyId),
        (size, _) if size > MAX_ID => Err(Error::IdTooLong { size }),
        (_, size) if size > MAX_PAYLOAD => Err(Error::PayloadTooLarge { size }),
        _ => Ok(()),
    }
}

/// Returns the error for items that are not sent after this one.
fn not_sent(error: Error) -> Error {
    match error {
        Error::Server(Fault::Unknown(cause)) => Error::Server(Fault::NotExecuted(cause)),
        error => error,
    }
}

/// How many items one script adds. That takes the server about 2 ms.
const BATCH_ITEMS: usize = 512;

/// How many bytes the items of one script have: as many as the largest item.
const BATCH_SIZE: usize = MAX_ID + MAX_PAYLOAD;
