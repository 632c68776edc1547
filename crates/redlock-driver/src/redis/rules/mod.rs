//! Decides which connection a node uses, and what becomes of each request. Does no I/O.
//!
//! ```text
//!   send, cancel, close ─────────▶               ──▶ poll_write     batches for the connections
//!   on_replies, on_dialled, ... ─▶  NodeMachine  ──▶ take_replies   replies for the callers
//!   handle_timeout ──────────────▶               ──▶ poll_output    dial, close
//! ```

mod cluster_redirects;
mod dns_changes;
mod host_name;
mod idle_connection;
mod machine;
pub(super) mod pipeline;
mod reconnect;
mod repeated_releases;
mod requests;
mod sentinel;
mod timeouts;

pub(super) use self::cluster_redirects::{CHECK_INTERVAL, MOST_REDIRECTS, ShardHealth};
pub(super) use self::idle_connection::Patience;
pub(super) use self::machine::{NodeMachine, Output, Reason};
#[cfg(test)]
pub(super) use self::reconnect::MOST_RETIRED;
pub(super) use self::requests::UNMANAGED_TIMEOUT;

#[cfg(test)]
mod tests;
