//! Lists claimed and failed items, and revives and removes items.

use std::time::{Duration, SystemTime};

use redlock_driver::{Reply, Runtime};

use crate::claims::Claims;
use crate::error::Error;
use crate::item::{Item, Position, read_reason};
use crate::keys::Keys;
use crate::queue::unexpected;
use crate::scripts;

impl<R: Runtime> Claims<R> {
    /// Returns items that were set aside, with the time and the reason, the oldest first. At most
    /// `most` of them; [`failed_after`](Self::failed_after) returns the next ones.
    ///
    /// They are read in small pages, each within the operation timeout, so a long list delays no
    /// other command.
    ///
    /// # Errors
    /// As for [`counts`](Self::counts).
    pub async fn failed(&self, most: u32) -> Result<Vec<Item>, Error> {
        self.list(List::Failed, None, most).await
    }

    /// Returns the next page of [`failed`](Self::failed): at most `most` items behind `last`. Items
    /// may be revived or removed between two pages, `last` too.
    ///
    /// ```
    /// # use redlock_tokio::claims::{Claims, Error};
    /// # async fn example(images: Claims) -> Result<(), Error> {
    /// let mut page = images.failed(100).await?;
    /// while let Some(last) = page.last() {
    ///     page.iter().for_each(|item| println!("{:?}", item.id));
    ///     page = images.failed_after(last, 100).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`failed`](Self::failed).
    pub async fn failed_after(&self, last: &Item, most: u32) -> Result<Vec<Item>, Error> {
        self.list(List::Failed, last.position.clone(), most).await
    }

    /// Returns items that a worker has, or had until its claim ran out, in the order in which their
    /// claims end. At most `most` of them; [`claimed_after`](Self::claimed_after) returns the next
    /// ones.
    ///
    /// They are read in small pages. An item whose claim is renewed between two pages may be
    /// returned again.
    ///
    /// # Errors
    /// As for [`failed`](Self::failed).
    pub async fn claimed(&self, most: u32) -> Result<Vec<Item>, Error> {
        self.list(List::Claimed, None, most).await
    }

    /// Returns the next page of [`claimed`](Self::claimed): at most `most` items behind `last`.
    ///
    /// # Errors
    /// As for [`failed`](Self::failed).
    pub async fn claimed_after(&self, last: &Item, most: u32) -> Result<Vec<Item>, Error> {
        self.list(List::Claimed, last.position.clone(), most).await
    }

    /// Reads pages of a list, behind `after`, until it has `max_items` items or the list ends.
    async fn list(
        &self,
        list: List,
        mut after: Option<Position>,
        max_items: u32,
    ) -> Result<Vec<Item>, Error> {
        let max_items = usize::try_from(max_items).unwrap_or(usize::MAX);
        let mut found = Vec::new();

        while found.len() < max_items {
            let count = (max_items - found.len()).min(MAX_PAGE_ITEMS);
            let page = self.read_page(list, after.as_ref(), count).await?;
            if page.is_empty() {
                break;
            }

            for entry in page {
                let (position, item) = list
                    .read_entry(entry)
                    .ok_or_else(|| self.server_error(unexpected()))?;
                // An entry whose payload was deleted has no item, but the next page begins behind
                // it.
                if let Some(mut item) = item {
                    item.position = Some(position.clone());
                    found.push(item);
                }
                after = Some(position);
            }
        }

        Ok(found)
    }

    /// Returns up to `count` entries of a list, behind `after`.
    async fn read_page(
        &self,
        list: List,
        after: Option<&Position>,
        count: usize,
    ) -> Result<Vec<Reply>, Error> {
        let [items, _, _, claimed, failed, _] = self.queue.keys.all();
        let keys = [items, claimed, failed];

        let count = count.to_string();
        let mut arguments = vec![list.name(), count.as_bytes()];
        if let Some([score, member]) = after {
            arguments.push(score);
            arguments.push(member);
        }

        match self.call(&scripts::LIST, &keys, &arguments).await? {
            Reply::Array(page) => Ok(page),
            _ => Err(self.server_error(unexpected())),
        }
    }

    /// Puts an item that was set aside at the end of the queue, with all of its attempts. Returns
    /// false if there is none with this id.
    ///
    /// # Errors
    /// As for [`failed`](Self::failed).
    pub async fn revive(&self, id: &str) -> Result<bool, Error> {
        let Keys {
            items,
            ready,
            failed,
            added,
            ..
        } = &self.queue.keys;
        self.change(
            &scripts::REVIVE,
            &[items, ready, failed, added],
            &[id.as_bytes()],
        )
        .await
    }

    /// Deletes an item, in whatever state it is. A worker that has it loses its claim, and learns
    /// that at its next renewal. Returns false if there is none with this id.
    ///
    /// To delete dead letters, use [`clear_failed`](Self::clear_failed): an item may be put back
    /// after it was listed.
    ///
    /// For an item that is ready, it looks through all of these, which delays other commands if
    /// there are very many.
    ///
    /// # Errors
    /// As for [`failed`](Self::failed).
    pub async fn remove(&self, id: &str) -> Result<bool, Error> {
        self.change(&scripts::REMOVE, &self.queue.keys.all(), &[id.as_bytes()])
            .await
    }
}

/// The most items that one script returns.
const MAX_PAGE_ITEMS: usize = 256;

/// A sorted set whose items can be listed.
#[derive(Clone, Copy)]
enum List {
    Claimed,
    Failed,
}

impl List {
    const fn name(self) -> &'static [u8] {
        match self {
            Self::Claimed => b"claimed",
            Self::Failed => b"failed",
        }
    }

    /// Reads an entry of a page, or returns `None` if it is malformed. It has no item if the
    /// payload was deleted.
    fn read_entry(self, entry: Reply) -> Option<(Position, Option<Item>)> {
        let Reply::Array(fields) = entry else {
            return None;
        };
        let [Reply::Text(score), Reply::Text(member), ..] = fields.as_slice() else {
            return None;
        };
        let position = [score.clone(), member.clone()];
        let time = read_time(score);

        // For a deleted payload, the script replies only the score and the member.
        let Ok([_, member, payload, attempt, extra]) = <[Reply; 5]>::try_from(fields) else {
            return Some((position, None));
        };

        // In `claimed`, the member is a token and `extra` is the id. In `failed`, the member is the
        // id and `extra` is the reason.
        let item = match (self, extra) {
            (Self::Claimed, id) => Item {
                claimed_until: time,
                ..Item::from_reply([id, payload, attempt])?
            },
            (Self::Failed, Reply::Text(reason)) => {
                let (reason, is_reason_cut) = read_reason(&reason);
                Item {
                    failed_at: time,
                    reason,
                    is_reason_cut,
                    ..Item::from_reply([member, payload, attempt])?
                }
            }
            (Self::Failed, _) => return None,
        };

        Some((position, Some(item)))
    }
}

fn read_time(score: &[u8]) -> Option<SystemTime> {
    let millis = str::from_utf8(score).ok()?.parse().ok()?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(millis))
}
