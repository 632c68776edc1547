//! Models the scripts that work on many items.

use std::sync::Arc;

use redlock_core::{Reply, ServerError};

use super::items::{Bytes, Queue, SortedSet, Step};

impl Queue {
    pub(super) fn add_many(
        &mut self,
        step: &mut Step,
        items: &[Vec<u8>],
        delay: i64,
    ) -> Result<Reply, ServerError> {
        let mut digits = Vec::new();
        for [id, payload] in items.as_chunks().0 {
            digits.push(b'0' + u8::from(self.add(step, id, payload, delay)?));
        }
        step.wakes = step.wakes.min(1);
        Ok(Reply::Text(digits.into()))
    }

    pub(super) fn revive_oldest(
        &mut self,
        step: &mut Step,
        most: i64,
    ) -> Result<Reply, ServerError> {
        let (mut revived, mut size) = (0, 0);
        for _ in 0..MOST_CHUNKS {
            let ids = first_members(
                &self.failed,
                usize::try_from(most - revived).unwrap_or(0).min(CHUNK),
            );
            if ids.is_empty() || size >= MOST_BYTES {
                break;
            }
            let wakes = step.wakes + 1;
            for id in ids {
                revived += i64::from(self.revive(step, &id)?);
                size += id.len();
            }
            step.wakes = wakes;
        }
        Ok(Reply::Int(revived))
    }

    pub(super) fn clear(&mut self, step: &mut Step, key: &[u8]) -> Result<Reply, ServerError> {
        let (mut deleted, mut size, mut left) = (0, 0, 0);
        for _ in 0..MOST_CHUNKS {
            let (ids, length, is_last) = self.first_to_clear(key, step.now);
            left = length - ids.len();
            for id in &ids {
                deleted += usize::from(self.remove(step, id)?);
                size += id.len();
            }
            if ids.is_empty() || is_last {
                return Ok(step_reply(deleted, 0));
            }
            if size >= MOST_BYTES {
                break;
            }
        }
        Ok(step_reply(deleted, left))
    }

    /// Deletes items that were set aside before `limit`.
    pub(super) fn clear_failed(
        &mut self,
        step: &mut Step,
        limit: i64,
    ) -> Result<Reply, ServerError> {
        let (mut deleted, mut size) = (0, 0);
        for _ in 0..MOST_CHUNKS {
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
            if size >= MOST_BYTES {
                break;
            }
        }
        Ok(step_reply(deleted, limit))
    }

    pub(super) fn count_failed(&self, until: i64) -> Reply {
        step_reply(
            self.failed
                .iter()
                .take_while(|(time, _)| *time <= until)
                .count(),
            0,
        )
    }

    pub(super) fn count_stored(&self) -> Reply {
        step_reply(self.items.len(), 0)
    }

    /// Returns the next ids to delete, the length of their list, and whether a claim that has not run out follows them.
    fn first_to_clear(&self, key: &[u8], now: i64) -> (Vec<Bytes>, usize, bool) {
        match key {
            b"ready" => (
                self.ready.iter().take(CHUNK).cloned().collect(),
                self.ready.len(),
                false,
            ),
            b"later" => (first_members(&self.later, CHUNK), self.later.len(), false),
            b"failed" => (first_members(&self.failed, CHUNK), self.failed.len(), false),
            b"claimed" => {
                let mut first = self.claimed.iter().take(CHUNK_OF_CLAIMS);
                let run_out = first.clone().take_while(|(end, _)| *end <= now);
                let ids = run_out
                    .filter_map(|(_, token)| self.tokens.get(token).cloned())
                    .collect();
                (ids, self.claimed.len(), first.any(|(end, _)| *end > now))
            }
            // Each item of a model is in a list.
            _ => (Vec::new(), 0, true),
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
const CHUNK_OF_CLAIMS: usize = 2;

/// A script ends after this many chunks, or when their ids have this many bytes.
const MOST_CHUNKS: usize = 32;
const MOST_BYTES: usize = 256 * 1024;
