//! Everything around the library: time, tasks, the network and the servers.

pub(crate) mod address;
mod blocking;
pub(crate) mod cache;
pub(crate) mod capacity;
pub(crate) mod cluster;
mod data_loss;
pub(crate) mod digest;
pub(crate) mod faults;
pub(crate) mod handle;
pub(crate) mod history;
mod info;
mod line;
mod lineage;
pub(crate) mod link;
mod network;
pub(crate) mod pods;
pub(crate) mod protocol;
pub(crate) mod queue;
mod reconnects;
pub(crate) mod replica;
pub(crate) mod runtime;
pub(crate) mod sentinel;
mod server;
pub(crate) mod slowness;
mod socket;
pub(crate) mod state;
