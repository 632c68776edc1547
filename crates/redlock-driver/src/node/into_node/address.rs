//! The address of a node, with its credentials.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use redis::StreamingCredentialsProvider;
use redlock_core::ConfigError;

#[cfg(feature = "certificates")]
use crate::redis::connect::{Certificates, CertificatesFn, with_certificates};
use crate::redis::{Deployment, Endpoint, Members, Sentinels, Server, has_password_option, usable};

/// The address of a node: a URL or a `redis::Client`. If its credentials change, add a
/// [provider](Self::set_credentials_provider).
///
/// | deployment | URL |
/// | --- | --- |
/// | one server | `redis://user:password@host:port/database` |
/// | Sentinel | `redis+sentinel://user:password@host:port,host:port/name/database` |
/// | Cluster | `redis+cluster://user:password@host:port,host:port/database` |
///
/// For TLS, each begins with `rediss`. Only Valkey 9 has other databases than 0 in a cluster.
///
/// These spellings are accepted too:
/// - `valkey://`, `redis-sentinel://` and `redis-cluster://`
/// - `redis+unix:///path?db=0&user=U&pass=P` and `unix://` for a Unix socket
/// - `/3?sentinelMasterId=name`, `/3?sentinelServiceName=name` and `/3#name` for the primary's name
///   and the database
/// - `?sentinel_username=U&sentinel_password=P` for sentinels with a login of their own
/// - `?protocol=resp3` for RESP3 instead of RESP2
///
/// In user and password, write all but letters, digits and `-._~` in percent notation. A user
/// without a password is not logged in. Put an IPv6 address in brackets. If a name has several
/// addresses, the first that replies is used.
///
/// Unknown options are ignored. But an option of another client that asks for TLS, a database, a
/// user or a password is refused, unless the rest of the URL says the same. Examples are `ssl`,
/// `db`, `virtual_host`, `password` and `auth`. Programs that ignore `?db=3` have their locks in
/// database 0, so change all of them at once.
///
/// A `redis::Client` keeps its own TCP settings. For URLs, `TCP_NODELAY` is set.
#[derive(Clone)]
pub struct Address {
    form: Form,
    credentials: Option<Arc<dyn StreamingCredentialsProvider>>,
    #[cfg(feature = "certificates")]
    certificates: Option<Arc<redis::TlsCertificates>>,
    #[cfg(feature = "certificates")]
    certificates_provider: Option<CertificatesFn>,
}

#[derive(Clone)]
enum Form {
    Url(String),
    Client(Box<redis::Client>),
}

/// An address never changes, so a panic leaves none half changed.
impl UnwindSafe for Address {}
impl RefUnwindSafe for Address {}

impl Address {
    /// Uses `provider` instead of the user and password in the address. It is asked for each new
    /// connection. Use it for passwords that change while the program runs, and for tokens that
    /// expire after minutes.
    ///
    /// The provider must return within the time for connecting, which is at least one second. If it
    /// needs longer, it must prepare the credentials in advance. If it fails before it has ever
    /// returned credentials, connecting fails. Error messages show only those parts of its error
    /// that cannot contain a secret: a fixed text, the kind of an I/O error, or the error code of a
    /// server.
    ///
    /// A connection keeps the credentials that it was opened with. While it is in use, it is
    /// replaced about every 30 seconds, and at once if the server replies `NOAUTH`. If the provider
    /// fails or panics, its previous credentials are used, and a warning is logged.
    ///
    /// Any provider of the `redis` crate will do, such as that for Entra ID. The first credentials
    /// that it yields are used. They are for sentinels too: if those need others, use
    /// [`Node::sentinel`](crate::Node::sentinel).
    #[must_use]
    pub fn set_credentials_provider(
        self,
        provider: impl StreamingCredentialsProvider + 'static,
    ) -> Self {
        Self {
            credentials: Some(Arc::new(provider)),
            ..self
        }
    }

    /// Uses these certificates for all servers of the address, also for sentinels: a private CA
    /// instead of those of the system, a certificate of the client, or both. The address must ask
    /// for TLS.
    ///
    /// The certificate of a server that sentinels or a cluster name may be for a host of the URL,
    /// for the name that is announced, or for the server's address. For any name but the announced
    /// one, the first connection takes a second handshake, and the server logs the refused one. The
    /// host name of a new shard is not known until it has a slot. If certificates have only such
    /// names, set `cluster-preferred-endpoint-type hostname` and `cluster-announce-hostname`.
    ///
    /// Needs the feature `rustls` of the adapter.
    #[cfg(feature = "certificates")]
    #[must_use]
    pub fn set_certificates(self, certificates: redis::TlsCertificates) -> Self {
        Self {
            certificates: Some(Arc::new(certificates)),
            ..self
        }
    }

    /// Calls `provide` for the [certificates](Self::set_certificates) of each new connection. Use
    /// it for certificates that are replaced while the program runs. A connection in use is
    /// replaced [regularly](Self::set_credentials_provider).
    ///
    /// The previous certificates are used, and a warning is logged, if the function:
    /// - fails, panics, or takes more than half a second
    /// - returns a text that is empty or damaged, or a key that does not belong to the certificate
    ///
    /// So it may read files that are being replaced. At first, the previous ones are those of
    /// [`set_certificates`](Self::set_certificates). Without any, connecting fails.
    ///
    /// Needs the feature `rustls` of the adapter.
    ///
    /// ```
    /// # use redlock_driver::Address;
    /// let node = Address::from("rediss://redis-a:6380").set_certificates_provider(|| async {
    ///     let client_cert = std::fs::read("client.pem")?;
    ///     let client_key = std::fs::read("client-key.pem")?;
    ///     let client_tls = Some(redis::ClientTlsConfig { client_cert, client_key });
    ///     Ok(redis::TlsCertificates { root_cert: Some(std::fs::read("ca.pem")?), client_tls })
    /// });
    /// ```
    #[cfg(feature = "certificates")]
    #[must_use]
    pub fn set_certificates_provider<F, T>(self, provide: F) -> Self
    where
        F: Fn() -> T + Send + Sync + 'static,
        T: Future<Output = redis::RedisResult<redis::TlsCertificates>> + Send + 'static,
    {
        Self {
            certificates_provider: Some(Arc::new(move || Box::pin(provide()))),
            ..self
        }
    }

