//! Services that are offered as Redis but differ from it, simulated by a relay in front of a real server.

mod catalogue;
mod description;
mod relay;
mod replica_list;

pub use catalogue::SERVICES;
pub use description::{Commands, Service};
pub use relay::ServiceRelay;
pub use replica_list::ReplicaList;
