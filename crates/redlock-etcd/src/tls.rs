//! TLS, and client certificates.

use redlock_driver::{Cause, Problem};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use crate::provider::{Provider, Secret};

/// What the members and this client prove to each other.
#[derive(Clone, Default)]
pub(crate) struct Tls {
    authority: Provider<Certificate>,
    identity: Provider<Identity>,
}

impl Tls {
    pub(crate) const fn authority_mut(&mut self) -> &mut Provider<Certificate> {
        &mut self.authority
    }

    pub(crate) const fn identity_mut(&mut self) -> &mut Provider<Identity> {
        &mut self.identity
    }

    /// Returns why an endpoint cannot use TLS, as far as that is known without the providers.
    pub(crate) fn check(&self, endpoint: &Endpoint) -> Result<(), String> {
        if !self.authority.is_set() {
            return Err("give its CA certificate with EtcdNode::authority".into());
        }
        with_tls(
            endpoint.clone(),
            self.authority.last(),
            self.identity.last(),
        )
        .map(drop)
    }

    /// Returns the endpoint of a member with the current certificates.
    pub(crate) async fn apply(&self, member: &str, endpoint: Endpoint) -> Result<Endpoint, Cause> {
        if endpoint.uri().scheme_str() != Some("https") {
            return Ok(endpoint);
        }

        let (authority, identity) = tokio::try_join!(
            self.authority.current(member),
            self.identity.current(member)
        )?;
        with_tls(endpoint, authority, identity)
            .map_err(|reason| Problem::NoCertificates.cause().and(format!(": {reason}")))
    }

    /// Returns why previous certificates are in use, if they are.
    pub(crate) fn failure(&self) -> Option<Cause> {
        self.authority.failure().or_else(|| self.identity.failure())
    }
}

impl Secret for Certificate {
    const MISSING: Problem = Problem::NoCertificates;

    /// tonic skips damaged certificates, and accepts a text without any.
    fn check(&self) -> Result<(), &'static str> {
        let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.as_ref()).collect();
        let (valid, invalid) =
            RootCertStore::empty().add_parsable_certificates(parsed.unwrap_or_default());

        if valid == 0 || invalid > 0 {
            return Err("the CA certificate is missing, or rustls cannot parse it");
        }
        Ok(())
    }
}

impl Secret for Identity {
    const MISSING: Problem = Problem::NoCertificates;

    /// tonic checks an identity only as a part of an endpoint. This one is never connected to.
    fn check(&self) -> Result<(), &'static str> {
        let config = ClientTlsConfig::new().identity(self.clone());
        Endpoint::from_static("https://localhost")
            .tls_config(config)
            .map(drop)
            .map_err(
                |_| "rustls cannot parse the client's certificate or its key, or they do not match",
            )
    }
}

fn with_tls(
    endpoint: Endpoint,
    authority: Option<Certificate>,
    identity: Option<Identity>,
) -> Result<Endpoint, String> {
    let mut config = ClientTlsConfig::new().ca_certificates(authority);
    if let Some(identity) = identity {
        config = config.identity(identity);
    }
    endpoint
        .tls_config(config)
        .map_err(|error| error.to_string())
}