    /// Returns the user and the password for the servers that have the keys. Not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn login(&self) -> Option<redis::RedisConnectionInfo> {
        let deployment = self.deployment().ok()?;
        let primary = deployment.primary()?;
        Some(primary.get_connection_info().redis_settings().clone())
    }

    /// Whether there is any password. Not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn has_secret(&self) -> bool {
        let has_password = |address: &Self| {
            address
                .login()
                .is_some_and(|login| login.password().is_some())
        };
        let Form::Url(url) = &self.form else {
            return has_password(self);
        };
        // An option may be why the URL cannot be parsed.
        let without_options = Self::from(url.split('?').next().unwrap_or_default());
        has_password(self) || has_password(&without_options) || has_password_option(url)
    }

    /// Parses and checks the address, and gives each of its servers the credentials and
    /// certificates.
    pub(super) fn resolve(&self) -> Result<Endpoint, ConfigError> {
        // All servers share it, so that each of them knows the last usable certificates.
        #[cfg(feature = "certificates")]
        let certificates = self.certificates_provider.clone().map(|provider| {
            Arc::new(Certificates::new(
                provider,
                self.certificates.as_deref().cloned(),
            ))
        });

        let server = |client, credentials: Option<&Arc<dyn StreamingCredentialsProvider>>| {
            let client = self.with_tls(client)?;
            let server = match credentials {
                Some(provider) => Server::with_provider(client, Arc::clone(provider)),
                None => client.into(),
            };
            #[cfg(feature = "certificates")]
            let server = server.with_certificates(certificates.clone());
            Ok::<_, ConfigError>(server)
        };
        let with_login = |client| server(client, self.credentials.as_ref());

        Ok(match self.deployment()? {
            Deployment::Server(client) => with_login(client)?.into(),
            Deployment::Sentinel {
                service,
                sentinels,
                primary,
            } => {
                // A sentinel that wants a login, and has none of its own, gets that of the primary
                // (`shares_login`). So only the primary needs the provider.
                let no_provider = None;
                let sentinels = sentinels
                    .into_iter()
                    .map(|client| server(client, no_provider));
                let sentinels = sentinels.collect::<Result<_, _>>()?;
                let primary = with_login(primary)?;
                let shares_login = true;
                Endpoint::Sentinel(Sentinels::new(&service, sentinels, primary, shares_login)?)
            }
            Deployment::Cluster(seeds) => {
                let first = seeds
                    .first()
                    .cloned()
                    .ok_or(ConfigError::NodeCount { given: 0 })?;
                let members = Members::new(&seeds, with_login(first)?);
                // The node stands for the whole cluster, and not for one of its primaries.
                let primary = None;
                Endpoint::Cluster(Arc::new(members), primary)
            }
        })
    }

    /// Checks an address that must be that of one server.
    pub(super) fn server(self) -> Result<Server, ConfigError> {
        let node = match self.resolve()? {
            Endpoint::Server(server) => return Ok(Arc::unwrap_or_clone(server)),
            Endpoint::Sentinel(sentinels) => sentinels.name(),
            Endpoint::Cluster(members, _) => members.name(),
        };
        let reason =
            "Node::sentinel takes addresses of single servers: pass this URL to the manager itself";
        Err(ConfigError::InvalidNode {
            node: (*node).into(),
            reason: reason.into(),
        })
    }

    fn deployment(&self) -> Result<Deployment, ConfigError> {
        match &self.form {
            Form::Url(url) => Deployment::parse(url),
            Form::Client(client) => Ok(Deployment::Server((**client).clone())),
        }
    }

    /// Checks that a client can be used, and gives it the fixed certificates, if there are any.
    fn with_tls(&self, client: redis::Client) -> Result<redis::Client, ConfigError> {
        usable(&client)?;
        #[cfg(feature = "certificates")]
        if let Some(certificates) = &self.certificates {
            return with_certificates(&client, certificates);
        } else if self.certificates_provider.is_some() {
            // The provider is asked at each connect. This call only refuses an address without TLS.
            return with_certificates(
                &client,
                &redis::TlsCertificates {
                    client_tls: None,
                    root_cert: None,
                },
            );
        }
        Ok(client)
    }
}

impl From<Form> for Address {
    fn from(form: Form) -> Self {
        Self {
            form,
            credentials: None,
            #[cfg(feature = "certificates")]
            certificates: None,
            #[cfg(feature = "certificates")]
            certificates_provider: None,
        }
    }
}

impl From<&str> for Address {
    fn from(url: &str) -> Self {
        url.to_owned().into()
    }
}

impl From<String> for Address {
    fn from(url: String) -> Self {
        Form::Url(url).into()
    }
}

impl From<&String> for Address {
    fn from(url: &String) -> Self {
        url.clone().into()
    }
}

impl From<redis::Client> for Address {
    fn from(client: redis::Client) -> Self {
        Form::Client(Box::new(client)).into()
    }
}

impl fmt::Debug for Address {
    /// Does not show the address, because it may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Address").finish_non_exhaustive()
    }
}
