//! The simulated system: clients with their handles, servers, and the messages between them.

pub(crate) mod connection;
pub(crate) mod events;
pub(crate) mod own_leases;
pub(crate) mod participants;
pub(crate) mod per_handle;
pub(crate) mod restart_guard;
pub(crate) mod sabotage;
pub(crate) mod server;
