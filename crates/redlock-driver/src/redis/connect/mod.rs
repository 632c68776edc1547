//! Finds the address of a server, and connects to it.

mod credentials;
pub(super) mod dial;
mod purpose;
mod queries;
mod query_dial;
pub(super) mod server;
mod survey;
mod tls;
pub(super) mod url;

pub use self::credentials::{CredentialsFn, credentials_fn};
pub(crate) use self::dial::{Attempt, OnDnsFailure, Progress, backoff, no_connection, within};
pub use self::dial::{CONNECT_TIMEOUT, DIAL_TIMEOUT, Resolved, Resolver};
pub(crate) use self::purpose::Purpose;
pub(crate) use self::queries::{call, query_info, query_run_id};
pub(crate) use self::query_dial::QueryDial;
pub(crate) use self::server::Server;
pub(crate) use self::survey::{query_at_once, query_each_address};
pub(crate) use self::tls::probe::{speaks_resp, speaks_tls};
#[cfg(feature = "certificates")]
pub(crate) use self::tls::{Certificates, CertificatesFn};
#[cfg(feature = "certificates")]
pub(crate) use self::url::with_certificates;
pub(crate) use self::url::{Deployment, has_password_option, node_name, usable};
