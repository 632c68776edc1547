//! Runs the [`NodeMachine`](super::rules::NodeMachine) of a node, and does its I/O.
//!
//! A *managed* node opens its own connections, and has one mutex and one task. An *unmanaged* node
//! uses a connection of the user, and the future of each request makes its own calls.

mod current_primary;
mod dial;
mod lag_rules;
mod last_connection;
mod log;
mod managed;
mod node_task;
mod replies;
mod server_queries;
mod shared;
mod task_state;
pub(super) mod unmanaged;

pub(crate) use self::managed::{ManagedConnection, reply_to};
pub(crate) use self::shared::ManagedOptions;
pub(super) use self::shared::Router;

#[cfg(test)]
mod tests;
