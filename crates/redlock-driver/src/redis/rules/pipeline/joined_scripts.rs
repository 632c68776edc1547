//! Sends several calls of a queue's script as one: the claims of a batch, and its completions.
//!
//! Such a script takes the arguments of its calls one after the other, and replies with an array of their replies. Each call
//! stays a request of its own, with its token, its timeout and its repetitions.
//!
//! In scripts of 16, an item takes the server 44 % of the instructions of a lone one. To measure the gain,
//! set [`MOST`] to 1.

use std::mem;

use redis::Value;
use redlock_core::{Cause, CauseKind, Fault, Reply, ServerError, Token};

use super::entry::Entry;
use crate::redis::codec::{self, Capabilities, PackedPipeline, SyntaxFallback};
use crate::request::{Request, Role};

/// Encodes a batch, and notes in each entry where its reply will be. Among neighbours that can be joined, completions go
/// before claims: a completion follows the reply to its own claim, and may put an updated item back. All else keeps its order.
#[inline]
pub(super) fn pack<S>(
    batch: &mut [Entry<S>],
    capabilities: &mut Capabilities,
    out: &mut PackedPipeline,
) {
    let is_joinable = |entry: &Entry<S>| {
        entry.request.description.is_joinable && entry.is_first_try() && !entry.asking
    };
    // The first key names the queue.
    for run in batch
        .chunk_by_mut(|a, b| is_joinable(a) && is_joinable(b) && a.request.key == b.request.key)
    {
        if let [entry] = run {
            pack_alone(entry, capabilities, out);
            continue;
        }
        let mut run = Vec::from_iter(run);
        run.sort_by_key(|entry| entry.request.role != Role::Release);
        for same in run.chunk_by_mut(|a, b| a.request.description == b.request.description) {
            same.chunks_mut(MOST)
                .for_each(|calls| pack_joined(calls, capabilities, out));
        }
    }
}

#[inline]
pub(super) fn pack_alone<S>(
    entry: &mut Entry<S>,
    capabilities: &mut Capabilities,
    out: &mut PackedPipeline,
) {
    if entry.asking {
        out.push([b"ASKING"], 0);
    }
    entry.place = (out.len() as u16, None);
    let syntax = entry
        .syntax
        .get_or_insert_with(|| SyntaxFallback::new(capabilities, &entry.request));
    syntax.share_text(capabilities, &entry.request);
    syntax.pack(&entry.request, out);
}

/// Returns the part of a joined script's reply that belongs to `entry`. An error belongs to all of its calls.
pub(super) fn take_reply<S>(entry: &Entry<S>, value: &mut Value) -> Result<Reply, Fault> {
    let [at, count] = entry.place.1.unwrap_or_default().map(usize::from);
    if let Value::Array(replies) = value
        && replies.len() == count
        && let Some(own) = replies.get_mut(at)
    {
        return Ok(codec::reply(mem::replace(own, Value::Nil)));
    }
    match codec::reply(value.clone()) {
        Reply::Error(error) if may_have_token(&error, &entry.request) => {
            Ok(Reply::Error(ServerError::new(error.code(), "")))
        }
        error @ Reply::Error(_) => Ok(error),
        _ => Err(Fault::Unknown(Cause::new(CauseKind::UnexpectedReply))),
    }
}

fn pack_joined<S>(
    calls: &mut [&mut Entry<S>],
    capabilities: &mut Capabilities,
    out: &mut PackedPipeline,
) {
    let (command, count) = (out.len() as u16, calls.len() as u8);
    for (entry, at) in calls.iter_mut().zip(0..) {
        entry.place = (command, (count > 1).then_some([at, count]));
        entry.syntax = Some(SyntaxFallback::new(capabilities, &entry.request));
    }
    if let [
        Entry {
            syntax: Some(syntax),
            request,
            ..
        },
        others @ ..,
    ] = calls
    {
        syntax.share_text(capabilities, request);
        syntax.pack_joined(request, others.iter().map(|entry| &entry.request), out);
    }
}

/// Whether an error may repeat the token of one of the calls, which must not be logged.
fn may_have_token(error: &ServerError, request: &Request) -> bool {
    let mut words = error
        .message()
        .split(|letter: char| !letter.is_ascii_hexdigit());
    words.any(|word| word.len() >= 2 * Token::LEN && word != request.description.digest())
}

/// How many calls one script has at most. With the largest items, its reply has half of the size that a connection accepts.
const MOST: usize = 16;
