//! Batches: the commands that are written together.
//!
//! A batch is limited by its commands and by its bytes. Its replies are delivered when the last has
//! come, so on a slow link the first reply of a large batch would count only after its timeout.

use std::collections::VecDeque;

use redis::{RedisResult, Value};
use redlock_core::{Cause, CauseKind, Fault};

use super::entry::Entry;
use crate::redis::codec::PackedPipeline;

/// How requests are grouped on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Batches,
    /// One request, and batches after its reply. So few commands run late when a frozen server goes
    /// on.
    OneUntilReply,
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

/// Decides how many requests a batch gets. Only the scripts of a queue have large arguments and
/// replies.
pub(super) struct BatchSize {
    /// The bytes of the largest recent reply to a claim.
    claim_reply: usize,
}

impl BatchSize {
    pub(super) const fn new() -> Self {
        Self {
            claim_reply: MAX_BATCH_BYTES / 16,
        }
    }

    /// Returns how many of these requests are written together: at least one.
    #[inline]
    pub(super) fn count<'a, S: 'a>(&self, entries: impl Iterator<Item = &'a Entry<S>>) -> usize {
        let mut count = 0;
        let mut bytes = 0;
        for entry in entries.take(MAX_BATCH) {
            bytes += entry.request.argument_bytes();
            // A claim takes an item from a queue. Its reply has the payload, whose size is
            // estimated from earlier ones.
            if entry.request.is_claim() {
                bytes += self.claim_reply;
            }

            if bytes > MAX_BATCH_BYTES {
                break;
            }
            count += 1;
        }

        count.max(1)
    }

    /// Learns the size of items from the replies to a batch.
    #[inline]
    pub(super) fn learn<S>(&mut self, entries: &VecDeque<Entry<S>>, replies: &[Value]) {
        for entry in entries.iter().filter(|entry| entry.request.is_claim()) {
            // A claim that has found no item says nothing about the size of the next.
            let Some(Value::Array(fields)) = reply_to_claim(entry, replies) else {
                continue;
            };

            let bytes: usize = fields.iter().map(string_length).sum();
            self.claim_reply = bytes.max(self.claim_reply / 2);
        }
    }
}

/// Finds the reply to one claim. That of a joined claim is an element of its script's reply.
fn reply_to_claim<'a, S>(entry: &Entry<S>, replies: &'a [Value]) -> Option<&'a Value> {
    let reply = replies.get(usize::from(entry.place.command))?;

    match (entry.place.joined, reply) {
        (None, reply) => Some(reply),
        (Some(joined), Value::Array(parts)) => parts.get(usize::from(joined.index)),
        (Some(_), _) => None,
    }
}

const fn string_length(value: &Value) -> usize {
    match value {
        Value::BulkString(bytes) => bytes.len(),
        _ => 0,
    }
}

/// The result of a request whose reply is not understood.
pub(super) const UNEXPECTED: Fault = Fault::Unknown(Cause::new(CauseKind::UnexpectedReply));

/// How many commands are written together at most.
pub(crate) const MAX_BATCH: usize = 256;

/// How many bytes of arguments and replies a batch of several requests has at most. At 100 Mbit/s
/// they take 5 ms.
const MAX_BATCH_BYTES: usize = 64 * 1_024;
