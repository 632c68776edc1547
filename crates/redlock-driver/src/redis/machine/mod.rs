//! Decides which connection a node uses, and what becomes of each request. Does no I/O.
//!
//! ```text
//!   send, cancel, close ─────────▶               ──▶ poll_write     batches for the connections
//!   on_replies, on_dialled, ... ─▶  NodeMachine  ──▶ take_replies   replies for the callers
//!   handle_timeout ──────────────▶               ──▶ poll_output    dial, close
//! ```

mod connections;
mod failover;
mod health;
mod node;
mod releases;
mod requests;
mod shard;
mod silence;
mod timeouts;

#[cfg(test)]
pub(super) use self::connections::MOST_RETIRED;
pub(super) use self::node::{NodeMachine, Output, Reason};
pub(super) use self::requests::UNMANAGED_TIMEOUT;
pub(super) use self::shard::{CHECK_INTERVAL, MOST_REDIRECTS, ShardHealth};
pub(super) use self::silence::Patience;

#[cfg(test)]
mod tests;
