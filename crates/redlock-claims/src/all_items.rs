//! Revives, deletes and checks all items of a queue. For the program `redlock`, and not part of the API.
//!
//! Each step is one short script that leaves the queue whole. So workers go on meanwhile, and a call may be dropped and repeated.

use std::cmp::Ordering;

use redlock_driver::{Reply, Runtime};

use crate::claims::Claims;
use crate::error::Error;
use crate::keys::Keys;
use crate::queue::unexpected;
use crate::scripts;

impl<R: Runtime> Claims<R> {
    /// Revives the items that are set aside at this moment, and adds their number to `revived`.
    ///
    /// # Errors
    /// As for [`revive`](Self::revive). The step that has failed is not counted.
    #[doc(hidden)]
    pub async fn revive_all(&self, revived: &mut u64) -> Result<(), Error> {
        let Keys { items, ready, failed, added, .. } = &self.queue.keys;
        // Items that fail again go to the end of the list. Without this limit they would be revived for ever.
        let mut left = self.counts().await?.failed;
        while left > 0 {
            let (keys, most) = ([&**items, ready, failed, added], left.to_string());
            let count = match self
                .call(&scripts::REVIVE_OLDEST, &keys, &[most.as_bytes(), self.has_replicas()])
                .await?
            {
                Reply::Int(0) => break,
                Reply::Int(count @ 1..) => count.unsigned_abs(),
                _ => return Err(Error::Server(unexpected())),
            };
            (*revived, left) = (*revived + count, left.saturating_sub(count));
        }
        Ok(())
    }

    /// Deletes all items except those whose claim has not run out, and adds their number to `deleted`. Items that come
    /// meanwhile may be deleted too. The fencing counter stays.
    ///
    /// # Errors
    /// As for [`remove`](Self::remove). The step that has failed is not counted.
    #[doc(hidden)]
    pub async fn clear(&self, deleted: &mut u64) -> Result<(), Error> {
        // Workers move items that they do not get only to lists that come later here.
        for list in ["ready", "claimed", "later", "failed"] {
            let before = *deleted;
            let mut left = self.clear_some(list, 0, deleted).await?;
            // Producers may add items as fast as they are deleted. After twice the length, those from before are gone.
            let most = left.saturating_add(*deleted - before).saturating_mul(2);
            while left > 0 && *deleted - before < most {
                left = self.clear_some(list, 0, deleted).await?;
            }
        }
        let mut cursor = self.clear_some("items", 0, deleted).await?;
        while cursor != 0 {
            cursor = self.clear_some("items", cursor, deleted).await?;
        }
        Ok(())
    }

    /// Compares the stored items with the entries of the lists: `Greater` if items are in no list, and `Less` if entries
    /// have no item. It counts fields, so it may miss a difference. Needs the right to `HLEN`.
    ///
    /// # Errors
    /// As for [`counts`](Self::counts).
    #[doc(hidden)]
    pub async fn compare_keys(&self) -> Result<Ordering, Error> {
        match self.call(&scripts::COUNTS, &self.queue.keys.all(), &[b"fields"]).await? {
            Reply::Int(sign) => Ok(sign.cmp(&0)),
            _ => Err(Error::Server(unexpected())),
        }
    }

    /// Makes one step, and returns the length of the list or the next cursor.
    async fn clear_some(&self, key: &str, cursor: u64, deleted: &mut u64) -> Result<u64, Error> {
        let (keys, cursor) = (self.queue.keys.all(), cursor.to_string());
        let reply = self
            .call(&scripts::CLEAR, &keys, &[key.as_bytes(), cursor.as_bytes(), self.has_replicas()])
            .await?;
        if let Reply::Array(fields) = reply
            && let [Reply::Int(count @ 0..), Reply::Text(next)] = &fields[..]
            && let Some(next) = str::from_utf8(next).ok().and_then(|next| next.parse().ok())
        {
            *deleted += count.unsigned_abs();
            return Ok(next);
        }
        Err(Error::Server(unexpected()))
    }
}
