//! Parses URLs. No error shows a part that may be a credential.

mod deployment;
mod options;
mod server;

pub(crate) use deployment::Deployment;
pub(crate) use options::has_password_option;
pub(super) use server::client_at;
#[cfg(feature = "certificates")]
pub(crate) use server::with_certificates;
pub(crate) use server::{is_tls, node_name, usable};
