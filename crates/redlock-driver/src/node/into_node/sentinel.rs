//! The current primary of a Sentinel deployment, as one logical node.

use std::fmt;

use redlock_core::ConfigError;

use super::address::Address;
use crate::redis::Sentinels;

/// The current primary of a Sentinel deployment, as one logical node. Made by
/// [`Node::sentinel`](crate::Node::sentinel).
///
/// All sentinels are asked for the address of the primary, and the latest configuration wins. The
/// server at that address is used only if it reports that it is a primary (`ROLE`). Its replies
/// count only with evidence that no failover has begun, from the sentinels or, while one is
/// missing, from the replicas. During a failover, requests wait for the new primary. One address is
/// enough, because a sentinel names the others. With several, a program also starts while one of
/// them is down.
///
/// Replication is asynchronous, so a replica may be promoted before it has received the key of a
/// lease. The holder learns of this at the next renewal, or when the validity ends. No client can
/// detect it earlier.
#[derive(Clone)]
pub struct SentinelNode {
    service: String,
    sentinels: Vec<Address>,
    primary: Address,
}

impl SentinelNode {
    pub(crate) fn new(
        sentinels: impl IntoIterator<Item = impl Into<Address>>,
        service: &str,
    ) -> Self {
        let sentinels = sentinels.into_iter().map(Into::into).collect();
        Self {
            service: service.into(),
            sentinels,
            primary: Address::from("redis://localhost"),
        }
    }

    /// Sets how to connect to the primary. User, password, database, protocol and TLS come from
    /// this address; host and port come from the sentinels. A `redis::Client` can also bring
    /// certificates. The credentials in the addresses of the sentinels are used only for the
    /// sentinels.
    #[must_use]
    pub fn primary_like(mut self, address: impl Into<Address>) -> Self {
        self.primary = address.into();
        self
    }

    /// Checks the addresses.
    pub(crate) fn resolve(self) -> Result<Sentinels, ConfigError> {
        let sentinels = self
            .sentinels
            .into_iter()
            .map(Address::server)
            .collect::<Result<_, _>>()?;

        // Each sentinel has the login of its own address.
        let shares_login = false;
        Sentinels::new(
            &self.service,
            sentinels,
            self.primary.server()?,
            shares_login,
        )
    }
}

impl fmt::Debug for SentinelNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SentinelNode")
            .field("service", &self.service)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Node;

    fn refusal(node: SentinelNode) -> String {
        node.resolve().map(drop).unwrap_err().to_string()
    }

    #[test]
    fn invalid_settings_are_refused_with_a_reason() {
        let one = ["redis://sentinel-a:26379"];
        assert!(refusal(Node::sentinel(one, "")).contains("the name by which"));
        assert!(
            refusal(Node::sentinel([""; 0], "mymaster")).contains("mymaster: no sentinel is given")
        );
        if cfg!(unix) {
            let socket =
                Node::sentinel(one, "mymaster").primary_like("redis+unix:///run/redis.sock");
            assert!(refusal(socket).contains("Unix socket"));
        }
        for wrong in [
            Node::sentinel(["http://:hunter2@sentinel-a"], "mymaster"),
            Node::sentinel(one, "mymaster").primary_like("redis://:hunter2@any/x"),
        ] {
            let text = format!("{wrong:?} {}", refusal(wrong.clone()));
            assert!(!text.contains("hunter2"), "{text}");
        }
    }

    #[test]
    fn name_lists_sorted_sentinels_without_credentials() {
        let node = |sentinels: [&str; 2]| {
            let node = Node::sentinel(sentinels, "mymaster").primary_like("redis://:hunter2@any");
            node.resolve().unwrap().name()
        };
        let name = node(["redis://b:26379", "redis://:hunter2@A:26379"]);
        assert_eq!(&*name, "mymaster@a:26379,b:26379");
        assert_eq!(name, node(["redis://a:26379", "redis://b:26379"]));
    }

    #[test]
    fn client_can_be_an_address() {
        let client = redis::Client::open("redis://sentinel-a:26379").unwrap();
        let node = Node::sentinel([client.clone()], "mymaster").primary_like(client);
        assert_eq!(
            &*node.resolve().unwrap().name(),
            "mymaster@sentinel-a:26379"
        );
    }
}
