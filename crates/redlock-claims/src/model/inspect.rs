//! Models the scripts that only read a queue.
//!
//! A *suspect* is an item that may have crashed its workers. One of them is claimed at a time.
//!
//! `ready` has the items that wait for a worker. `later` has the suspects that wait, and then the
//! delayed items by the time at which they are due. `claimed` is ordered by the end of the claims,
//! after which their items can be claimed again.

use std::ops::Bound;

use redlock_core::Reply;

use super::items::{Bytes, Place, Queue, entry};

impl Queue {
    /// Counts the items that can be claimed at once.
    pub(super) fn backlog(&self, now: i64) -> Reply {
        let delayed = self
            .later
            .range((self.first_delayed_time(now), Bytes::default())..);
        let is_due = |(time, _): &&(i64, Bytes)| *time <= now;
        let due = delayed
            .take_while(is_due)
            .chain(self.claimed.iter().take_while(is_due))
            .count();
        count(self.ready.len() + due + usize::from(self.due_suspect(now).is_some()))
    }

    pub(super) fn counts(&self, now: i64) -> Vec<Reply> {
        let counts = [
            self.ready.len(),
            self.later.len(),
            self.claimed.len(),
            self.failed.len(),
        ]
        .map(count);
        counts
            .into_iter()
            .chain([
                Reply::Int(self.completed),
                self.backlog(now),
                self.waiting_suspects(now),
            ])
            .collect()
    }

    fn waiting_suspects(&self, now: i64) -> Reply {
        let first_delayed = (self.first_delayed_time(now), Bytes::default());
        count(self.later.range(..first_delayed).count())
    }

    /// Returns the time of the first suspect, if it can be claimed.
    fn due_suspect(&self, now: i64) -> Option<i64> {
        if self.runs_one_alone(now) {
            return None;
        }

        self.first_later(now).suspect.map(|(time, _)| time)
    }

    /// Replies the counts, and the age of the oldest item that can be claimed, or -1 for none.
    /// Replies 0 if the queue has never had an item.
    pub(super) fn status(&self, now: i64) -> Reply {
        if !self.is_used {
            return Reply::Int(0);
        }

        let age = match self.oldest_since(now) {
            Some(since) => now.saturating_sub(since).max(0),
            None => -1,
        };

        let mut fields = self.counts(now);
        fields.push(Reply::Int(age));
        Reply::Array(fields)
    }

    /// Returns since when the oldest item waits that can be claimed.
    fn oldest_since(&self, now: i64) -> Option<i64> {
        // Items that were given back are at the front, so the first need not be the oldest.
        let first_ready = self.ready.iter().take(MAX_READY);
        let ready_times = first_ready.filter_map(|id| match self.items.get(id)?.place {
            Place::Ready(since) => Some(since),
            _ => None,
        });

        let first_later = self
            .due_suspect(now)
            .or_else(|| self.first_later(now).due());
        let first_claim_end = self.claimed.first().map(|(time, _)| *time);
        let due_times = [first_later, first_claim_end]
            .into_iter()
            .flatten()
            .filter(|time| *time <= now);

        due_times.chain(ready_times).min()
    }

    /// Replies a page of `claimed` or `failed`, behind the entry `after`. The last field of an
    /// entry is the id of a claimed item, or the reason of a failed one.
    pub(super) fn list(&self, set: &[u8], max_items: i64, after: Option<(i64, Bytes)>) -> Reply {
        let is_claimed = set == b"claimed";
        let set = if is_claimed {
            &self.claimed
        } else {
            &self.failed
        };
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let members = set.range((start, Bound::Unbounded));

        let mut page = Vec::new();
        let mut size = 0;
        for ((time, member), _) in members.zip(0..max_items) {
            if size >= MAX_PAGE_BYTES {
                break;
            }

            // The members of `claimed` are tokens, and those of `failed` are ids.
            let id = match self.tokens.get(member) {
                Some(id) if is_claimed => id,
                _ => member,
            };
            // In the model each entry has its item, so this never ends a page.
            let Some(item) = self.items.get(id) else {
                break;
            };

            let extra: &[u8] = match &item.place {
                Place::Failed(_, reason) => reason,
                _ => id,
            };
            let mut fields = entry(*time, member, &item.payload, item.attempts.unwrap_or(0));
            fields.push(Reply::Text(extra.into()));
            page.push(Reply::Array(fields));
            size += member.len() + item.payload.len() + extra.len();
        }

        Reply::Array(page)
    }
}

fn count(count: usize) -> Reply {
    Reply::Int(count.try_into().unwrap_or(i64::MAX))
}

/// Among how many ready items the oldest is looked for.
const MAX_READY: usize = 256;

/// A page ends when it has this many bytes.
const MAX_PAGE_BYTES: usize = 256 * 1024;
