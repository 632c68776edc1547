//! Decides which connection a node uses, and what becomes of each request. Does no I/O.
//!
//! ```text
//!   send, cancel, close ─────────▶               ──▶ poll_write     batches for the connections
//!   on_replies, on_dialled, ... ─▶  NodeMachine  ──▶ take_replies   replies for the callers
//!   handle_timeout ──────────────▶               ──▶ poll_output    dial, close
//! ```
//!
//! The machine is made of parts that own their state, and do not know the machine:
//!
//! | module | what it decides |
//! | --- | --- |
//! | [`connections`] | when a connection is opened, tested, trusted, replaced and closed |
//! | [`requests`] | which requests are accepted, wait, or are sent again |
//! | [`pipeline`] | what is written on one connection, and which reply belongs to which request |
//! | [`health`] | whether users see the node as down |
//! | [`protections`] | what the server is asked and not sent, and which replies do not count |
//! | [`kind`] | which of the next two parts a node has |
//! | [`sentinel`] | when sentinels and replicas are asked, and which replies wait for them |
//! | [`shard`] | what a primary of a cluster does after a redirect or a failover |
//!
//! What follows from the reports of the sentinels is decided in `redis/sentinel/rules/`.

mod connections;
mod health;
mod jitter;
mod kind;
mod machine;
mod outbox;
mod phase;
pub(super) mod pipeline;
mod protections;
mod requests;
mod sentinel;
mod shard;

#[cfg(test)]
pub(super) use self::connections::set::MAX_RETIRED;
pub(super) use self::kind::NodeKind;
pub(super) use self::machine::NodeMachine;
pub(super) use self::outbox::{GuardQuery, LeaveReason, Notice, Output};
pub(super) use self::protections::dial_query::{DialQuery, NextQuery};
pub(super) use self::protections::replica_count::ReplicaCount;
pub(super) use self::requests::acceptance::UNMANAGED_TIMEOUT;
pub(super) use self::requests::redirects::{MAX_REDIRECTS, TICK_INTERVAL};
pub(super) use self::shard::{PrimaryStatus, RerouteScope, Rerouted, ShardHealth};

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
