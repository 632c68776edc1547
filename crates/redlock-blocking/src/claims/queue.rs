//! The handle of a queue.

use std::sync::Arc;
use std::time::Duration;

use redlock_claims::{Added, Counts, Error, Item, Status};
use redlock_driver::{Config, ConfigBuilder};

use super::claim::Claim;
use crate::background::{BackgroundThread, block_on, is_forked, wait};
use crate::close_on_drop::CloseOnDrop;
use crate::manager::Manager;

/// A queue whose items are claimed by one worker at a time. Cheap to clone. It is a handle of its
/// [`Manager`].
#[derive(Clone, Debug)]
pub struct Claims {
    /// Dropped first, because the last handle of a manager closes only the queues that still exist.
    manager: Arc<CloseOnDrop>,
    claims: redlock_claims::Claims<BackgroundThread>,
}

impl Claims {
    /// Makes a handle for the queue `name`, on the server of a manager with one node. Does no I/O.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::new`].
    pub fn new(manager: &Manager, name: impl AsRef<str>) -> Result<Self, Error> {
        let claims = redlock_claims::Claims::new(&manager.shared.manager, name)?;
        Ok(Self {
            manager: Arc::clone(&manager.shared),
            claims,
        })
    }

    /// Changes the settings of the claims. `attempts` is how often an item is handed out before it
    /// is set aside.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::configure`].
    pub fn configure(
        self,
        change: impl FnOnce(ConfigBuilder) -> ConfigBuilder,
    ) -> Result<Self, Error> {
        Ok(Self {
            claims: self.claims.configure(change)?,
            manager: self.manager,
        })
    }

    /// Adds an item at the end of the queue. Nothing happens if the queue has an item with this id.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::add`].
    pub fn add(&self, id: &str, payload: impl AsRef<[u8]>) -> Result<Added, Error> {
        wait(|| self.claims.add(id, payload))
    }

    /// Does the same as [`add`](Self::add), for an item that is handed out after `delay` at the
    /// earliest.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::add_in`].
    pub fn add_in(
        &self,
        delay: Duration,
        id: &str,
        payload: impl AsRef<[u8]>,
    ) -> Result<Added, Error> {
        wait(|| self.claims.add_in(delay, id, payload))
    }

    /// Does the same as [`add`](Self::add) for each pair of an id and a payload, and returns a
    /// result for each, in the same order. The items are sent in batches, so any number of them
    /// does not block the server.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::add_many`].
    #[must_use = "each item may have failed"]
    pub fn add_many(
        &self,
        items: &[(impl AsRef<str>, impl AsRef<[u8]>)],
    ) -> Vec<Result<Added, Error>> {
        wait(|| async { Ok(self.claims.add_many(items).await) })
            .unwrap_or_else(|error| vec![Err(error); items.len()])
    }

    /// Adds an item, or gives it this payload. If a worker has the item, it is handed out again
    /// afterwards.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::add_or_update`].
    pub fn add_or_update(&self, id: &str, payload: impl AsRef<[u8]>) -> Result<Added, Error> {
        wait(|| self.claims.add_or_update(id, payload))
    }

    /// Claims the next item, or returns `None` if there is none at the moment.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::try_claim`].
    pub fn try_claim(&self) -> Result<Option<Claim>, Error> {
        Ok(wait(|| self.claims.try_claim())?
            .map(|claim| Claim::new(Arc::clone(&self.manager), claim)))
    }

    /// Claims the next item, and waits for one for at most `patience`. Returns `None` if there was
    /// none.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::claim_within`].
    pub fn claim_within(&self, patience: Duration) -> Result<Option<Claim>, Error> {
        Ok(wait(|| self.claims.claim_within(patience))?
            .map(|claim| Claim::new(Arc::clone(&self.manager), claim)))
    }

    /// Counts the items.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::counts`].
    pub fn counts(&self) -> Result<Counts, Error> {
        wait(|| self.claims.counts())
    }

    /// Counts the items, and finds the age of the oldest. Returns `None` if the queue has never had
    /// an item.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::status`].
    pub fn status(&self) -> Result<Option<Status>, Error> {
        wait(|| self.claims.status())
    }

    /// Returns up to `most` items that a worker has, in the order in which their claims end.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::claimed`].
    pub fn claimed(&self, most: u32) -> Result<Vec<Item>, Error> {
        wait(|| self.claims.claimed(most))
    }

    /// Returns the next page of [`claimed`](Self::claimed): up to `most` items behind `last`.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::claimed_after`].
    pub fn claimed_after(&self, last: &Item, most: u32) -> Result<Vec<Item>, Error> {
        wait(|| self.claims.claimed_after(last, most))
    }

    /// Returns up to `most` items that were set aside, the oldest first.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::failed`].
    pub fn failed(&self, most: u32) -> Result<Vec<Item>, Error> {
        wait(|| self.claims.failed(most))
    }

    /// Returns the next page of [`failed`](Self::failed): up to `most` items behind `last`.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::failed_after`].
    pub fn failed_after(&self, last: &Item, most: u32) -> Result<Vec<Item>, Error> {
        wait(|| self.claims.failed_after(last, most))
    }

    /// Puts an item that was set aside at the end of the queue. Returns false if there is none with
    /// this id.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::revive`].
    pub fn revive(&self, id: &str) -> Result<bool, Error> {
        wait(|| self.claims.revive(id))
    }

    /// Deletes an item, in whatever state it is. Returns false if there is none with this id.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::remove`].
    pub fn remove(&self, id: &str) -> Result<bool, Error> {
        wait(|| self.claims.remove(id))
    }

    /// Deletes the dead letters that were set aside at least `older_than` ago, and returns their
    /// number. An item that is revived or updated meanwhile stays.
    ///
    /// # Errors
    /// As for [`redlock_claims::Claims::clear_failed`].
    pub fn clear_failed(&self, older_than: Duration) -> Result<u64, Error> {
        wait(|| self.claims.clear_failed(older_than))
    }

    /// Gives back the items of all claims that this handle and its clones have made. Threads that
    /// wait for an item get an error at once, and later claims fail. It blocks for as long as
    /// [`redlock_claims::Claims::close`] waits.
    pub fn close(&self) {
        if !is_forked() {
            block_on(self.claims.close());
        }
    }

    /// The settings of the claims.
    #[must_use]
    pub fn config(&self) -> &Config {
        self.claims.config()
    }
}
