//! Sends several compare-and-deletes as one script.
//!
//! A server takes longer to start a script than to run it. So where many callers release leases at the same time, the
//! deletes of a batch are joined into few scripts. Without that, 64 callers get 17 % fewer leases on three nodes and 11 %
//! fewer on five. To measure it, set [`FEWEST`] to `usize::MAX`.

use std::hash::BuildHasher as _;
use std::sync::Arc;

use foldhash::fast::FixedState;
use redlock_core::{Cause, CauseKind, ErrorClass, Fault, Reply};

use super::entry::Entry;
use super::joined_scripts::{self, pack_alone};
use crate::redis::codec::{Capabilities, NOT_EXECUTED, Next, PackedPipeline, begin_script};
use crate::request::description::{DELETE, Description, Syntax};
use crate::request::script_fault;

/// Encodes a batch, and notes in each entry where its reply will be. With `may_join`, deletes are joined at the place
/// of the last of them. A delete stays behind the acquire with the same token, and ahead of any later command on the
/// same key.
pub(super) fn pack<S>(
    batch: &mut [Entry<S>],
    capabilities: &mut Capabilities,
    may_join: bool,
) -> PackedPipeline {
    let mut out = PackedPipeline::with_capacity(batch.len());
    let is_delete = |entry: &Entry<S>| {
        *entry.request.description == DELETE && entry.is_first_try() && !entry.asking
    };
    let joins = may_join
        && batch
            .iter()
            .filter(|entry| is_delete(entry))
            .nth(FEWEST - 1)
            .is_some()
        && capabilities.best(&DELETE, 0) == Some(Syntax::EvalSha);
    if !joins {
        joined_scripts::pack(batch, capabilities, &mut out);
        return out;
    }
    let (mut deletes, mut keys) = (Vec::with_capacity(MOST), KeyFilter::default());
    for entry in batch {
        let is_known = |key: &Arc<str>| keys.may_contain(KeyFilter::bit(key));
        if deletes.len() == MOST || (!is_delete(entry) && entry.request.keys().iter().any(is_known))
        {
            pack_deletes(&mut deletes, capabilities, &mut out);
            keys = KeyFilter::default();
        }
        if is_delete(entry) {
            keys.insert(KeyFilter::bit(&entry.request.key));
            deletes.push(entry);
        } else {
            pack_alone(entry, capabilities, &mut out);
        }
    }
    pack_deletes(&mut deletes, capabilities, &mut out);
    out
}

/// Puts these deletes into one script, if there are enough of them.
fn pack_deletes<S>(
    deletes: &mut Vec<&mut Entry<S>>,
    capabilities: &mut Capabilities,
    out: &mut PackedPipeline,
) {
    if deletes.len() < FEWEST {
        return deletes
            .drain(..)
            .for_each(|entry| pack_alone(entry, capabilities, out));
    }
    let command = out.len() as u16;
    let syntax = if capabilities.has_script(&SCRIPT) {
        Syntax::EvalSha
    } else {
        Syntax::Eval
    };
    begin_script(&SCRIPT, syntax, [deletes.len(); 2], out);
    deletes
        .iter()
        .for_each(|entry| out.word(entry.request.key.as_bytes()));
    let count = deletes.len() as u8;
    for (entry, at) in deletes.drain(..).zip(0..) {
        out.word(
            entry
                .request
                .value()
                .as_ref()
                .map_or(&[], |value| value.as_bytes()),
        );
        entry.place = (command, Some([at, count]));
    }
}

/// Reads the reply to a script for `count` deletes, for the one at `at`. Only a deleted key is trusted: other deletes
/// are sent again by themselves.
///
/// Clears `may_join` if the server takes deletes one by one only: it is a part of a cluster or behind a proxy, or the
/// user may not read or write all the keys.
pub(super) fn read<S>(
    entry: &mut Entry<S>,
    [at, count]: [u8; 2],
    reply: Result<Reply, Fault>,
    capabilities: &mut Capabilities,
    may_join: &mut bool,
) -> Next {
    if at == 0 {
        capabilities.learn(&SCRIPT, Syntax::Eval, &reply, None);
    }
    entry.missed = match reply {
        Ok(Reply::Int(deleted)) if deleted == count.into() => false,
        Ok(Reply::Array(replies)) if replies.len() == count.into() => {
            replies.get(usize::from(at)) != Some(&Reply::Int(1))
        }
        Ok(Reply::Error(error)) => {
            *may_join &= matches!(
                ErrorClass::of(error.code()),
                ErrorClass::NoScript
                    | ErrorClass::Unavailable
                    | ErrorClass::Passing
                    | ErrorClass::Redirect
                    | ErrorClass::Replica
                    | ErrorClass::NoLogin
            );
            // The text of the error may have the tokens of other leases.
            let may_have_run = matches!(script_fault(error), Fault::Unknown(_));
            return Next::Again(if may_have_run {
                UNEXPECTED
            } else {
                NOT_EXECUTED
            });
        }
        Ok(_) => {
            *may_join = false;
            return Next::Again(UNEXPECTED);
        }
        Err(fault) => return Next::Done(Err(fault)),
    };
    if entry.missed {
        Next::Again(NOT_EXECUTED)
    } else {
        Next::Done(Ok(Reply::Int(1)))
    }
}

pub(super) const UNEXPECTED: Fault = Fault::Unknown(Cause::new(CauseKind::UnexpectedReply));

/// Fewer deletes than this are sent one by one.
const FEWEST: usize = 3;

/// How many deletes one script has at most. The server does nothing else while it runs.
const MOST: usize = 32;

/// Deletes the keys that hold their token. Replies with the number of keys if all do, and otherwise with 1 for each
/// that did and 0 for the others.
///
/// It needs two commands for all keys together. If one fails, the script ends with nothing deleted. A value that is no
/// string is skipped.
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

/// A Bloom filter of keys. It may report a key that was not inserted, but never misses one that was.
#[derive(Default)]
struct KeyFilter([u64; 16]);

impl KeyFilter {
    fn insert(&mut self, (word, bit): (usize, u64)) {
        self.0[word] |= bit;
    }

    fn may_contain(&self, (word, bit): (usize, u64)) -> bool {
        self.0[word] & bit != 0
    }

    fn bit(key: &str) -> (usize, u64) {
        let hash = FixedState::default().hash_one(key);
        ((hash >> 60) as usize, 1 << (hash >> 54 & 63))
    }
}

#[cfg(test)]
#[path = "joined_deletes_tests.rs"]
mod tests;
