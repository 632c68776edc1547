//! Revives, deletes and checks all items of a queue. The hidden methods are for the program
//! `redlock`, and not part of the API.
//!
//! Each step is one short script that leaves the queue whole. So workers go on meanwhile, and a
//! call may be dropped and repeated.

use std::cmp::Ordering;
use std::time::Duration;

use redlock_driver::{LuaScript, Reply, Runtime};

use crate::claims::Claims;
use crate::error::Error;
use crate::queue::unexpected;
use crate::scripts;
use crate::time::delay_argument;

impl<R: Runtime> Claims<R> {
    /// Deletes the dead letters that were set aside at least `older_than` ago, by the server's
    /// clock, and returns their number. With [`Duration::ZERO`] it deletes all that are there when
    /// it begins.
    ///
    /// An item that is revived or updated meanwhile stays. Items are deleted in batches of up to
    /// 256, each within the operation timeout, so workers go on. It needs only the permissions of a
    /// worker, and works on a server that is full.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use redlock_tokio::claims::{Claims, Error};
    /// # async fn example(images: Claims) -> Result<(), Error> {
    /// let deleted = images.clear_failed(Duration::from_secs(30 * 24 * 60 * 60)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    /// If the future is dropped, the oldest items may be deleted all the same.
    ///
    /// # Errors
    /// As for [`counts`](Self::counts). Repeat the call to delete the rest.
    pub async fn clear_failed(&self, older_than: Duration) -> Result<u64, Error> {
        let mut deleted = 0;
        self.clear_failed_counting(older_than, &mut deleted).await?;
        Ok(deleted)
    }

    /// Does the same as [`clear_failed`](Self::clear_failed), and adds the number to `deleted`,
    /// also after an error.
    ///
    /// # Errors
    /// As for [`clear_failed`](Self::clear_failed). The step that has failed is not counted.
    #[doc(hidden)]
    pub async fn clear_failed_counting(
        &self,
        older_than: Duration,
        deleted: &mut u64,
    ) -> Result<(), Error> {
        // `dead` selects the dead letters: the items that were set aside.
        self.all_steps(
            &scripts::CLEAR,
            b"dead",
            &[
                delay_argument(older_than).as_bytes(),
                self.replicas_argument(),
            ],
            deleted,
        )
        .await
    }

    /// Counts the items that [`clear_failed`](Self::clear_failed) would delete.
    ///
    /// # Errors
    /// As for [`counts`](Self::counts).
    #[doc(hidden)]
    pub async fn count_failed(&self, older_than: Duration) -> Result<u64, Error> {
        let age = delay_argument(older_than);
        let mut count = 0;
        self.step(&scripts::COUNTS, &[b"dead", age.as_bytes()], &mut count)
            .await?;
        Ok(count)
    }

    /// Revives the items that are set aside at this moment, and adds their number to `revived`.
    ///
    /// # Errors
    /// As for [`revive`](Self::revive). The step that has failed is not counted.
    #[doc(hidden)]
    pub async fn revive_all(&self, revived: &mut u64) -> Result<(), Error> {
        let [items, ready, _, _, failed, added] = self.queue.keys.all();
        let keys = [items, ready, failed, added];

        // Items that fail again go to the end of the list. Without this limit they would be revived
        // for ever.
        let mut left = self.counts().await?.failed;
        while left > 0 {
            let max_items = left.to_string();
            let arguments = [max_items.as_bytes(), self.replicas_argument()];
            let reply = self
                .call(&scripts::REVIVE_OLDEST, &keys, &arguments)
                .await?;
            let count = match reply {
                Reply::Int(0) => break,
                Reply::Int(count @ 1..) => count.unsigned_abs(),
                _ => return Err(self.server_error(unexpected())),
            };

            *revived += count;
            left = left.saturating_sub(count);
        }

        Ok(())
    }

