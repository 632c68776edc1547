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

    // Idle workers watch this counter.
    for _ in 0..step.wakes {
        call.increment(&format!("{name}:added"));
    }

    reply
}

/// Parses the arguments of a script, and calls its model. Arguments that only a real server needs,
/// such as the one for replicas, are ignored.
fn run(
    queue: &mut Queue,
    step: &mut Step,
    script: QueueScript,
    arguments: &[Vec<u8>],
) -> Result<Reply, ServerError> {
    match (script, arguments) {
        (QueueScript::Add, [items @ .., delay, _, _]) => {
            queue.add_many(step, items, number(delay)?)
        }
        (QueueScript::Update, [id, payload, ..]) => {
            queue.update(step, id, payload).map(one_or_zero)
        }
        (QueueScript::Claim, [token, ttl, max_attempts, proposal]) => queue.claim(
            step,
            token,
            number(ttl)?,
            number(max_attempts)?,
            number(proposal)?,
        ),
        (QueueScript::Claim, _) if arguments.len() > CLAIM_ARGUMENTS => {
            run_joined_claims(queue, step, arguments)
        }
        (QueueScript::Prolong, [token, ttl]) => {
            queue.prolong(step, token, number(ttl)?).map(one_or_zero)
        }
        (QueueScript::KeyCheck, [token]) => Ok(one_or_zero(queue.is_claimed_by(token))),
        (QueueScript::Complete, [token]) => queue.complete(step, token).map(one_or_zero),
        (QueueScript::Complete, tokens) if tokens.len() > 1 => {
            let mut replies = Vec::new();
            for token in tokens {
                replies.push(one_or_zero(queue.complete(step, token)?));
            }
            Ok(Reply::Array(replies))
        }
        (QueueScript::GiveBack, [token, delay, attempt, max_attempts, reason]) => {
            let delay = number(delay)?;
            let max_attempts = number(max_attempts)?;
            queue
                .give_back(step, token, delay, attempt, max_attempts, reason)
                .map(one_or_zero)
        }
        (QueueScript::Backlog, []) => Ok(queue.backlog(step.now)),
        (QueueScript::Counts, _) => run_counts(queue, step.now, arguments),
        (QueueScript::List, [set, count]) => Ok(queue.list(set, number(count)?, None)),
        (QueueScript::List, [set, count, time, member]) => {
            let after = (number(time)?, member.as_slice().into());
            Ok(queue.list(set, number(count)?, Some(after)))
        }
        (QueueScript::Revive, [id, ..]) => queue.revive(step, id).map(one_or_zero),
        (QueueScript::Remove, [id, ..]) => queue.remove(step, id).map(one_or_zero),
        (QueueScript::ReviveOldest, [count, _]) => queue.revive_oldest(step, number(count)?),
        // Three arguments clear a list. Four clear the items that were set aside `age` ago or
        // earlier.
        (QueueScript::Clear, [key, _, _]) => queue.clear(step, key),
        (QueueScript::Clear, [_, cursor, age, _]) => {
            // The first run turns the age into a time, which later runs get as their cursor. The
            // limit is exclusive, so 1 ms is added to include the items of exactly that age.
            let limit = if cursor == b"0" {
                step.now + 1 - number(age)?
            } else {
                number(cursor)?
            };
            queue.clear_failed(step, limit)
        }
        _ => Err(invalid_arguments()),
    }
}

/// Runs several claims that share one script, and replies an array of their replies.
fn run_joined_claims(
    queue: &mut Queue,
    step: &mut Step,
    arguments: &[Vec<u8>],
) -> Result<Reply, ServerError> {
    let mut replies = Vec::new();

    for call in arguments.chunks(CLAIM_ARGUMENTS) {
        // Once a claim has found no item, the later ones get the same reply.
        if let Some(&Reply::Int(no_item)) = replies.last() {
            replies.push(Reply::Int(no_item));
            continue;
        }

        match run(queue, step, QueueScript::Claim, call) {
            Ok(reply) => replies.push(reply),
            // A write that is refused ends the script.
            Err(error) if step.writable.is_err() => return Err(error),
            Err(error) => replies.push(Reply::Error(error)),
        }
    }

    Ok(Reply::Array(replies))
}

/// Runs the script that counts. Its first argument says what.
fn run_counts(queue: &Queue, now: i64, arguments: &[Vec<u8>]) -> Result<Reply, ServerError> {
    match arguments {
        [] => Ok(Reply::Array(queue.counts(now))),
        // No key of a model is ever deleted alone, so items and lists always agree.
        [what] if what == b"fields" => Ok(Reply::Int(0)),
        [_] => Ok(queue.status(now)),
        [what, _] if what == b"stored" => Ok(queue.count_stored()),
        [_, age] => Ok(queue.count_failed(now - number(age)?)),
        _ => Err(invalid_arguments()),
    }
}

fn number(argument: &[u8]) -> Result<i64, ServerError> {
    let text = str::from_utf8(argument).map_err(|_| invalid_arguments())?;
    text.parse().map_err(|_| invalid_arguments())
}

fn one_or_zero(is_done: bool) -> Reply {
    Reply::Int(is_done.into())
}

fn invalid_arguments() -> ServerError {
    ServerError::new("ERR", "invalid arguments for a script of a queue")
}

/// How many arguments one claim has.
const CLAIM_ARGUMENTS: usize = 4;
