//! Models the scripts of `redlock-claims`, which describes them and has a test that compares both.

mod inspect;
mod items;

use alloc::format;
use alloc::string::ToString as _;
use alloc::sync::Arc;
use alloc::vec::Vec;

pub(super) use self::items::Queue;
use self::items::Step;
use super::commands::Server;
use crate::command::{Reply, ServerError};

/// A script of a queue. Not part of the API.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "hidden, and only for our own crates")]
pub enum QueueScript {
    Add,
    Update,
    Claim,
    Prolong,
    Complete,
    GiveBack,
    Backlog,
    Counts,
    List,
    Revive,
    Remove,
}

/// A script of a queue with its `ARGV`. Not part of the API.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "hidden, and only for our own crates")]
pub struct QueueCall {
    pub script: QueueScript,
    pub arguments: Vec<Vec<u8>>,
}

impl Server<'_> {
    /// Runs a script on the queue that has this key.
    pub(super) fn execute_on_queue(&mut self, key: &str, call: &QueueCall) -> Result<Reply, ServerError> {
        let name = key.rsplit_once(':').map_or(key, |(name, _)| name);
        let now = i64::try_from(self.now.div_euclid(1_000_000)).unwrap_or(i64::MAX);
        let mut step = Step { now, writable: self.check_writable(), wakes: false };
        let reply = run(self.keys.queues.entry(Arc::from(name)).or_default(), &mut step, call);
        if step.wakes {
            let added = format!("{name}:added");
            let count = self.value(&added).and_then(|count| count.parse().ok()).unwrap_or(0_u64);
            self.keys.put(&added, count.wrapping_add(1).to_string().into(), None);
        }
        reply
    }
}

fn run(queue: &mut Queue, step: &mut Step, call: &QueueCall) -> Result<Reply, ServerError> {
    let invalid = || ServerError::new("ERR", "invalid arguments for a script of a queue");
    let number =
        |text: &[u8]| str::from_utf8(text).ok().and_then(|text| text.parse::<i64>().ok()).ok_or_else(invalid);
    let is_done = match (call.script, call.arguments.as_slice()) {
        (QueueScript::Add, [id, payload, delay, ..]) => queue.add(step, id, payload, number(delay)?),
        (QueueScript::Update, [id, payload, ..]) => queue.update(step, id, payload),
        (QueueScript::Claim, [token, ttl, most, proposal]) => {
            return queue.claim(step, token, number(ttl)?, number(most)?, number(proposal)?);
        }
        (QueueScript::Prolong, [token, ttl]) => queue.prolong(step, token, number(ttl)?),
        (QueueScript::Complete, [token]) => queue.complete(step, token),
        (QueueScript::GiveBack, [token, delay, attempt, most, reason]) => {
            queue.give_back(step, token, number(delay)?, attempt, number(most)?, reason)
        }
        (QueueScript::Backlog, []) => return Ok(queue.backlog(step.now)),
        (QueueScript::Counts, []) => return Ok(Reply::Array(queue.counts())),
        (QueueScript::Counts, [_]) => return Ok(queue.status(step.now)),
        (QueueScript::List, [set, most]) => return Ok(queue.list(set, number(most)?, None)),
        (QueueScript::List, [set, most, time, member]) => {
            return Ok(queue.list(set, number(most)?, Some((number(time)?, member.as_slice().into()))));
        }
        (QueueScript::Revive, [id, ..]) => queue.revive(step, id),
        (QueueScript::Remove, [id, ..]) => queue.remove(step, id),
        _ => Err(invalid()),
    };
    is_done.map(|is_done| Reply::Int(is_done.into()))
}
