//! The nodes of a lease: Redis servers, user connections, and servers in memory.

mod address;
mod connection;
mod memory;
mod sentinel;
mod slot;
mod task;
mod user_transport;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use redlock_core::{
    Cause, CauseKind, Command, CommandExtras, ConfigError, DelayedRelease, Fault, Instant, Reply, printable,
};

pub use self::address::Address;
use self::connection::NodeConnection;
pub use self::memory::MemoryServer;
pub use self::sentinel::SentinelNode;
pub(crate) use self::slot::hash_slot;
use self::task::TaskNode;
use self::user_transport::UserTransport;
use crate::redis::io::AnyConnection;
use crate::redis::{Connect, Connection, Endpoint, ManagedConnection, UnmanagedConnection, node_name};
use crate::runtime::fork::{ProcessLocal, in_this_process};
use crate::runtime::{AnyRuntime, Clock, Runtime};
use crate::topology::{self, ServerReport};
use crate::transport::{KeyWatch, NodeFeatures, ReplySink, Request, RequestId, SendOptions, Transport};

/// One node of a lease: a Redis server, a logical Redis behind your own connection, or a server in memory.
///
/// Most programs do not need this type. [`Manager::single`](crate::Manager::single) and
/// [`Manager::redlock`](crate::Manager::redlock) accept every type that implements [`IntoNode`]. Creating a node does
/// no I/O.
#[derive(Clone)]
pub struct Node {
    name: Arc<str>,
    connection: ProcessLocal<Arc<dyn NodeConnection>>,
    cluster: bool,
}

/// Converts into a [`Node`]: a URL, a `redis::Client`, an [`Address`], a [`SentinelNode`], a [`MemoryServer`] or a
/// [`Node`].
pub trait IntoNode<R> {
    /// Makes the node. Does no I/O.
    ///
    /// # Errors
    /// [`ConfigError::InvalidNode`] for an address that cannot be used.
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError>;
}

impl Node {
    /// Makes a node for the primary that sentinels know as `service`. See [`SentinelNode`].
    ///
    /// ```
    /// # use redlock_driver::Node;
    /// let node = Node::sentinel(["redis://sentinel-a:26379", "redis://sentinel-b:26379"], "mymaster")
    ///     .primary_like("redis://locker:secret@any");
    /// ```
    pub fn sentinel(
        sentinels: impl IntoIterator<Item = impl Into<Address>>,
        service: impl Into<String>,
    ) -> SentinelNode {
        SentinelNode::new(sentinels, service)
    }

    /// Makes a node from your own connection to Redis, such as a connection manager. You keep the connection alive.
    /// `name` is shown in reports and must differ between the nodes of a lease.
    ///
    /// The connection must not repeat a command by itself. The reply to a repeated `SET NX` is that the key is taken,
    /// although this lease has taken it.
    pub fn connection(name: impl Into<Arc<str>>, connection: impl Connection) -> Self {
        let name = printable(&name.into()).into();
        // The connection is open already, so it belongs to this process.
        let connection = Arc::new(TaskNode::new(UnmanagedConnection::new(connection, None)));
        Self { name, connection: ProcessLocal::new(connection), cluster: false }
    }

    /// Makes one logical node from a connection to a Redis Cluster. The keys of the lock and of its fencing counter
    /// must have the same hash slot. This is checked before anything is sent.
    ///
    /// Set the retries of the connection to zero, for the reason given at [`connection`](Self::connection). By default,
    /// the cluster client of the `redis` crate repeats a command up to 16 times.
    pub fn cluster(name: impl Into<Arc<str>>, connection: impl Connection) -> Self {
        Self { cluster: true, ..Self::connection(name, connection) }
    }

    /// Makes a node that sends its commands through your own [`Transport`].
    pub fn transport(name: impl Into<Arc<str>>, transport: impl Transport) -> Self {
        let name = printable(&name.into()).into();
        Self::new(name, TaskNode::new(UserTransport::new(transport)))
    }

    fn new(name: Arc<str>, connection: impl NodeConnection + 'static) -> Self {
        Self { name, connection: ProcessLocal::unused(Arc::new(connection)), cluster: false }
    }

