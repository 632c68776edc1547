//! Certificates that a provider returns anew for each connection.

use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use redis::{Client, RedisResult, TlsCertificates};
use redlock_core::{Cause, Instant, Problem};
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use tracing::warn;

use crate::log_target;
use crate::redis::connect::credentials::reason;
use crate::redis::connect::dial::{CONNECT_TIMEOUT, without_panic};
use crate::redis::connect::url::node_name;
use crate::runtime::{Runtime, lock, timeout};

/// A user's function that returns the current certificates.
pub(crate) type CertificatesFn =
    Arc<dyn Fn() -> BoxFuture<'static, RedisResult<TlsCertificates>> + Send + Sync>;

/// The provider of certificates for all servers of a node, and what came of the last ones.
pub(crate) struct Certificates {
    provider: CertificatesFn,
    last: Mutex<Last>,
}

struct Last {
    /// The last usable certificates. Connections are opened with them while files that are being
    /// replaced are incomplete or do not match.
    usable: Option<TlsCertificates>,
    /// Why these are still in use, if the provider has failed since.
    failure: Option<String>,
}

impl Certificates {
    /// `initial` is used until the provider returns usable certificates.
    pub(crate) fn new(provider: CertificatesFn, initial: Option<TlsCertificates>) -> Self {
        Self {
            provider,
            last: Mutex::new(Last {
                usable: initial,
                failure: None,
            }),
        }
    }

    /// Returns why the previous certificates are in use, if they are.
    pub(crate) fn failure(&self) -> Option<String> {
        lock(&self.last).failure.clone()
    }

    /// Returns the same client with the current certificates.
    pub(crate) async fn client(
        &self,
        runtime: &impl Runtime,
        deadline: Instant,
        client: &Client,
    ) -> Result<Client, Cause> {
        // A provider that hangs must leave time to connect with the previous certificates.
        let has_previous = lock(&self.last).usable.is_some();
        let end = if has_previous {
            runtime.now().saturating_add(CONNECT_TIMEOUT / 2)
        } else {
            deadline
        };
        let current = self.ask(runtime, end.min(deadline)).await;

        let certificates = match current {
            Ok(current) => {
                *lock(&self.last) = Last {
                    usable: Some(current.clone()),
                    failure: None,
                };
                current
            }
            Err(reason) => self.use_previous(client, &reason)?,
        };
        Client::build_with_tls(client.get_connection_info().clone(), certificates)
            .map_err(|error| no_certificates(&reason(&error)))
    }

    /// Notes a failure of the provider, and returns the last usable certificates. Of several
    /// failures in a row, only the first is logged.
    fn use_previous(&self, client: &Client, reason: &str) -> Result<TlsCertificates, Cause> {
        let mut last = lock(&self.last);
        let previous = last.usable.clone().ok_or_else(|| no_certificates(reason))?;
        let last_failure = last.failure.replace(reason.to_owned());
        drop(last);

        if last_failure.is_none() {
            warn!(
                target: log_target::CERTIFICATES, node = %node_name(client), cause = %reason,
                "using the previous certificates until the new ones are usable"
            );
        }
        Ok(previous)
    }

    /// Returns the certificates of the provider if they are usable. The error never quotes them.
    async fn ask(
        &self,
        runtime: &impl Runtime,
        deadline: Instant,
    ) -> Result<TlsCertificates, String> {
        let provided = without_panic(async { Ok((self.provider)().await) });
        let provided = timeout::timeout_at(runtime, deadline, provided)
            .await
            .ok_or("the provider takes too long")?;
        let certificates = provided
            .map_err(|_| "the provider has panicked")?
            .map_err(|error| reason(&error))?;

        validate(&certificates)?;
        Ok(certificates)
    }
}

/// Finds what the `redis` crate would notice only when it connects.
fn validate(certificates: &TlsCertificates) -> Result<(), &'static str> {
    let parse = |pem| {
        CertificateDer::pem_slice_iter(pem)
            .collect::<Result<Vec<_>, _>>()
            .unwrap_or_default()
    };

    if let Some(authorities) = &certificates.root_cert {
        let (valid, invalid) = RootCertStore::empty().add_parsable_certificates(parse(authorities));
        if valid == 0 || invalid > 0 {
            return Err("the CA certificate is missing, or rustls cannot parse it");
        }
    }

    let Some(own) = &certificates.client_tls else {
        return Ok(());
    };
    let Some(crypto) = CryptoProvider::get_default() else {
        // Only a crypto provider can compare the key with the certificate.
        return Ok(());
    };

    let key = PrivateKeyDer::from_pem_slice(&own.client_key)
        .map_err(|_| "the private key is missing or damaged")?;
    CertifiedKey::from_der(parse(&own.client_cert), key, crypto)
        .map(drop)
        .map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                "the private key does not belong to the client's certificate"
            }
            _ => "the client's certificate or its key is missing, or rustls cannot parse it",
        })
}

fn no_certificates(reason: &str) -> Cause {
    Problem::NoCertificates.cause().and(format!(": {reason}"))
}
