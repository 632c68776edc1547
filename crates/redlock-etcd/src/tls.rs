//! TLS, and client certificates.

use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

/// What the members and this client prove to each other.
#[derive(Clone, Default)]
pub(crate) struct Tls {
    authority: Option<Certificate>,
    identity: Option<Identity>,
}

impl Tls {
    pub(crate) fn set_authority(&mut self, pem: &[u8]) {
        self.authority = Some(Certificate::from_pem(pem));
    }

    pub(crate) fn set_client_certificate(&mut self, certificate: &[u8], key: &[u8]) {
        self.identity = Some(Identity::from_pem(certificate, key));
    }

    /// Returns an endpoint that uses TLS, or the reason why it cannot.
    pub(crate) fn apply(&self, endpoint: Endpoint) -> Result<Endpoint, String> {
        let authority = self
            .authority
            .clone()
            .ok_or("give its CA certificate with EtcdNode::authority")?;
        let mut config = ClientTlsConfig::new().ca_certificate(authority);
        if let Some(identity) = &self.identity {
            config = config.identity(identity.clone());
        }
        endpoint
            .tls_config(config)
            .map_err(|error| error.to_string())
    }
}
