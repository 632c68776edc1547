//! An etcd cluster as the node of a manager.

use std::fmt;

use redlock_driver::{ConfigError, IntoNode, Node, Transport};
use redlock_tokio::Tokio;
use tonic::transport::Endpoint;

use crate::cluster::{Auth, Cluster};
use crate::reader::KeyReader;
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
    user: Option<(String, String)>,
    #[cfg(feature = "tls")]
    tls: crate::tls::Tls,
}

impl EtcdNode {
    /// Makes a node from the URLs of the members: `http://host:port`, `https://host:port` or
    /// `host:port`. Does no I/O.
    ///
    /// Name all members. A request goes to another one if a member does not reply. Members of
    /// different clusters are not noticed, and must not be mixed. An `etcd grpc-proxy` may be named
    /// as a member, and a learner is skipped.
    pub fn new(members: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            members: members.into_iter().map(Into::into).collect(),
            user: None,
            #[cfg(feature = "tls")]
            tls: crate::tls::Tls::default(),
        }
    }

    /// Sets the name and the password for etcd's authentication. The user needs the permission to
    /// read and write the keys of the locks.
    #[must_use]
    pub fn user(mut self, name: impl Into<String>, password: impl Into<String>) -> Self {
        self.user = Some((name.into(), password.into()));
        self
    }

    /// Sets the CA that the certificates of the members must come from, in PEM format. Needed for
    /// `https` URLs.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn authority(mut self, pem: impl AsRef<[u8]>) -> Self {
        self.tls.set_authority(pem.as_ref());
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
        self.tls
            .set_client_certificate(certificate.as_ref(), key.as_ref());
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

        let auth = self.user.map(|(name, password)| Auth::new(name, password));
        Ok(Cluster::new(runtime.clone(), endpoints, auth))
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
            #[cfg(feature = "tls")]
            return self
                .tls
                .apply(endpoint)
                .map_err(|reason| invalid(address, &reason));
            #[cfg(not(feature = "tls"))]
            return Err(invalid(
                address,
                "redlock-etcd was built without its feature `tls`",
            ));
        }
        Ok(endpoint)
    }

    /// Returns the addresses of the members, separated by commas.
    fn name(&self) -> String {
        let addresses = self.members.iter().map(|member| address(member));
        addresses.collect::<Vec<_>>().join(",")
    }
}

/// Returns the URL of a member without its scheme, user and password.
fn address(member: &str) -> &str {
    let prefix_and_address = member.rsplit_once('@').or_else(|| member.split_once("://"));
    match prefix_and_address {
        Some((_, address)) => address,
        None => member,
    }
}

fn invalid(address: &str, reason: &str) -> ConfigError {
    ConfigError::InvalidNode {
        node: address.into(),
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
        let user = self.user.as_ref().map(|(name, _)| name);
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