    /// The name of the node, without credentials.
    #[must_use]
    pub const fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub(crate) const fn is_cluster(&self) -> bool {
        self.cluster
    }

    /// Whether this is a forked child of the process that uses the node. Nothing is sent then. If the node is still
    /// unused, it belongs to this process from here on.
    pub(crate) fn is_inherited(&self) -> bool {
        self.connection.get().is_none()
    }

    /// Returns this node with connections of its own and a restart guard.
    pub(crate) fn guarded(&self, guard: Duration) -> Result<Self, ConfigError> {
        let unsupported = || ConfigError::RestartGuardUnsupported { node: self.name.as_ref().into() };
        Ok(self.with(self.connection.peek().map(|it| it.guarded(guard).ok_or_else(unsupported)).transpose()?))
    }

    /// Returns this node with connections of its own, whose writes this many replicas must confirm.
    pub(crate) fn replicated(self, replicas: u32) -> Result<Self, ConfigError> {
        let Some(connection) = self.connection.peek().filter(|_| replicas > 0) else { return Ok(self) };
        let unsupported = || ConfigError::ReplicasUnsupported { node: self.name.as_ref().into() };
        Ok(self.with(Some(connection.replicated(replicas).ok_or_else(unsupported)?)))
    }

    /// Returns this node for a manager on this runtime.
    pub(crate) fn on(&self, runtime: &AnyRuntime) -> Self {
        self.with(self.connection.peek().and_then(|connection| connection.on(runtime)))
    }

    /// Returns this node with connections of its own, unless the user has brought them.
    pub(crate) fn with_own_connections(&self) -> Self {
        self.with(self.connection.peek().and_then(|connection| connection.with_own_connections()))
    }

    /// Returns a node with the same name and process that sends through `transport`.
    pub(crate) fn with_transport(&self, transport: impl Transport) -> Self {
        Self { cluster: false, ..self.with(Some(Arc::new(TaskNode::new(UserTransport::new(transport))))) }
    }

    fn with(&self, connection: Option<Arc<dyn NodeConnection>>) -> Self {
        let connection = connection.map_or_else(|| self.connection.clone(), |it| self.connection.with(it));
        Self { name: Arc::clone(&self.name), connection, cluster: self.cluster }
    }

    /// Sends a request, whose reply goes to `sink`. Returns the request if the node has to start a task and there is no
    /// runtime here.
    #[inline]
    pub(crate) fn send(
        &self,
        now: Instant,
        request: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        let Some(connection) = self.connection.get() else { return Err(request.into()) };
        connection.send(now, request, sink, options)
    }

    /// Sends a request by the time that the future is first polled, and resolves to the reply, however late.
    pub(crate) fn send_and_wait(
        &self,
        request: &Request,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static + use<> {
        let reply =
            self.connection.get().map(|connection| in_this_process(connection.send_and_wait(request)));
        let forked = || Cause::with_detail(CauseKind::Closed, "it belongs to the parent of this process");
        async move {
            let reply = reply.ok_or_else(|| Fault::NotExecuted(forked()))?.await;
            reply.unwrap_or_else(|| Err(Fault::Unknown(forked())))
        }
    }

    pub(crate) fn features(&self) -> NodeFeatures {
        self.connection.peek().map_or(NodeFeatures::REDIS, |connection| connection.features())
    }

    /// Whether the node gets the extras of commands.
    pub(crate) fn supports_extras(&self) -> bool {
        self.features().supports_extras
    }

    /// Lets the node do what is due, without waiting for its task. A caller at its deadline so learns why there is no
    /// reply, and its next request does not go to a connection that has stalled.
    pub(crate) fn handle_timeout(&self) {
        self.connection.peek().inspect(|connection| connection.handle_timeout());
    }

    /// Cancels a request. Its reply is ignored.
    pub(crate) fn cancel(&self, request: RequestId) {
        self.connection.peek().inspect(|connection| connection.cancel(request));
    }

    /// Resolves when no release has to be sent again: each has a reply, or its key must have expired.
    pub(crate) async fn settled(&self) {
        if let Some(connection) = self.connection.peek() {
            connection.settled().await;
        }
    }

    pub(crate) fn close(&self) {
        self.connection.peek().inspect(|connection| connection.close());
    }

    /// Watches a key, if the node can report its changes.
    pub(crate) fn watch(&self, key: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        self.connection.get()?.watch(key)
    }

    /// Joins the line for a key, if the node has steps of its own for that. See [`Transport::join_line`].
    pub(crate) fn join_line(&self, key: &Arc<str>) -> Option<BoxStream<'static, bool>> {
        self.connection.get()?.join_line(key)
    }

