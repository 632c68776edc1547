//! Refuses TLS in a build without it.

use std::future::{Ready, ready};

use redlock_driver::Cause;
use tonic::transport::Endpoint;

/// No certificates.
#[derive(Clone, Default)]
pub(crate) struct Tls {}

impl Tls {
    pub(crate) fn check(&self, _: &Endpoint) -> Result<(), String> {
        Err("redlock-etcd was built without its feature `tls`".into())
    }

    pub(crate) fn apply(&self, _: &str, endpoint: Endpoint) -> Ready<Result<Endpoint, Cause>> {
        ready(Ok(endpoint))
    }

    pub(crate) const fn failure(&self) -> Option<Cause> {
        None
    }
}
