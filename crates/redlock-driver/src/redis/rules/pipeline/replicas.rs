//! Lets replicas confirm the writes of a batch, with one `WAIT` behind it.
//!
//! `WAIT` covers what its own connection has written. So it is in the same batch, and a request
//! that is sent again gets another one.

use std::time::Duration;

use redis::Value;
use redlock_core::{Cause, CauseKind, Fault, Instant, Reply};

use super::entry::Entry;
use crate::redis::codec::{self, PackedPipeline};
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
        .filter(|entry| entry.sink.is_some() && is_replicated(&entry.request))
        // A timeout is cleared when it has passed.
        .map(|entry| entry.timeout.unwrap_or(now))
        .max()?;

    // The other two thirds are for the round trip, for the next batch, and for a server that
    // checks its timeouts every 100 ms.
    Some(latest.saturating_since(now) / 3)
}

/// Appends `WAIT`.
pub(super) fn pack_wait(replicas: u32, timeout: Duration, out: &mut PackedPipeline) {
    let replicas = replicas.to_string();
    // Zero would mean no limit.
    let millis = timeout.as_millis().clamp(1, i32::MAX as u128).to_string();

    out.push([b"WAIT", replicas.as_bytes(), millis.as_bytes()], 0);
}

/// Reads the reply to `WAIT`. Returns why the batch is not confirmed.
pub(super) fn read_wait(value: Value, replicas: u32) -> Option<Cause> {
    let detail = match codec::reply(value) {
        Reply::Int(count) if count >= replicas.into() => return None,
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
