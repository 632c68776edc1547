//! Finds the address of a server, and makes single attempts to connect to it.

mod address;
mod attempts;
pub(crate) mod backoff;
mod credentials;
mod endpoint;
mod sentinel;
mod server;
mod uptime;

pub(crate) use address::{node_name, parse_url, usable};
pub(crate) use attempts::within;
pub use credentials::{CredentialsFn, credentials_fn};
pub(crate) use endpoint::Endpoint;
pub(crate) use sentinel::{PrimaryAddr, Sentinels};
pub(crate) use server::{CONNECT_TIMEOUT, Server, no_connection};
pub(crate) use uptime::{Uptime, query_uptime};
