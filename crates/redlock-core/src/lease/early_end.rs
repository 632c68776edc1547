//! Remembers a lease that ended before its `hold_at_least` did.

use alloc::boxed::Box;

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
    /// Until when a quorum has the keys also without the release.
    pub(super) valid_until: Instant,
    /// For each node, whether it had granted the lease, and no command could store the token again.
    pub(super) holders: Box<[bool]>,
}

impl EarlyEnd {
    /// Whether a yes of this node to the release shows that the resource was locked without a gap. After the end of the
    /// validity, another client may have come and gone before a late acquire stored our token there.
    pub(super) fn counts_yes_of(&self, node: usize, now: Instant) -> bool {
        now < self.valid_until || self.holders.get(node) == Some(&true)
    }
}

/// Turns a delete into a delayed release, if it is for the lease that ended early and the span is not over.
pub(super) fn delay(delete: Broadcast, end: Option<&EarlyEnd>, now: Instant) -> Broadcast {
    match end.filter(|end| end.attempt == delete.attempt).and_then(|end| end.release.ttl(now)) {
        Some(ttl) => Broadcast { kind: Kind::CompareAndPexpire, ttl, ..delete },
        None => delete,
    }
}
