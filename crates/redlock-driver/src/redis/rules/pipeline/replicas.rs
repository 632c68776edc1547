//! Lets replicas confirm the writes of a batch, with one `WAIT` behind it.
//!
//! `WAIT` covers what its own connection has written. So it is in the same batch, and a request that is sent again gets
//! another one.

use redis::Value;
use redlock_core::{Cause, CauseKind, Fault, Instant, Reply};

use super::entry::Entry;
use crate::redis::codec::{self, PackedPipeline};
use crate::request::{Request, Role};

/// Whether replicas must confirm a request. The delete of a lease needs none: if it is lost, the key expires.
fn is_replicated(request: &Request) -> bool {
    match request.role {
        Role::Acquire | Role::Extend => true,
        Role::Release if request.delayed().is_some() || request.is_script() => true,
        Role::Release | Role::Other => request.description.is_replicated,
    }
}

/// Appends `WAIT` if a caller needs it. Returns whether it did.
pub(super) fn pack_wait<S>(
    batch: &[Entry<S>],
    replicas: u32,
    now: Instant,
    out: &mut PackedPipeline,
) -> bool {
    let confirmed = batch
        .iter()
        .filter(|entry| entry.sink.is_some() && is_replicated(&entry.request));
    // `WAIT` returns as soon as the replicas have confirmed. Its limit is that of the request with the most time, because the
    // short timeout of one lock must not fail the others.
    let Some(timeout) = confirmed.map(|entry| entry.timeout.unwrap_or(now)).max() else {
        return false;
    };
    // `WAIT` gets a third of that time. The rest is for the round trip, for the next batch, and for a server that checks
    // its timeouts every 100 ms. Zero would mean no limit.
    let millis = (timeout.saturating_since(now) / 3)
        .as_millis()
        .clamp(1, i32::MAX as u128);
    out.push(
        [
            b"WAIT",
            replicas.to_string().as_bytes(),
            millis.to_string().as_bytes(),
        ],
        0,
    );
    true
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

/// Turns a yes into a fault, unless replicas have confirmed it. Refusals and errors need no confirmation.
pub(super) fn confirm<S>(
    entry: &Entry<S>,
    reply: Reply,
    unconfirmed: Option<&Cause>,
) -> Result<Reply, Fault> {
    let request = &entry.request;
    let is_refusal = match (request.role, &reply) {
        (_, Reply::Error(_))
        | (Role::Acquire | Role::Extend | Role::Release, Reply::Int(0) | Reply::Nil) => true,
        // For a claim, a number is a refusal: the queue has no item, and replies when the next one is due.
        (Role::Acquire, Reply::Int(_)) => request.is_script(),
        _ => (request.description.is_taken)(&reply),
    };
    match unconfirmed {
        _ if is_refusal || !is_replicated(request) => Ok(reply),
        Some(cause) => Err(Fault::Unknown(cause.clone())),
        // An earlier try of this delayed release may have run on another connection. The script then replies yes without
        // a write, and `WAIT` covers only the writes of its own connection.
        None if request.delayed().is_some() && entry.has_doubt() => {
            let detail = "the release may have been executed on another connection";
            Err(Fault::Unknown(Cause::with_detail(
                CauseKind::NotReplicated,
                detail,
            )))
        }
        None => Ok(reply),
    }
}
