//! Invariants about the keys on the servers.

pub(super) mod expiry;
pub(super) mod leftover;
pub(super) mod quorum_holds_key;
pub(super) mod refusal;
pub(super) mod restore;
pub(super) mod span;
pub(super) mod verdict;
