//! Applies the setting `replicas` to the replies of a batch.

use redlock_core::{Cause, CauseKind, Fault, Reply};

use super::{is_refusal, is_replicated};
use crate::redis::rules::pipeline::entry::Entry;

/// Reads the reply to `WAIT`. Returns why the batch is not confirmed.
pub(crate) fn read_wait(reply: &Reply, replicas: u32) -> Option<Cause> {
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
/// `wait_failure` is why the `WAIT` of its batch has failed, if it has.
pub(crate) fn confirm<S>(
    entry: &Entry<S>,
    reply: Reply,
    wait_failure: Option<&Cause>,
) -> Result<Reply, Fault> {
    let request = &entry.request;
    if is_refusal(request, &reply) || !is_replicated(request) {
        return Ok(reply);
    }

    if let Some(cause) = wait_failure {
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

#[cfg(test)]
#[path = "required_tests.rs"]
mod tests;
