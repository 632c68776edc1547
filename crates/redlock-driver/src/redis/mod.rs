//! The Redis client behind a node: for one server, for a primary with sentinels, and for a cluster.
//!
//! | module | what it is for | I/O |
//! | --- | --- | --- |
//! | [`cluster`] | finds the primaries of a cluster, and routes each request to one of them | yes |
//! | [`sentinel`] | finds the primary that sentinels name | except `rules` |
//! | [`endpoint`] | connects to a server, through either of these or directly | yes |
//! | [`split`] | finds out whether one address leads to several primaries | yes |
//! | [`tasks`] | carries out what `rules` decides | yes |
//! | [`tracking`] | receives the changes of keys | yes |
//! | [`rules`] | decides which connection is used, and what becomes of each request | no |
//! | [`slot_rules`] | decides which primary of a cluster has a key | no |
//! | [`connect`] | gets one connection: URL, DNS, TLS, credentials | yes |
//! | [`socket`] | writes and reads on one connection | yes |
//! | [`codec`] | turns requests into bytes, and replies into their meaning | no |

pub(crate) mod cluster;
pub(crate) mod codec;
pub(crate) mod connect;
mod endpoint;
mod rules;
mod sentinel;
pub(crate) mod slot_rules;
pub(crate) mod socket;
mod split;
mod tasks;
#[cfg(test)]
pub(crate) mod testing;
mod tracking;

pub(crate) use self::cluster::{ClusterConnection, ClusterHealth, Members};
pub use self::codec::PackedPipeline;
pub use self::connect::{CredentialsFn, credentials_fn};
pub(crate) use self::connect::{Deployment, Server, has_password_option, node_name, usable};
pub(crate) use self::endpoint::Endpoint;
pub(crate) use self::sentinel::Sentinels;
pub use self::socket::{Connect, Connection, MAX_UNANSWERED, PushSender};
pub(crate) use self::split::{Split, SplitSearch};
pub(crate) use self::tasks::unmanaged::UnmanagedConnection;
pub(crate) use self::tasks::{ManagedConnection, ManagedOptions, reply_to};
