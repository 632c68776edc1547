//! Finds the address of a server, and connects to it.

mod cluster;
mod credentials;
mod dial;
mod endpoint;
mod sentinel;
mod server;
mod tls;
mod uptime;
mod url;

pub(crate) use cluster::{Members, Redirect};
pub use credentials::{CredentialsFn, credentials_fn};
pub(crate) use dial::{Attempt, Progress, backoff, no_connection, speaks_resp, speaks_tls, within};
pub use dial::{CONNECT_TIMEOUT, DIAL_TIMEOUT, Resolver};
pub(crate) use endpoint::Endpoint;
pub(crate) use sentinel::{Member, Primary, Sentinels, Verdict, View, failover_cause};
pub(crate) use server::Server;
#[cfg(feature = "certificates")]
pub(crate) use tls::{Certificates, CertificatesFn};
pub(crate) use uptime::{Uptime, query_uptime};
#[cfg(feature = "certificates")]
pub(crate) use url::with_certificates;
pub(crate) use url::{Deployment, has_password_option, node_name, usable};
