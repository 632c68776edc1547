//! Sends several calls of a queue's script as one: the claims of a batch, and its completions.
//!
//! Such a script takes the arguments of its calls one after the other, and replies with an array of
//! their replies. Each call stays a request of its own, with its token, its timeout and its
//! repetitions.
//!
//! In scripts of 16, an item takes the server 44 % of the instructions of a lone one. To measure
//! the gain, set [`MAX_JOINED`] to 1.

use std::mem;

use redis::Value;
use redlock_core::{Fault, Reply, ServerError, Token};

use super::batch::UNEXPECTED;
use super::entry::{Entry, JoinedPlace, ReplyPlace};
use crate::redis::codec::{self, Capabilities, PackedPipeline, SyntaxNegotiation};
use crate::request::{Request, Role};

/// Encodes a batch, and notes in each entry where its reply will be. Only neighbours for the same
/// queue are joined. All else keeps its order.
#[inline]
pub(super) fn pack<S>(
    batch: &mut [Entry<S>],
    capabilities: &mut Capabilities,
    out: &mut PackedPipeline,
) {
    for neighbours in batch.chunk_by_mut(are_joinable) {
        if let [entry] = neighbours {
            pack_alone(entry, capabilities, out);
            continue;
        }

        // Completions (`Role::Release`) are sorted before claims, because they may put an updated
        // item back for these to take. None overtakes its own claim, which has had its reply.
        let mut calls = Vec::from_iter(neighbours);
        calls.sort_by_key(|entry| entry.request.role != Role::Release);

        let by_script = calls.chunk_by_mut(|a, b| a.request.description == b.request.description);
        for same_script in by_script {
            for joined in same_script.chunks_mut(MAX_JOINED) {
                pack_joined(joined, capabilities, out);
            }
        }
    }
}

/// Returns whether both requests are calls for the same queue that may be joined with others.
#[inline]
fn are_joinable<S>(first: &Entry<S>, second: &Entry<S>) -> bool {
    let is_joinable = |it: &Entry<S>| it.request.description.is_joinable && it.may_be_joined();

    // The first key names the queue.
    is_joinable(first) && is_joinable(second) && first.request.key == second.request.key
}

/// Encodes a request as a command of its own, and notes where its reply will be.
#[inline]
pub(super) fn pack_alone<S>(
    entry: &mut Entry<S>,
    capabilities: &mut Capabilities,
    out: &mut PackedPipeline,
) {
    // A request that follows an `ASK` of a cluster is accepted only right after `ASKING`.
    if entry.asking {
        out.push([b"ASKING"], 0);
    }
    entry.place = ReplyPlace {
        command: out.len() as u16,
        joined: None,
    };

    // A request that the server has rejected already has the syntax for its next try.
    let syntax = entry
        .syntax
        .get_or_insert_with(|| SyntaxNegotiation::new(capabilities, &entry.request));
    syntax.share_text(capabilities, &entry.request);
    syntax.pack(&entry.request, out);
}

/// Encodes calls of the same script as one command, and notes where their replies will be.
fn pack_joined<S>(
    calls: &mut [&mut Entry<S>],
    capabilities: &mut Capabilities,
    out: &mut PackedPipeline,
) {
    let command = out.len() as u16;
    let count = calls.len() as u8;
    for (entry, index) in calls.iter_mut().zip(0..) {
        // The reply to a single call is not wrapped in an array.
        let joined = (count > 1).then_some(JoinedPlace { index, count });
        entry.place = ReplyPlace { command, joined };
        entry.syntax = Some(SyntaxNegotiation::new(capabilities, &entry.request));
    }

    // The command is that of the first call, followed by the arguments of the others.
    if let [first, others @ ..] = calls
        && let Some(syntax) = &mut first.syntax
    {
        let others = others.iter().map(|entry| &entry.request);
        syntax.share_text(capabilities, &first.request);
        syntax.pack_joined(&first.request, others, out);
    }
}

/// Takes the reply to one call out of that to a joined script. An error belongs to all its calls.
pub(super) fn take_reply(
    request: &Request,
    place: JoinedPlace,
    value: &mut Value,
) -> Result<Reply, Fault> {
    // A script that has succeeded replies with one element for each call.
    if let Value::Array(replies) = value
        && replies.len() == usize::from(place.count)
        && let Some(own) = replies.get_mut(usize::from(place.index))
    {
        return Ok(codec::reply(mem::replace(own, Value::Nil)));
    }

    let Reply::Error(error) = codec::reply(value.clone()) else {
        return Err(UNEXPECTED);
    };

    // The message is dropped if it could show the token of another call.
    if may_have_token(&error, request) {
        return Ok(Reply::Error(ServerError::new(error.code(), "")));
    }
    Ok(Reply::Error(error))
}

/// Returns whether an error may repeat the token of one of the calls, which must not be logged.
fn may_have_token(error: &ServerError, request: &Request) -> bool {
    let mut words = error
        .message()
        .split(|letter: char| !letter.is_ascii_hexdigit());
    words.any(|word| word.len() >= 2 * Token::LEN && word != request.description.digest())
}

/// How many calls one script has at most. With the largest items, its reply has half of the size
/// that a connection accepts.
const MAX_JOINED: usize = 16;
