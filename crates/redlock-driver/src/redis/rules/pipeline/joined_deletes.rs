//! Sends several compare-and-deletes as one script.
//!
//! A server takes longer to start a script than to run it. So where many callers release leases at
//! the same time, the deletes of a batch are joined into few scripts. Without that, 64 callers get
//! 17 % fewer leases on three nodes and 11 % fewer on five. To measure it, set [`MIN_JOINED`] to
//! `usize::MAX`.

use std::hash::BuildHasher as _;
use std::sync::Arc;

use foldhash::fast::FixedState;
use redlock_core::{ErrorClass, Fault, Reply, ServerError};

use super::batch::UNEXPECTED;
use super::entry::{Entry, JoinedPlace, ReplyPlace};
use super::joined_scripts::{self, pack_alone};
use crate::redis::codec::{
    Capabilities, NOT_EXECUTED, Next, PackedPipeline, begin_script, has_transient_code,
};
use crate::request::description::{DELETE, Description, Syntax};
use crate::request::script_fault;

/// Encodes a batch, and notes in each entry where its reply will be. With `may_join`, deletes are
/// joined at the place of the last of them. A delete stays behind the acquire with the same token,
/// and ahead of any later command on the same key.
pub(super) fn pack<S>(
    batch: &mut [Entry<S>],
    capabilities: &mut Capabilities,
    may_join: bool,
) -> PackedPipeline {
    let mut out = PackedPipeline::with_capacity(batch.len());
    if !may_join || !is_worth_joining(batch, capabilities) {
        // A batch joins either its deletes or, as here, the calls of a queue's scripts.
        joined_scripts::pack(batch, capabilities, &mut out);
        return out;
    }

    // Deletes are collected until a script is full, or another command uses one of their keys.
    let mut deletes = Vec::with_capacity(MAX_JOINED);
    let mut deleted_keys = KeyFilter::default();
    for entry in batch {
        let is_delete = is_joinable_delete(entry);
        let must_follow_deletes = !is_delete && deleted_keys.may_contain_any(entry.request.keys());
        if deletes.len() == MAX_JOINED || must_follow_deletes {
            pack_deletes(&mut deletes, capabilities, &mut out);
            deleted_keys = KeyFilter::default();
        }

        if is_delete {
            deleted_keys.insert(&entry.request.key);
            deletes.push(entry);
        } else {
            pack_alone(entry, capabilities, &mut out);
        }
    }

    pack_deletes(&mut deletes, capabilities, &mut out);
    out
}

/// Returns whether a batch has enough deletes, and each would otherwise be a script of its own.
#[inline]
fn is_worth_joining<S>(batch: &[Entry<S>], capabilities: &Capabilities) -> bool {
    let mut deletes = batch.iter().filter(|entry| is_joinable_delete(entry));
    let has_enough = deletes.nth(MIN_JOINED - 1).is_some();
    has_enough && capabilities.first_choice(&DELETE) == Some(Syntax::EvalSha)
}

#[inline]
fn is_joinable_delete<S>(entry: &Entry<S>) -> bool {
    *entry.request.description == DELETE && entry.may_be_joined()
}

/// Encodes these deletes, as one script if there are enough of them, and empties the list.
fn pack_deletes<S>(
    deletes: &mut Vec<&mut Entry<S>>,
    capabilities: &mut Capabilities,
    out: &mut PackedPipeline,
) {
    if deletes.len() < MIN_JOINED {
        for entry in deletes.drain(..) {
            pack_alone(entry, capabilities, out);
        }
        return;
    }

    let command = out.len() as u16;
    let count = deletes.len() as u8;
    let syntax = if capabilities.has_script(&SCRIPT) {
        Syntax::EvalSha
    } else {
        Syntax::Eval
    };

    // The script gets all keys, and then the value that each must have.
    begin_script(&SCRIPT, syntax, [deletes.len(); 2], out);
    for entry in deletes.iter() {
        out.word(entry.request.key.as_bytes());
    }
    for (entry, index) in deletes.drain(..).zip(0..) {
        let value = entry.request.value();
        out.word(value.as_ref().map_or(&[], |value| value.as_bytes()));

        let joined = Some(JoinedPlace { index, count });
        entry.place = ReplyPlace { command, joined };
    }
}

