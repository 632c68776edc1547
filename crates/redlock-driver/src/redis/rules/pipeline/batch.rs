//! Batches: the commands that are written together.
//!
//! A batch is limited by its commands and by its bytes. Its replies are delivered when the last has come, so on a slow link the
//! first reply of a large batch would count only after its timeout.

use std::collections::VecDeque;

use redis::{RedisResult, Value};

use super::entry::Entry;
use crate::redis::codec::PackedPipeline;

/// How requests are grouped on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Batches,
    /// One request, and batches after its reply. So few commands run late when a frozen server goes on.
    Trial,
    /// Each request by itself and at once, so that a slow shard of a cluster holds up no other.
    Singly,
    /// The connection takes no new requests, and writes its own without a limit.
    Retired,
}

/// Commands to be written together.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) id: BatchId,
    pub(crate) commands: PackedPipeline,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchId {
    pub(crate) generation: u64,
    pub(crate) number: u64,
}

/// The result of the call that has written a batch.
pub(crate) struct CallResult {
    pub(crate) values: RedisResult<Vec<Value>>,
    /// The call ended when it was first polled.
    pub(crate) at_once: bool,
}

/// Decides how many requests a batch gets. Only the scripts of a queue have large arguments and replies.
pub(super) struct BatchSize {
    /// The bytes of the largest recent reply to a claim.
    claim_reply: usize,
}

impl BatchSize {
    pub(super) const fn new() -> Self {
        Self {
            claim_reply: LARGEST_BATCH_BYTES / 16,
        }
    }

    /// Returns how many of these requests are written together: at least one.
    #[inline]
    pub(super) fn count<'a, S: 'a>(&self, entries: impl Iterator<Item = &'a Entry<S>>) -> usize {
        let mut bytes = 0;
        let fits = |entry: &&Entry<S>| {
            bytes += entry.request.argument_bytes()
                + if entry.request.is_claim() {
                    self.claim_reply
                } else {
                    0
                };
            bytes <= LARGEST_BATCH_BYTES
        };
        entries.take(LARGEST_BATCH).take_while(fits).count().max(1)
    }

    /// Takes the replies to a batch.
    #[inline]
    pub(super) fn learn<S>(&mut self, entries: &VecDeque<Entry<S>>, replies: &[Value]) {
        for entry in entries.iter().filter(|entry| entry.request.is_claim()) {
            if let Some(Value::Array(fields)) = replies.get(usize::from(entry.place.0)) {
                let bytes = fields.iter().map(|it| {
                    if let Value::BulkString(text) = it {
                        text.len()
                    } else {
                        0
                    }
                });
                self.claim_reply = bytes.sum::<usize>().max(self.claim_reply / 2);
            }
        }
    }
}

/// How many commands are written together at most.
pub(crate) const LARGEST_BATCH: usize = 256;

/// How many bytes of arguments and replies a batch of several requests has at most. At 100 Mbit/s they take 5 ms.
const LARGEST_BATCH_BYTES: usize = 64 * 1_024;
