//! Says which writes replicas confirm, and applies the setting `replicas` to a batch.
//!
//! `WAIT` covers what its own connection has written. So it is in the same batch, and a request
//! that is sent again gets another one.

use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant, Reply};

use super::entry::{EndedTry, Entry};
use crate::request::{Request, Role};

/// Returns whether replicas must confirm a request. The delete of a lease needs none: if it is
/// lost, the key expires.
fn is_replicated(request: &Request) -> bool {
    match request.role {
        Role::Acquire | Role::Extend => true,
        Role::Release if request.delayed().is_some() || request.is_script() => true,
        Role::Release | Role::Other => request.description.is_replicated,
    }
}

/// Returns whether replicas must confirm a request for its caller.
#[inline]
pub(super) fn is_awaited_write<S>(entry: &Entry<S>) -> bool {
    entry.sink.is_some() && is_replicated(&entry.request)
}

/// Returns whether this is the yes to such a request. A restore needs no replica, because it does
/// not prolong its lease.
pub(super) fn is_executed_write<S>(ended: &EndedTry<S>) -> bool {
    let entry = ended.entry();
    let is_yes = matches!(ended.reply(), Ok(reply) if !is_refusal(&entry.request, reply));
    is_yes && is_awaited_write(entry) && !entry.request.is_restore()
}

/// Returns the timeout of the `WAIT` behind a batch, or `None` if no caller needs one.
#[inline]
pub(super) fn wait_timeout<S>(now: Instant, batch: &[Entry<S>], replicas: u32) -> Option<Duration> {
    if replicas == 0 {
        return None;
    }

    // The request with the most time decides, because the short timeout of one lock must not fail
    // the others. `WAIT` returns as soon as the replicas have confirmed.
    let latest = batch
        .iter()
        .filter(|entry| is_awaited_write(entry))
        // A timeout is cleared when it has passed.
        .map(|entry| entry.timeout.unwrap_or(now))
        .max()?;

    // The other two thirds are for the round trip, for the next batch, and for a server that
    // checks its timeouts every 100 ms.
    Some(latest.saturating_since(now) / 3)
}

/// Reads the reply to `WAIT`. Returns why the batch is not confirmed.
pub(super) fn read_wait(reply: &Reply, replicas: u32) -> Option<Cause> {
    let detail = match reply {
        Reply::Int(count) if *count >= replicas.into() => return None,
        Reply::Int(count) => format!("{count} of {replicas} have answered in time"),
        Reply::Error(error) => format!("WAIT has failed: {} {}", error.code(), error.message()),
        _ => "the reply to WAIT is not a number".to_owned(),
    };
    Some(Cause::with_detail(CauseKind::NotReplicated, detail))
}

/// Turns a yes into a fault, unless replicas have confirmed it. Refusals and errors need no
/// confirmation.
///
/// `unconfirmed` is why the `WAIT` of its batch has failed, if it has.
pub(super) fn confirm<S>(
    entry: &Entry<S>,
    reply: Reply,
    unconfirmed: Option<&Cause>,
) -> Result<Reply, Fault> {
    let request = &entry.request;
    if is_refusal(request, &reply) || !is_replicated(request) {
        return Ok(reply);
    }

    if let Some(cause) = unconfirmed {
        return Err(Fault::Unknown(cause.clone()));
    }

    // A delayed release shortens the ttl of its key. If an earlier try has done that on another
    // connection (`has_doubt`), this one replies yes without a write. `WAIT` then proves nothing,
    // because it covers only the writes of its own connection.
    if request.delayed().is_some() && entry.has_doubt() {
        let detail = "the release may have been executed on another connection";
        let cause = Cause::with_detail(CauseKind::NotReplicated, detail);
        return Err(Fault::Unknown(cause));
    }

    Ok(reply)
}

/// Returns whether a reply is an error, or says no.
fn is_refusal(request: &Request, reply: &Reply) -> bool {
    match (request.role, reply) {
        (_, Reply::Error(_)) => true,
        (Role::Acquire | Role::Extend | Role::Release, Reply::Int(0) | Reply::Nil) => true,
        // For a claim, a number says that the queue has no item, and when the next one is due.
        (Role::Acquire, Reply::Int(_)) => request.is_script(),
        _ => (request.description.is_taken)(reply),
    }
}

#[cfg(test)]
#[path = "replicas_tests.rs"]
mod tests;
