//! Finds the address of a server, and makes single attempts to connect to it.

mod attempts;
pub(crate) mod backoff;
mod cluster;
mod credentials;
mod endpoint;
mod sentinel;
mod server;
mod tls;
mod uptime;
mod url;

pub(crate) use attempts::within;
pub(crate) use cluster::{Members, Redirect};
pub use credentials::{CredentialsFn, credentials_fn};
pub(crate) use endpoint::Endpoint;
pub(crate) use sentinel::{Member, OPEN_TIMEOUT, Primary, Sentinels, Verdict, View, failover_cause};
pub(crate) use server::{CONNECT_TIMEOUT, Server, no_connection};
#[cfg(feature = "certificates")]
pub(crate) use tls::{Certificates, CertificatesFn};
pub(crate) use uptime::{Uptime, query_uptime};
#[cfg(feature = "certificates")]
pub(crate) use url::with_certificates;
pub(crate) use url::{Deployment, has_password_option, node_name, usable};
