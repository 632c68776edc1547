//! Items that have used up their attempts, and the removal of items.

use redlock_driver::{Reply, Runtime};

use crate::claims::Claims;
use crate::error::Error;
use crate::item::Item;
use crate::keys::Keys;
use crate::queue::unexpected;
use crate::scripts;

impl<R: Runtime> Claims<R> {
    /// Returns items that were set aside because they have used up their attempts, the oldest first. At most `most` of
    /// them.
    ///
    /// # Errors
    /// [`Error::Server`] if the server has not replied as expected.
    pub async fn failed(&self, most: u32) -> Result<Vec<Item>, Error> {
        if most == 0 {
            return Ok(Vec::new());
        }
        let Keys { items, failed, .. } = &self.queue.keys;
        let found = self.call(&scripts::FAILED, &[items, failed], &[most.to_string().as_bytes()]).await?;
        let item = |reply| match reply {
            Reply::Array(fields) => Item::from_reply(fields.try_into().ok()?),
            _ => None,
        };
        let items = match found {
            Reply::Array(found) => found.into_iter().map(item).collect(),
            _ => None,
        };
        items.ok_or(Error::Server(unexpected()))
    }

    /// Puts an item that was set aside at the end of the queue, with all of its attempts. Returns false if there is
    /// none with this id.
    ///
    /// # Errors
    /// As for [`failed`](Self::failed).
    pub async fn revive(&self, id: &str) -> Result<bool, Error> {
        let Keys { items, ready, failed, added, .. } = &self.queue.keys;
        self.change(&scripts::REVIVE, &[items, ready, failed, added], &[id.as_bytes()]).await
    }

    /// Deletes an item, in whatever state it is. A worker that has it loses its claim. Returns false if there is none
    /// with this id.
    ///
    /// It looks through all items that are ready, which delays other commands if there are very many.
    ///
    /// # Errors
    /// As for [`failed`](Self::failed).
    pub async fn remove(&self, id: &str) -> Result<bool, Error> {
        let Keys { items, ready, later, claimed, failed, .. } = &self.queue.keys;
        let keys = [&**items, ready, later, claimed, failed];
        self.change(&scripts::REMOVE, &keys, &[id.as_bytes()]).await
    }
}
