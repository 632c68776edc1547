//! Remembers a lease that ended before its `hold_at_least` did.
//!
//! The *span* is the time of `hold_at_least`. A *delayed release* gives the keys the rest of the
//! span as their ttl, instead of deleting them.

use alloc::boxed::Box;

use crate::command::{DelayedRelease, Kind};
use crate::lease::outbox::Broadcast;
use crate::time::Instant;

/// The last lease that ended before its span did.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::lease) struct EarlyEnd {
    pub(in crate::lease) attempt: u32,
    /// The number of the first command of the release. Commands before it are extensions, with the
    /// same intent.
    pub(in crate::lease) first_id: u64,
    pub(in crate::lease) release: DelayedRelease,
    /// Until when a quorum has the keys also without the release.
    pub(in crate::lease) valid_until: Instant,
    /// For each node, whether it had granted the lease, and no command could store the token again.
    pub(in crate::lease) holders: Box<[bool]>,
}

impl EarlyEnd {
    /// Whether a yes of this node to the release shows that the resource was locked without a gap.
    /// After the end of the validity, another client may have come and gone before a late acquire
    /// stored our token there.
    pub(in crate::lease) fn counts_yes_of(&self, node: usize, now: Instant) -> bool {
        now < self.valid_until || self.holders.get(node) == Some(&true)
    }
}

/// Turns a delete into a delayed release, if it is for the lease that ended early and the span is
/// not over.
pub(in crate::lease) fn delay(
    delete: Broadcast,
    end: Option<&EarlyEnd>,
    now: Instant,
) -> Broadcast {
    let remaining_span = match end {
        Some(end) if end.attempt == delete.attempt => end.release.ttl(now),
        Some(_) | None => None,
    };

    match remaining_span {
        Some(ttl) => Broadcast {
            kind: Kind::CompareAndPexpire,
            ttl,
            ..delete
        },
        None => delete,
    }
}
