//! Keeps writes from a server that has said that it is a replica.
//!
//! With `replica-read-only no`, a replica executes writes, and no other server gets them. So the
//! node fails them as a read-only replica would, and dials again. Reads go on.

use redlock_core::{Cause, Reply, ServerError};

use crate::redis::codec::{ServerState, Support};
use crate::redis::rules::pipeline::{EndedTry, Topics};
use crate::request::Request;

/// Returns whether a replica must not get this request.
pub(super) fn is_refused(request: &Request) -> bool {
    request.is_write() || request.is_claim()
}

/// Returns whether this reply of a replica must not count.
pub(crate) fn is_void<S>(ended: &EndedTry<S>) -> bool {
    let is_executed = !matches!(ended.reply(), Ok(Reply::Error(_)) | Err(_));
    is_executed && is_refused(&ended.entry().request)
}

/// Returns the error for such a request.
pub(crate) fn read_only() -> ServerError {
    ServerError::new("READONLY", "the server is a replica")
}

/// Returns why a request is not written, right after the query for the role.
pub(super) fn refusal(server: &ServerState) -> Cause {
    match &server.info {
        // A server that is busy has not told its role, and may have been promoted.
        Support::Failed(cause) => cause.clone(),
        _ => read_only().to_cause(),
    }
}

/// Returns the questions that show whether a replica has been promoted. Without any, a `WAIT` does,
/// which a replica refuses.
pub(super) fn query(server: &ServerState) -> Topics {
    let has_info = matches!(server.info, Support::Works | Support::Failed(_));
    let has_role_in_info = has_info && !server.hides_replicas();
    if has_role_in_info {
        Topics::REPLICATION
    } else {
        Topics::NONE
    }
}
