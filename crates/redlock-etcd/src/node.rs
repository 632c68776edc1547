//! An etcd cluster as the node of a manager.

use std::{fmt, io};

use futures_util::TryFutureExt as _;
use redlock_driver::{ConfigError, IntoNode, Node, Transport};
use redlock_tokio::Tokio;
use tonic::transport::Endpoint;
#[cfg(feature = "tls")]
use tonic::transport::{Certificate, Identity};

use crate::api::AuthenticateRequest;
use crate::cluster::{Auth, Cluster};
use crate::provider::Provider;
use crate::reader::KeyReader;
use crate::tls::Tls;
use crate::transport::EtcdTransport;

/// An etcd cluster, as the only node of a manager.
///
/// ```no_run
/// # use redlock_etcd::EtcdNode;
/// # use redlock_tokio::{Config, Manager};
/// # fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let etcd = EtcdNode::new(["http://10.0.0.1:2379", "http://10.0.0.2:2379", "http://10.0.0.3:2379"]);
/// let manager = Manager::single(etcd.user("locker", "secret"), Config::default())?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct EtcdNode {
    members: Vec<String>,
    user: Provider<AuthenticateRequest>,
    tls: Tls,
}

impl EtcdNode {
    /// Makes a node from the URLs of the members: `http://host:port`, `https://host:port` or
    /// `host:port`. Does no I/O.
    ///
    /// Name all members. A request goes to another one if a member does not reply. An
    /// `etcd grpc-proxy` may be named as a member. A learner is skipped, and so is a member of
    /// another cluster.
    pub fn new(members: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            members: members.into_iter().map(Into::into).collect(),
            user: Provider::default(),
            tls: Tls::default(),
        }
    }

    /// Sets the name and the password for etcd's authentication. The user needs the permission to
    /// read and write the keys of the locks.
    #[must_use]
    pub fn user(mut self, name: impl AsRef<str>, password: impl AsRef<str>) -> Self {
        self.user.set_value(AuthenticateRequest {
            name: name.as_ref().into(),
            password: password.as_ref().into(),
        });
        self
    }

    /// Calls `provide` for the name and the password of each login. Use it for a password that
    /// changes while the program runs.
    ///
    /// If the function fails, panics, takes more than half a second, or returns an empty text, the
    /// previous values are used, and a warning is logged. So it may read a file that is being
    /// replaced. At first, the previous values are those of [`user`](Self::user). Without any, the
    /// function has 30 s, and calls fail until it succeeds.
    ///
    /// ```
    /// # use redlock_etcd::EtcdNode;
    /// let etcd = EtcdNode::new(["http://etcd-a:2379"]).user_provider(|| async {
    ///     let password = std::fs::read_to_string("/run/secrets/etcd")?;
    ///     Ok(("locker".into(), password.trim_end().into()))
    /// });
    /// ```
    #[must_use]
    pub fn user_provider<F, T>(mut self, provide: F) -> Self
    where
        F: Fn() -> T + Send + Sync + 'static,
        T: Future<Output = io::Result<(String, String)>> + Send + 'static,
    {
        let convert = |(name, password)| AuthenticateRequest { name, password };
        self.user.set_function(move || provide().map_ok(convert));
        self
    }

    /// Sets the CA that the certificates of the members must come from, in PEM format. Needed for
    /// `https` URLs.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn authority(mut self, pem: impl AsRef<[u8]>) -> Self {
        self.tls
            .authority_mut()
            .set_value(Certificate::from_pem(pem));
        self
    }

    /// Calls `provide` for the [CA](Self::authority) of each new connection.
    ///
    /// The previous one is used in the cases that [`user_provider`](Self::user_provider) names, and
    /// if the new one is damaged.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn authority_provider<F, T>(mut self, provide: F) -> Self
    where
        F: Fn() -> T + Send + Sync + 'static,
        T: Future<Output = io::Result<Vec<u8>>> + Send + 'static,
    {
        let function = move || provide().map_ok(Certificate::from_pem);
        self.tls.authority_mut().set_function(function);
        self
    }

    /// Sets the certificate that the members ask for, and its private key, in PEM format. If the
    /// members have `--client-cert-auth` and authentication, the common name of the certificate is
    /// the user.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn client_certificate(
        mut self,
        certificate: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
    ) -> Self {
        let identity = Identity::from_pem(certificate, key);
        self.tls.identity_mut().set_value(identity);
        self
    }

    /// Calls `provide` for the [certificate and the key](Self::client_certificate) of each new
    /// connection.
    ///
    /// The previous ones are used in the cases that [`user_provider`](Self::user_provider) names,
    /// and if the new ones are damaged or do not belong together.
    ///
    /// ```
    /// # use redlock_etcd::EtcdNode;
    /// use std::fs::read;
    ///
    /// let etcd = EtcdNode::new(["https://etcd-a:2379"])
    ///     .authority_provider(|| async { read("ca.pem") })
    ///     .client_certificate_provider(|| async { Ok((read("client.pem")?, read("key.pem")?)) });
    /// ```
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn client_certificate_provider<F, T>(mut self, provide: F) -> Self
    where
        F: Fn() -> T + Send + Sync + 'static,
        T: Future<Output = io::Result<(Vec<u8>, Vec<u8>)>> + Send + 'static,
    {
        let convert = |(certificate, key)| Identity::from_pem(certificate, key);
        let function = move || provide().map_ok(convert);
        self.tls.identity_mut().set_function(function);
        self
    }

    /// Makes the transport by itself, for example to test it with `redlock-conformance`. Its
    /// deadlines are times on the clock of `runtime`.
    ///
    /// # Errors
    /// [`ConfigError::InvalidNode`] for a URL that cannot be used.
    pub fn transport(self, runtime: &Tokio) -> Result<impl Transport + use<>, ConfigError> {
        self.cluster(runtime).map(EtcdTransport::new)
    }

    /// Makes a reader of the keys of leases, for programs that show who holds a resource.
    ///
    /// # Errors
    /// [`ConfigError::InvalidNode`] for a URL that cannot be used.
    pub fn reader(self, runtime: &Tokio) -> Result<KeyReader, ConfigError> {
        self.cluster(runtime).map(KeyReader::new)
    }

    fn cluster(self, runtime: &Tokio) -> Result<Cluster, ConfigError> {
        let endpoints = self
            .members
            .iter()
            .map(|member| self.endpoint(member))
            .collect::<Result<Vec<_>, _>>()?;
        if endpoints.is_empty() {
            return Err(invalid("etcd", "no member is named"));
        }

        let auth = self.user.is_set().then(|| Auth::new(self.user));
        Ok(Cluster::new(runtime.clone(), endpoints, self.tls, auth))
    }

    /// Parses the address of a member. Its errors do not show a password.
    fn endpoint(&self, member: &str) -> Result<Endpoint, ConfigError> {
        let (scheme, address) = member.split_once("://").unwrap_or(("http", member));
        if let Some((_, address)) = address.rsplit_once('@') {
            return Err(invalid(
                address,
                "give the user and the password with EtcdNode::user",
            ));
        }

        let url = match scheme {
            "http" | "https" => format!("{scheme}://{address}"),
            _ => {
                return Err(invalid(
                    address,
                    "the URL must begin with http:// or https://",
                ));
            }
        };
        let endpoint =
            Endpoint::from_shared(url).map_err(|error| invalid(address, &error.to_string()))?;
        if endpoint.uri().port().is_none() {
            return Err(invalid(address, "the port is missing"));
        }

        if scheme == "https" {
            self.tls
                .check(&endpoint)
                .map_err(|reason| invalid(address, &reason))?;
        }
        Ok(endpoint)
    }

    /// Returns the addresses of the members, separated by commas.
    fn name(&self) -> String {
        let addresses = self.members.iter().map(|member| address(member));
        addresses.collect::<Vec<_>>().join(",")
    }
}

