//! Models the scripts that work on many items.
//!
//! A script must not block the server, so it works on a limited number of *chunks* of entries, and
//! the client repeats it. The model stops where the script does, so that both reply the same.

use std::sync::Arc;

use redlock_core::{Reply, ServerError};

use super::items::{Bytes, Queue, SortedSet, Step};

/// The first entries of a list that is being cleared.
struct Chunk {
    ids: Vec<Bytes>,
    /// The length of the whole list.
    list_length: usize,
    /// A claim that has not run out follows, so nothing more can be deleted.
    is_last: bool,
}

impl Queue {
    /// Adds pairs of an id and a payload. Replies a digit for each: 1, or 0 if the id is known.
    pub(super) fn add_many(
        &mut self,
        step: &mut Step,
        items: &[Vec<u8>],
        delay: i64,
    ) -> Result<Reply, ServerError> {
        let mut digits = Vec::new();
        for [id, payload] in items.as_chunks().0 {
            let is_new = self.add(step, id, payload, delay)?;
            digits.push(if is_new { b'1' } else { b'0' });
        }

        // The script wakes the workers once for all items.
        step.wakes = step.wakes.min(1);
        Ok(Reply::Text(digits.into()))
    }

    /// Revives up to `max_items` of the oldest items that were set aside, and replies how many.
    pub(super) fn revive_oldest(
        &mut self,
        step: &mut Step,
        max_items: i64,
    ) -> Result<Reply, ServerError> {
        let mut revived = 0;
        let mut size = 0;

        for _ in 0..MAX_CHUNKS {
            let missing = usize::try_from(max_items - revived).unwrap_or(0);
            let ids = first_members(&self.failed, missing.min(CHUNK));
            if ids.is_empty() || size >= MAX_BYTES {
                break;
            }

            // The script wakes the workers once for each chunk, and not for each item.
            let wakes = step.wakes + 1;
            for id in ids {
                revived += i64::from(self.revive(step, &id)?);
                size += id.len();
            }
            step.wakes = wakes;
        }

        Ok(Reply::Int(revived))
    }

    /// Deletes the first items of the list `key`. Replies how many, and how many entries are left
    /// for the next run.
    pub(super) fn clear(&mut self, step: &mut Step, key: &[u8]) -> Result<Reply, ServerError> {
        let mut deleted = 0;
        let mut size = 0;
        let mut left = 0;

        for _ in 0..MAX_CHUNKS {
            let chunk = self.first_to_clear(key, step.now);
            left = chunk.list_length - chunk.ids.len();
            for id in &chunk.ids {
                deleted += usize::from(self.remove(step, id)?);
                size += id.len();
            }

            if chunk.ids.is_empty() || chunk.is_last {
                return Ok(step_reply(deleted, 0));
            }
            if size >= MAX_BYTES {
                break;
            }
        }

        Ok(step_reply(deleted, left))
    }

    /// Deletes items that were set aside before `limit`. Replies how many, and a cursor: 0 at the
    /// end, and otherwise `limit`, so that the next run has the same one.
    pub(super) fn clear_failed(
        &mut self,
        step: &mut Step,
        limit: i64,
    ) -> Result<Reply, ServerError> {
        let mut deleted = 0;
        let mut size = 0;

        for _ in 0..MAX_CHUNKS {
            let count = self
                .failed
                .iter()
                .take(CHUNK)
                .take_while(|(time, _)| *time < limit)
                .count();
            if count == 0 {
                return Ok(step_reply(deleted, 0));
            }

            for id in first_members(&self.failed, count) {
                deleted += usize::from(self.remove(step, &id)?);
                size += id.len();
            }
            if size >= MAX_BYTES {
                break;
            }
        }

        Ok(step_reply(deleted, limit))
    }

    pub(super) fn count_failed(&self, until: i64) -> Reply {
        let old_enough = self.failed.iter().take_while(|(time, _)| *time <= until);
        step_reply(old_enough.count(), 0)
    }

    pub(super) fn count_stored(&self) -> Reply {
        step_reply(self.items.len(), 0)
    }

    /// Returns the next items to delete from the list `key`. Claims that have not run out stay.
    fn first_to_clear(&self, key: &[u8], now: i64) -> Chunk {
        let first_of = |set: &SortedSet| Chunk {
            ids: first_members(set, CHUNK),
            list_length: set.len(),
            is_last: false,
        };

        match key {
            b"ready" => Chunk {
                ids: self.ready.iter().take(CHUNK).cloned().collect(),
                list_length: self.ready.len(),
                is_last: false,
            },
            b"later" => first_of(&self.later),
            b"failed" => first_of(&self.failed),
            b"claimed" => {
                let mut first = self.claimed.iter().take(CHUNK_OF_CLAIMS);
                let run_out = first.clone().take_while(|(end, _)| *end <= now);
                let ids = run_out.filter_map(|(_, token)| self.tokens.get(token).cloned());

                Chunk {
                    ids: ids.collect(),
                    list_length: self.claimed.len(),
                    is_last: first.any(|(end, _)| *end > now),
                }
            }
            // The key `items` asks for the stored items that are in no list. The model has none.
            _ => Chunk {
                ids: Vec::new(),
                list_length: 0,
                is_last: true,
            },
        }
    }
}

fn step_reply(count: usize, next: impl ToString) -> Reply {
    Reply::Array(vec![
        Reply::Int(count.try_into().unwrap_or(i64::MAX)),
        Reply::Text(next.to_string().as_bytes().into()),
    ])
}

fn first_members(set: &SortedSet, count: usize) -> Vec<Bytes> {
    set.iter()
        .take(count)
        .map(|(_, member)| Arc::clone(member))
        .collect()
}

/// How many entries a script reads at a time.
const CHUNK: usize = 8;
/// The same for `claimed`, whose items the script looks up and deletes one by one.
const CHUNK_OF_CLAIMS: usize = 2;

/// A script ends after this many chunks, or when their ids have this many bytes.
const MAX_CHUNKS: usize = 32;
const MAX_BYTES: usize = 256 * 1024;
