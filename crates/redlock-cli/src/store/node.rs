//! The keys at one node, which is a Redis or etcd.

use std::time::Duration;

use redlock_tokio::Cause;

#[cfg(feature = "etcd")]
use super::etcd::EtcdStore;
use super::key::Key;
use super::redis::RedisStore;
use crate::exit::Failure;
use crate::nodes::Servers;

/// The keys at one node. Each method waits for a reply for at most the timeout of the node.
#[derive(Clone)]
pub(crate) enum NodeStore {
    Redis(RedisStore),
    #[cfg(feature = "etcd")]
    Etcd(EtcdStore),
}

impl NodeStore {
    pub(super) fn all(servers: &Servers, timeout: Duration) -> Result<Vec<Self>, Failure> {
        match servers {
            Servers::Redis(nodes) => nodes
                .iter()
                .map(|node| RedisStore::new(node, timeout).map(Self::Redis))
                .collect(),
            #[cfg(feature = "etcd")]
            Servers::Etcd(node) => Ok(vec![Self::Etcd(EtcdStore::new(node, timeout)?)]),
        }
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Redis(redis) => redis.node.name(),
            #[cfg(feature = "etcd")]
            Self::Etcd(etcd) => &etcd.name,
        }
    }

    pub(super) const fn set_timeout(&mut self, timeout: Duration) {
        match self {
            Self::Redis(redis) => redis.timeout = timeout,
            #[cfg(feature = "etcd")]
            Self::Etcd(etcd) => etcd.timeout = timeout,
        }
    }

    /// Returns the node for commands of Redis.
    pub(crate) fn redis(&self) -> Result<&RedisStore, Cause> {
        match self {
            Self::Redis(redis) => Ok(redis),
            #[cfg(feature = "etcd")]
            Self::Etcd(_) => Err(Cause::described(
                redlock_tokio::CauseKind::Server,
                "it is no Redis",
            )),
        }
    }

    /// Reads the key of each resource.
    pub(crate) async fn read(&mut self, resources: &[&str]) -> Result<Vec<Option<Key>>, Cause> {
        match self {
            Self::Redis(redis) => redis.read(resources).await,
            #[cfg(feature = "etcd")]
            Self::Etcd(etcd) => etcd.read(resources).await,
        }
    }

    /// Returns whether the server that has this resource says that it is evicting keys.
    pub(super) async fn is_evicting(&mut self, resource: &str) -> bool {
        match self {
            Self::Redis(redis) => redis.is_evicting(resource).await,
            #[cfg(feature = "etcd")]
            Self::Etcd(_) => false,
        }
    }

    pub(super) async fn delete(&self, resource: &str, value: &[u8]) -> Result<bool, Cause> {
        match self {
            Self::Redis(redis) => redis.delete(resource, value).await,
            #[cfg(feature = "etcd")]
            Self::Etcd(etcd) => etcd.delete(resource, value).await,
        }
    }

    /// Finds the leases whose names begin with `prefix`, and passes them to `found` in batches,
    /// until that returns false. A lease may be found more than once.
    pub(crate) async fn scan(
        &self,
        prefix: &str,
        found: impl AsyncFnMut(Vec<(String, Key)>) -> bool,
    ) -> Result<(), Cause> {
        match self {
            Self::Redis(redis) => redis.scan(prefix, found).await,
            #[cfg(feature = "etcd")]
            Self::Etcd(etcd) => etcd.scan(prefix, found).await,
        }
    }
}
