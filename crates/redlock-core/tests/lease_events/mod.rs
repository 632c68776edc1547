//! Passes arbitrary events to a few leases, in any order. `contracts.rs` and the fuzz target `lease_events` drive it.
//!
//! One to three clients compete for a lease on one, three or five nodes. Steps are requests, replies, lost messages,
//! hints, and the passing of time. Honest nodes are `MemoryNode`s whose clocks drift by as much as the drift factor
//! allows, behind a network that delays, reorders and loses messages. Without honest nodes any reply may come, even
//! twice, and the clock jumps in both directions. After every step, the world checks:
//!
//! - Nothing panics, and no assertion of the core fails.
//! - A lease is acquired, extended and renewed only after a quorum of nodes said yes in that very round, and at most
//!   until the start of the round + ttl - drift.
//! - It ends no later than reported, and gets longer only by an extension. Each reported loss has its reason.
//! - Each request ends with exactly one final event, by its deadline if timers are handled on time. An acquire that
//!   fails has made as many attempts as were asked for.
//! - After `handle_timeout(t)` the next timeout lies after `t`.
//! - No input adds more outputs than the documented bound, and draining late gives the same outputs.
//! - Every attempt has a token of its own, which is deleted at every node in the end. The key of a held lease is not
//!   deleted.
//! - A request that the state does not allow changes no more than its time does, and neither does an unexpected reply.
//! - Hints cause no events and move no attempt. Each causes at most one attempt, and none outside a pause.
//! - Before the end of `hold_at_least`, a release succeeds only after a quorum said yes. Honest nodes then keep the
//!   span.
//! - If admission is required, no attempt begins without it. A lease that stops or is handed over deletes nothing.
//! - A key is restored only for a held lease, once after each restart, and with the fencing token of the lease.
//!   The report of a missing key allows a renewal, and no restore.
//! - In the end, every machine comes to rest.
//! - With honest nodes there are never two holders, a quorum holds the token until the lease ends, and fencing tokens
//!   increase. After `Released`, a quorum is free of the token for good. If no message was lost, no key is left.

pub(crate) mod choices;
mod client;
pub(crate) mod meaning;
mod promises;
mod sent;
pub(crate) mod settle;
pub(crate) mod world;
