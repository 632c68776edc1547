//! Models the scripts that only read a queue.

use std::ops::Bound;

use redlock_core::Reply;

use super::items::{Bytes, Place, Queue, entry};

impl Queue {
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
            .chain([Reply::Int(self.completed), self.backlog(now)])
            .collect()
    }

    /// Returns the time of the first suspect, if it can be claimed.
    fn due_suspect(&self, now: i64) -> Option<i64> {
        self.first_later(now)
            .suspect
            .filter(|_| !self.runs_one_alone(now))
            .map(|(time, _)| time)
    }

    pub(super) fn status(&self, now: i64) -> Reply {
        if !self.is_used {
            return Reply::Int(0);
        }
        let ready =
            self.ready
                .iter()
                .take(MOST_READY)
                .filter_map(|id| match self.items.get(id)?.place {
                    Place::Ready(since) => Some(since),
                    _ => None,
                });
        let later = self
            .due_suspect(now)
            .or_else(|| self.first_later(now).due());
        let first = later
            .into_iter()
            .chain(self.claimed.first().map(|(time, _)| *time));
        let oldest = first.filter(|time| *time <= now).chain(ready).min();
        let age = oldest.map_or(-1, |since| now.saturating_sub(since).max(0));
        Reply::Array(
            self.counts(now)
                .into_iter()
                .chain([Reply::Int(age)])
                .collect(),
        )
    }

    pub(super) fn list(&self, set: &[u8], most: i64, after: Option<(i64, Bytes)>) -> Reply {
        let is_claimed = set == b"claimed";
        let set = if is_claimed {
            &self.claimed
        } else {
            &self.failed
        };
        let members = set.range((
            after.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        ));
        let (mut page, mut size) = (Vec::new(), 0);
        for ((time, member), _) in members.zip(0..most) {
            let id = self
                .tokens
                .get(member)
                .filter(|_| is_claimed)
                .unwrap_or(member);
            let Some(item) = self.items.get(id).filter(|_| size < PAGE_SIZE) else {
                break;
            };
            let extra: &[u8] = if let Place::Failed(_, reason) = &item.place {
                reason
            } else {
                id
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
const MOST_READY: usize = 256;

/// A page ends when it has this many bytes.
const PAGE_SIZE: usize = 256 * 1024;