    /// Deletes all items except those whose claim has not run out, and adds their number to
    /// `deleted`. Items that come meanwhile may be deleted too. The fencing counter stays.
    ///
    /// # Errors
    /// As for [`remove`](Self::remove). The step that has failed is not counted.
    #[doc(hidden)]
    pub async fn clear(&self, deleted: &mut u64) -> Result<(), Error> {
        // While a worker searches for an item, it may move others from `ready` or `claimed` to
        // `later`, or from any of these to `failed`. In this order, it moves none to a list that is
        // cleared already.
        for list in ["ready", "claimed", "later", "failed"] {
            let before = *deleted;
            let mut left = self.clear_some(list, deleted).await?;

            // Producers may add items as fast as they are deleted, so the list may never be empty.
            // The loop therefore ends after twice the length that the list had at first. That
            // covers the items from before this call, and as many that get ahead of them, as items
            // do that are given back.
            let length = left.saturating_add(*deleted - before);
            let max_deleted = length.saturating_mul(2);
            while left > 0 && *deleted - before < max_deleted {
                left = self.clear_some(list, deleted).await?;
            }
        }

        // This deletes the stored items that are in no list.
        self.all_steps(
            &scripts::CLEAR,
            b"items",
            &[self.replicas_argument()],
            deleted,
        )
        .await
    }

    /// Counts the stored items, also those that are in no list. While the queue changes, the result
    /// is approximate. Needs the permission for `HSCAN`.
    ///
    /// # Errors
    /// As for [`counts`](Self::counts).
    #[doc(hidden)]
    pub async fn count_stored(&self) -> Result<u64, Error> {
        let mut count = 0;
        self.all_steps(&scripts::COUNTS, b"stored", &[], &mut count)
            .await
            .map(|()| count)
    }

    /// Compares the stored items with the entries of the lists: `Greater` if items are in no list,
    /// and `Less` if entries have no item. It counts fields, so it may miss a difference. Needs the
    /// right to `HLEN`.
    ///
    /// # Errors
    /// As for [`counts`](Self::counts).
    #[doc(hidden)]
    pub async fn compare_keys(&self) -> Result<Ordering, Error> {
        match self
            .call(&scripts::COUNTS, &self.queue.keys.all(), &[b"fields"])
            .await?
        {
            Reply::Int(sign) => Ok(sign.cmp(&0)),
            _ => Err(self.server_error(unexpected())),
        }
    }

    /// Makes one step, and returns the length of the list.
    async fn clear_some(&self, key: &str, deleted: &mut u64) -> Result<u64, Error> {
        self.step(
            &scripts::CLEAR,
            &[key.as_bytes(), b"0", self.replicas_argument()],
            deleted,
        )
        .await
    }

    /// Repeats a script with the cursor that it replies, as for `SCAN`, until that is 0 again. Adds
    /// its counts to `total`. Its arguments are `what`, the cursor and `rest`.
    async fn all_steps(
        &self,
        script: &'static LuaScript,
        what: &[u8],
        rest: &[&[u8]],
        total: &mut u64,
    ) -> Result<(), Error> {
        let mut cursor = 0;
        loop {
            let cursor_text = cursor.to_string();
            let arguments = [&[what, cursor_text.as_bytes()], rest].concat();

            cursor = self.step(script, &arguments, total).await?;
            if cursor == 0 {
                return Ok(());
            }
        }
    }

    /// Runs a script that replies with two numbers. Adds the first to `total`, and returns the
    /// second.
    async fn step(
        &self,
        script: &'static LuaScript,
        arguments: &[&[u8]],
        total: &mut u64,
    ) -> Result<u64, Error> {
        let reply = self.call(script, &self.queue.keys.all(), arguments).await?;
        if let Reply::Array(fields) = reply
            && let [Reply::Int(count @ 0..), Reply::Text(next)] = &fields[..]
            && let Some(next) = str::from_utf8(next).ok().and_then(|next| next.parse().ok())
        {
            *total += count.unsigned_abs();
            return Ok(next);
        }

        Err(self.server_error(unexpected()))
    }
}