/// Reads the reply to [`SCRIPT`] for one of its deletes. Only a deleted key is trusted: other
/// deletes are sent again by themselves.
///
/// Clears `may_join` if the server takes deletes one by one only: it is a part of a cluster or
/// behind a proxy, or the user may not read or write all the keys.
pub(super) fn read<S>(
    entry: &mut Entry<S>,
    place: JoinedPlace,
    reply: Result<Reply, Fault>,
    capabilities: &mut Capabilities,
    may_join: &mut bool,
) -> Next {
    // All deletes get the same reply, so only the first learns whether the server has the script.
    if place.index == 0 {
        // A success shows that in either syntax. An error is no rejection, because it may be caused
        // by joining.
        let rejection = None;
        capabilities.learn(&SCRIPT, Syntax::Eval, &reply, rejection);
    }

    let is_deleted = match reply {
        Ok(Reply::Int(deleted)) if deleted == i64::from(place.count) => true,
        Ok(Reply::Array(replies)) if replies.len() == usize::from(place.count) => {
            replies.get(usize::from(place.index)) == Some(&Reply::Int(1))
        }
        Ok(Reply::Error(error)) => {
            if may_be_caused_by_joining(&error) {
                *may_join = false;
            }
            return Next::Again(fault_without_text(error));
        }
        // The script never gives such a reply, so it has not run as it is written.
        Ok(_) => {
            *may_join = false;
            return Next::Again(UNEXPECTED);
        }
        Err(fault) => return Next::Done(Err(fault)),
    };

    // A proxy may have sent the script to a server that does not have this key. If the delete then
    // finds the key alone, this mark makes the connection stop joining.
    entry.missed_when_joined = !is_deleted;
    if is_deleted {
        Next::Done(Ok(Reply::Int(1)))
    } else {
        Next::Again(NOT_EXECUTED)
    }
}

/// Returns false for the errors that a single delete gets as well.
fn may_be_caused_by_joining(error: &ServerError) -> bool {
    ErrorClass::of(error.code()) != ErrorClass::NoScript && !has_transient_code(error)
}

/// Keeps of an error only whether the script may have run. Its text may have the tokens of other
/// leases.
fn fault_without_text(error: ServerError) -> Fault {
    match script_fault(error) {
        Fault::Unknown(_) => UNEXPECTED,
        _ => NOT_EXECUTED,
    }
}

/// Fewer deletes than this are sent one by one.
const MIN_JOINED: usize = 3;

/// How many deletes one script has at most. The server does nothing else while it runs.
const MAX_JOINED: usize = 32;

/// Deletes the keys that hold their token. Replies with the number of keys if all do, and otherwise
/// with 1 for each that did and 0 for the others.
///
/// It needs two commands for all keys together. If one fails, the script ends with nothing deleted.
/// A value that is no string is skipped.
static SCRIPT: Description = Description::new(
    "\
local values, all = redis.call('MGET', unpack(KEYS)), true
for i = 1, #KEYS do
  all = all and values[i] == ARGV[i]
end
if all then
  redis.call('DEL', unpack(KEYS))
  return #KEYS
end
local held, answers = {}, {}
for i, key in ipairs(KEYS) do
  answers[i] = 0
  if values[i] == ARGV[i] then held[#held + 1], answers[i] = key, 1 end
end
if #held > 0 then redis.call('DEL', unpack(held)) end
return answers",
);

/// A Bloom filter of keys. It may report a key that was not inserted, but never misses one that
/// was.
#[derive(Default)]
struct KeyFilter([u64; 16]);

impl KeyFilter {
    fn insert(&mut self, key: &str) {
        let bit = Self::bit_of(key);
        self.0[bit / 64] |= 1 << (bit % 64);
    }

    fn may_contain_any(&self, keys: &[Arc<str>]) -> bool {
        let mut bits = keys.iter().map(|key| Self::bit_of(key));
        bits.any(|bit| self.0[bit / 64] & (1 << (bit % 64)) != 0)
    }

    /// Returns which of the 1,024 bits stands for a key: the highest ten bits of its hash.
    fn bit_of(key: &str) -> usize {
        (FixedState::default().hash_one(key) >> 54) as usize
    }
}

#[cfg(test)]
#[path = "joined_deletes_tests.rs"]
mod tests;
