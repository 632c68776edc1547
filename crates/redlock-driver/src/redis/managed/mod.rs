//! Runs the [`NodeMachine`](super::machine::NodeMachine) of a node with an address: one mutex, and one task.

mod calls;
mod connection;
mod queries;
mod shared;
mod task;
mod wake_budget;

pub(crate) use self::connection::ManagedConnection;

#[cfg(test)]
mod tests;
