//! Remembers a lease that ended before its `hold_at_least` did.

use super::outbox::Broadcast;
use crate::command::{DelayedRelease, Kind};
use crate::time::Instant;

/// The last lease that ended before its span did.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct EarlyEnd {
    pub(super) attempt: u32,
    /// The number of the first command of the release. Commands before it are extensions, with the same intent.
    pub(super) first_id: u64,
    pub(super) release: DelayedRelease,
}

/// Turns a delete into a delayed release, if it is for the lease that ended early and the span is not over.
pub(super) fn delay(delete: Broadcast, end: Option<&EarlyEnd>, now: Instant) -> Broadcast {
    match end.filter(|end| end.attempt == delete.attempt).and_then(|end| end.release.ttl(now)) {
        Some(ttl) => Broadcast { kind: Kind::CompareAndPexpire, ttl, ..delete },
        None => delete,
    }
}