/// Returns the URL of a member without its scheme, and without the parts that may have a password.
fn address(member: &str) -> &str {
    let prefix_and_address = member.rsplit_once('@').or_else(|| member.split_once("://"));
    without_options(prefix_and_address.map_or(member, |(_, address)| address))
}

fn without_options(address: &str) -> &str {
    address
        .split_once('?')
        .map_or(address, |(before, _)| before)
}

fn invalid(address: &str, reason: &str) -> ConfigError {
    ConfigError::InvalidNode {
        node: without_options(address).into(),
        reason: reason.into(),
    }
}

impl IntoNode<Tokio> for EtcdNode {
    fn into_node(self, runtime: &Tokio) -> Result<Node, ConfigError> {
        // By this scheme, errors know that the node is not Redis.
        let name = format!("etcd://{}", self.name());
        Ok(Node::transport(name, self.transport(runtime)?))
    }
}

impl fmt::Debug for EtcdNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.last().map(|user| user.name);
        f.debug_struct("EtcdNode")
            .field("members", &self.name())
            .field("user", &user)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(members: &[&str]) -> String {
        let node = EtcdNode::new(members.iter().copied());
        node.into_node(&Tokio::default())
            .map(|node| node.name().to_string())
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn debug_shows_no_password_of_a_url() {
        let node = EtcdNode::new([
            "http://locker:se@cret@a:2379",
            "locker:secret@b:2379",
            "c:2379",
        ]);

        let text = format!("{node:?}");

        assert!(
            text.contains(r#"members: "a:2379,b:2379,c:2379""#),
            "{text}"
        );
    }

    #[test]
    fn node_is_named_after_its_members() {
        let node = EtcdNode::new(["http://a:2379", "b:2379"]).user("locker", "secret");
        assert!(!format!("{node:?}").contains("secret"), "{node:?}");
        assert_eq!(
            &**node.into_node(&Tokio::default()).unwrap().name(),
            "etcd://a:2379,b:2379"
        );
    }

    #[test]
    fn unusable_addresses_are_refused_without_passwords() {
        assert_eq!(error(&[]), "node etcd: no member is named");
        assert!(error(&["redis://a:2379"]).contains("http://"));
        assert!(error(&["a"]).contains("port"));
        let error = error(&["http://locker:secret@a:2379"]);
        assert!(error.contains("EtcdNode::user"), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }
}
