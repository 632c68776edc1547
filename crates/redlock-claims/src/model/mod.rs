//! Models the scripts for a server in memory. `tests/queue/memory/differential.rs` compares both.

mod all_items;
mod claim;
mod inspect;
mod items;
mod suspects;

use redlock_core::{ModelCall, Reply, ServerError};
use redlock_driver::QueueScript;

use self::items::{Queue, Step};

/// Runs a script on the queue that has the key of the call.
pub(crate) fn execute(script: QueueScript, call: &mut ModelCall<'_>) -> Result<Reply, ServerError> {
    let ModelCall { key, arguments, .. } = *call;
    let name = key.rsplit_once(':').map_or(key, |(name, _)| name);
    let mut step = Step {
        now: call.now(),
        writable: call.check_writable(),
        wakes: 0,
    };
    let reply = run(call.data(name)?, &mut step, script, arguments);
    for _ in 0..step.wakes {
        call.increment(&format!("{name}:added"));
    }
    reply
}

fn run(
    queue: &mut Queue,
    step: &mut Step,
    script: QueueScript,
    arguments: &[Vec<u8>],
) -> Result<Reply, ServerError> {
    let invalid = || ServerError::new("ERR", "invalid arguments for a script of a queue");
    let number = |text: &[u8]| {
        str::from_utf8(text)
            .ok()
            .and_then(|text| text.parse::<i64>().ok())
            .ok_or_else(invalid)
    };
    let is_done = match (script, arguments) {
        (QueueScript::Add, [items @ .., delay, _, _]) => {
            return queue.add_many(step, items, number(delay)?);
        }
        (QueueScript::Update, [id, payload, ..]) => queue.update(step, id, payload),
        (QueueScript::Claim, [token, ttl, most, proposal]) => {
            return queue.claim(step, token, number(ttl)?, number(most)?, number(proposal)?);
        }
        (QueueScript::Claim, [_, _, _, _, _, ..]) => {
            let mut replies = Vec::new();
            for call in arguments.chunks(4) {
                replies.push(match replies.last() {
                    Some(Reply::Int(no_item)) => Reply::Int(*no_item),
                    _ => match run(queue, step, script, call) {
                        // A write that is refused ends the script.
                        Err(error) if step.writable.is_err() => return Err(error),
                        reply => reply.unwrap_or_else(Reply::Error),
                    },
                });
            }
            return Ok(Reply::Array(replies));
        }
        (QueueScript::Complete, [_, _, ..]) => {
            let replies = arguments
                .chunks(1)
                .map(|call| run(queue, step, script, call));
            return replies.collect::<Result<_, _>>().map(Reply::Array);
        }
        (QueueScript::Prolong, [token, ttl]) => queue.prolong(step, token, number(ttl)?),
        (QueueScript::Complete, [token]) => queue.complete(step, token),
        (QueueScript::GiveBack, [token, delay, attempt, most, reason]) => {
            queue.give_back(step, token, number(delay)?, attempt, number(most)?, reason)
        }
        (QueueScript::Backlog, []) => return Ok(queue.backlog(step.now)),
        (QueueScript::Counts, []) => return Ok(Reply::Array(queue.counts(step.now))),
        // No key of a model is ever deleted alone.
        (QueueScript::Counts, [what]) if what == b"fields" => return Ok(Reply::Int(0)),
        (QueueScript::Counts, [_]) => return Ok(queue.status(step.now)),
        (QueueScript::Counts, [what, _]) if what == b"stored" => return Ok(queue.count_stored()),
        (QueueScript::Counts, [_, age]) => return Ok(queue.count_failed(step.now - number(age)?)),
        (QueueScript::List, [set, most]) => return Ok(queue.list(set, number(most)?, None)),
        (QueueScript::List, [set, most, time, member]) => {
            return Ok(queue.list(
                set,
                number(most)?,
                Some((number(time)?, member.as_slice().into())),
            ));
        }
        (QueueScript::Revive, [id, ..]) => queue.revive(step, id),
        (QueueScript::Remove, [id, ..]) => queue.remove(step, id),
        (QueueScript::ReviveOldest, [most, _]) => return queue.revive_oldest(step, number(most)?),
        (QueueScript::Clear, [key, _, _]) => return queue.clear(step, key),
        (QueueScript::Clear, [_, cursor, age, _]) => {
            let limit = if cursor == b"0" {
                step.now + 1 - number(age)?
            } else {
                number(cursor)?
            };
            return queue.clear_failed(step, limit);
        }
        _ => Err(invalid()),
    };
    is_done.map(|is_done| Reply::Int(is_done.into()))
}
