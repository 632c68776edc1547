//! Makes a node from what a user passes to a manager: an address, sentinels, a function, or a server in memory.

mod address;
mod function;
mod sentinel;

use std::sync::Arc;

use redlock_core::ConfigError;

pub use self::address::Address;
use self::address::Target;
pub use self::function::FnNode;
use self::function::{BoxError, FnRuntime};
pub use self::sentinel::SentinelNode;
use super::connection::NodeConnection;
use super::memory::MemoryServer;
use super::per_runtime::PerRuntime;
use super::task::{InMemory, TaskNode};
use super::{Kind, Node};
use crate::redis::{ClusterConnection, Connect, Connection, Endpoint, ManagedConnection, node_name};
use crate::runtime::Runtime;

/// Converts into a [`Node`]: a URL, a `redis::Client`, an [`Address`], a [`SentinelNode`], a [`FnNode`], a
/// [`MemoryServer`] or a [`Node`].
///
/// The `redis::Client` must be of version 1 of that crate. With another version, pass the URL. For a pool, see
/// [`Node::from_fn`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be used as a node",
    note = "pass a URL (`redis://`, `redis+sentinel://`, `redis+cluster://`), or a `Client` of version 1 of `redis`",
    note = "for a connection use `Node::connection(name, AioConnection::from(connection))`, for a pool `Node::from_fn`"
)]
pub trait IntoNode<R> {
    /// Makes the node. Does no I/O.
    ///
    /// # Errors
    /// [`ConfigError::InvalidNode`] for an address that cannot be used.
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError>;
}

impl<R> IntoNode<R> for Node {
    fn into_node(self, _: &R) -> Result<Node, ConfigError> {
        Ok(self)
    }
}

impl<R: Connect> IntoNode<R> for Address {
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError> {
        Ok(Node::managed(runtime.clone(), self.resolve()?))
    }
}

impl<R, F, T, C> IntoNode<R> for FnNode<F>
where
    R: Runtime,
    F: Fn() -> T + Send + Sync + 'static,
    T: Future<Output = Result<C, BoxError>> + Send + 'static,
    C: Connection,
{
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError> {
        let connector = FnRuntime(runtime.clone(), Arc::new(self.connect));
        let unused = Address::from("redis://unused").server()?;
        let connection = ManagedConnection::new(connector, unused, Arc::clone(&self.name));
        Ok(Node { kind: Kind::Function, ..Node::per_runtime(self.name, runtime.clone(), connection) })
    }
}

impl<R: Connect> IntoNode<R> for redis::Client {
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError> {
        Address::from(self).into_node(runtime)
    }
}

impl<R: Connect> IntoNode<R> for SentinelNode {
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError> {
        Ok(Node::managed(runtime.clone(), Target::Sentinel(self.resolve()?)))
    }
}

impl<R: Connect> IntoNode<R> for &str {
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError> {
        Address::from(self).into_node(runtime)
    }
}

impl<R: Connect> IntoNode<R> for String {
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError> {
        self.as_str().into_node(runtime)
    }
}

impl<R: Connect> IntoNode<R> for &String {
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError> {
        self.as_str().into_node(runtime)
    }
}

impl<R: Runtime> IntoNode<R> for MemoryServer {
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError> {
        let name: Arc<str> = self.name().into();
        Ok(Node::new(Arc::clone(&name), TaskNode::new(Some(name), InMemory::new(runtime.clone(), self))))
    }
}

impl<R: Runtime> IntoNode<R> for &MemoryServer {
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError> {
        self.clone().into_node(runtime)
    }
}

impl Node {
    fn managed(runtime: impl Connect, target: Target) -> Self {
        let (name, endpoint) = match target {
            Target::Server(server) => (node_name(server.client()), server.into()),
            Target::Sentinel(sentinels) => (sentinels.name(), Endpoint::Sentinel(sentinels)),
            Target::Cluster(members) => {
                let members = Arc::new(members);
                let connection = ClusterConnection::new(runtime.clone(), Arc::clone(&members));
                let node = Self::per_runtime(members.name(), runtime, connection);
                return Self {
                    kind: Kind::Cluster,
                    endpoint: Some(Endpoint::Cluster(members, None)),
                    ..node
                };
            }
        };
        let connection = ManagedConnection::new(runtime.clone(), endpoint.clone(), Arc::clone(&name));
        Self { endpoint: Some(endpoint), ..Self::per_runtime(name, runtime, connection) }
    }

    fn per_runtime(name: Arc<str>, runtime: impl Runtime, connection: impl NodeConnection + 'static) -> Self {
        Self::new(name, PerRuntime::new(runtime, Arc::new(connection)))
    }
}