    /// Whether the node is a Redis server, as far as this process can tell.
    pub(crate) fn is_redis(&self) -> bool {
        self.connection.peek().is_none_or(|connection| connection.open().is_some())
    }

    /// Opens a connection for commands that do not belong to a lease, or returns that of the user. Returns `None` if the
    /// node is not a Redis server.
    fn open(&self) -> Option<BoxFuture<'static, Result<AnyConnection, Cause>>> {
        self.connection.get()?.open()
    }

    /// Sends a command that does not belong to a lease. Returns `None` if the node is not a Redis server.
    pub(crate) fn call(
        &self,
        command: &redis::Cmd,
    ) -> Option<impl Future<Output = Result<(), Cause>> + Send + 'static + use<>> {
        let (connection, command) = (self.open()?, command.clone());
        Some(async { topology::call(connection.await?, command).await })
    }

    /// Asks the server for its settings.
    pub(crate) fn query(&self, clock: Clock) -> impl Future<Output = ServerReport> + Send + 'static + use<> {
        let connection = self.open();
        async {
            match connection {
                Some(connection) => topology::query(clock, connection.await?).await,
                None => Ok(None),
            }
        }
    }

    /// Lets a user's transport look for problems.
    pub(crate) async fn check(&self) -> Result<(), Cause> {
        self.connection.get().ok_or_else(|| Cause::new(CauseKind::Closed))?.check().await
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("name", &self.name).finish_non_exhaustive()
    }
}

impl<R> IntoNode<R> for Node {
    fn into_node(self, _: &R) -> Result<Node, ConfigError> {
        Ok(self)
    }
}

impl<R: Connect> IntoNode<R> for Address {
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError> {
        let server = self.server()?;
        let name = node_name(server.client());
        let connection = ManagedConnection::new(runtime.clone(), server, Arc::clone(&name));
        Ok(Node::new(name, connection))
    }
}

impl<R: Connect> IntoNode<R> for redis::Client {
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError> {
        Address::from(self).into_node(runtime)
    }
}

impl<R: Connect> IntoNode<R> for SentinelNode {
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError> {
        let sentinels = self.resolve()?;
        let name = sentinels.name();
        let endpoint = Endpoint::Sentinel(sentinels);
        let connection = ManagedConnection::new(runtime.clone(), endpoint, Arc::clone(&name));
        Ok(Node::new(name, connection))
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
        let name = self.name().into();
        Ok(Node::new(name, TaskNode::new((runtime.clone(), self))))
    }
}

impl<R: Runtime> IntoNode<R> for &MemoryServer {
    fn into_node(self, runtime: &R) -> Result<Node, ConfigError> {
        self.clone().into_node(runtime)
    }
}

/// Sends each command to the node with its index.
impl Transport for Arc<[Node]> {
    fn send(&self, command: &Command) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static {
        send_to_one(self, command.clone().into())
    }

    fn supports_extras(&self) -> bool {
        self.iter().all(Node::supports_extras)
    }

    fn send_with_extras(
        &self,
        command: &Command,
        extras: &CommandExtras,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static {
        send_to_one(self, Request::new(command.clone(), extras.clone(), None))
    }

    fn send_delayed_release(
        &self,
        command: &Command,
        extras: &CommandExtras,
        release: DelayedRelease,
    ) -> Option<impl Future<Output = Result<Reply, Fault>> + Send + 'static> {
        Some(send_to_one(self, Request::new(command.clone(), extras.clone(), Some(release))))
    }
}

fn send_to_one(
    nodes: &[Node],
    command: Request,
) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static + use<> {
    let reply = nodes.get(command.node.index()).map(|node| node.send_and_wait(&command));
    async move {
        match reply {
            Some(reply) => reply.await,
            None => Err(Fault::NotExecuted(Cause::new(CauseKind::Unreachable))),
        }
    }
}
