//! The nodes of a lease: Redis servers, user connections, and servers in memory.

mod address;
mod cluster;
mod connection;
mod function;
mod memory;
mod observer;
mod per_runtime;
mod queries;
mod sentinel;
mod task;
mod timeouts;
mod user_transport;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use redlock_core::{
    Cause, CauseKind, Command, CommandExtras, ConfigError, DelayedRelease, Fault, Instant, Reply, printable,
};

pub use self::address::Address;
use self::address::Target;
use self::connection::NodeConnection;
pub use self::function::FnNode;
use self::function::{BoxError, FnRuntime};
pub use self::memory::MemoryServer;
use self::per_runtime::PerRuntime;
pub use self::sentinel::SentinelNode;
use self::task::TaskNode;
pub(crate) use self::timeouts::explain_timeouts;
use self::user_transport::UserTransport;

use crate::redis::{
    ClusterConnection, Connect, Connection, Endpoint, ManagedConnection, UnmanagedConnection, node_name,
};
use crate::runtime::fork::{ProcessLocal, in_this_process};
use crate::runtime::{AnyRuntime, Runtime};

use crate::transport::{
    KeyWatch, NodeFeatures, NodeState, ReplySink, Request, RequestId, SendOptions, Transport,
};

/// One node of a lease: a Redis server, a logical Redis behind your own connection, or a server in memory.
///
/// Most programs do not need this type. [`Manager::single`](crate::Manager::single) and
/// [`Manager::redlock`](crate::Manager::redlock) accept every type that implements [`IntoNode`]. Creating a node does
/// no I/O.
#[derive(Clone)]
pub struct Node {
    name: Arc<str>,
    connection: ProcessLocal<Arc<dyn NodeConnection>>,
    kind: Kind,
    /// Set if the node has an address.
    endpoint: Option<Endpoint>,
    /// How many replicas must confirm its writes.
    replicas: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Cluster,
    /// Its connections come from the user, and may reconnect by themselves. So what one command has learnt of the server
    /// need not hold for the next.
    Function,
    Other,
}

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
    /// Wrap a connection of the `redis` crate with `AioConnection::from`. The node never replaces it. For one that does
    /// not reconnect by itself, such as one from a pool, use [`from_fn`](Self::from_fn).
    ///
    /// The connection must not repeat a command by itself. The reply to a repeated `SET NX` is that the key is taken,
    /// although this lease has taken it.
    pub fn connection(name: impl Into<Arc<str>>, connection: impl Connection) -> Self {
        let name: Arc<str> = printable(&name.into()).into();
        // The connection is open already, so it belongs to this process.
        let connection =
            Arc::new(TaskNode::new(Some(Arc::clone(&name)), UnmanagedConnection::new(connection, None)));
        Self {
            name,
            connection: ProcessLocal::new(connection),
            kind: Kind::Other,
            endpoint: None,
            replicas: 0,
        }
    }

    /// Makes a node that calls `connect` for each connection: at first use, when one breaks or falls silent, and every
    /// 30 seconds while it is used. `name` is shown in reports and must differ between the nodes of a lease.
    ///
    /// Each connection leads to one server, and must not repeat a command by itself. Take it out of its pool, or the
    /// pool may return a silent one again. The text of an error is shown in reports, so it must have no secret.
    ///
    /// ```
    /// # use redlock_driver::{Connection, Node};
    /// # fn example<C: Connection>(connect: fn() -> std::future::Ready<redis::RedisResult<C>>) {
    /// let node = Node::from_fn("sessions", move || async move { Ok(connect().await?) });
    /// # }
    /// ```
    pub fn from_fn<F, T, C>(name: impl Into<Arc<str>>, connect: F) -> FnNode<F>
    where
        F: Fn() -> T + Send + Sync + 'static,
        T: Future<Output = Result<C, Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
        C: Connection,
    {
        FnNode { name: printable(&name.into()).into(), connect }
    }

    /// Makes one logical node from a connection to a Redis Cluster. The keys of the lock and of its fencing counter
    /// must have the same hash slot. This is checked before anything is sent.
    ///
    /// Set the retries of the connection to zero, for the reason given at [`connection`](Self::connection). By default,
    /// the cluster client of the `redis` crate repeats a command up to 16 times.
    ///
    /// Prefer a `redis+cluster://` [address](Address): such a connection does not follow `ASK`, does not leave a primary
    /// that is frozen, and wakes no callers.
    pub fn cluster(name: impl Into<Arc<str>>, connection: impl Connection) -> Self {
        Self { kind: Kind::Cluster, ..Self::connection(name, connection) }
    }

    /// Makes a node that sends its commands through your own [`Transport`].
    pub fn transport(name: impl Into<Arc<str>>, transport: impl Transport) -> Self {
        let name: Arc<str> = printable(&name.into()).into();
        Self::new(Arc::clone(&name), TaskNode::new(Some(name), UserTransport::new(transport)))
    }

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

    fn new(name: Arc<str>, connection: impl NodeConnection + 'static) -> Self {
        let connection = ProcessLocal::unused(Arc::new(connection) as _);
        Self { name, connection, kind: Kind::Other, endpoint: None, replicas: 0 }
    }

    /// The name of the node, without credentials.
    #[must_use]
    pub const fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Whether the keys of a command must share a slot. Not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_cluster(&self) -> bool {
        matches!(self.kind, Kind::Cluster)
    }

    /// Whether this is a forked child of the process that uses the node. Nothing is sent then. If the node is still
    /// unused, it belongs to this process from here on.
    pub(crate) fn is_inherited(&self) -> bool {
        self.connection.get().is_none()
    }

    /// Returns this node with connections of its own and a restart guard.
    pub(crate) fn guarded(&self, guard: Duration) -> Result<Self, ConfigError> {
        let unsupported = || ConfigError::RestartGuardUnsupported { node: self.name.as_ref().into() };
        if self.kind == Kind::Function {
            return Err(unsupported());
        }
        Ok(self.with(self.connection.peek().map(|it| it.guarded(guard).ok_or_else(unsupported)).transpose()?))
    }

    /// Returns this node with connections of its own, whose writes this many replicas must confirm.
    pub(crate) fn replicated(self, replicas: u32) -> Result<Self, ConfigError> {
        let Some(connection) = self.connection.peek().filter(|_| replicas > 0) else { return Ok(self) };
        let unsupported = || ConfigError::ReplicasUnsupported { node: self.name.as_ref().into() };
        if self.kind == Kind::Function {
            return Err(unsupported());
        }
        Ok(Self { replicas, ..self.with(Some(connection.replicated(replicas).ok_or_else(unsupported)?)) })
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
        // The transport sends through this node, which sees the replies itself.
        let connection = TaskNode::new(None, UserTransport::new(transport));
        Self { kind: Kind::Other, ..self.with(Some(Arc::new(connection))) }
    }

    fn with(&self, connection: Option<Arc<dyn NodeConnection>>) -> Self {
        let connection = connection.map_or_else(|| self.connection.clone(), |it| self.connection.with(it));
        Self { name: Arc::clone(&self.name), connection, endpoint: self.endpoint.clone(), ..*self }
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

    /// Returns its state, and the primary that its sentinels have named last. In a forked child it returns `None`, and
    /// leaves a node that is still unused to any process.
    pub(crate) fn health(&self, now: Instant) -> Option<(NodeState, Option<Arc<str>>)> {
        let (mut state, primary) = self.connection.peek()?.health(now);
        if let NodeState::Down { cause, .. } = &mut state {
            *cause = self.explain_timeout(None, cause.clone());
        }
        Some((state, primary))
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
        self.connection.peek().is_none_or(|connection| connection.open("").is_some())
    }

    /// Whether sentinels have been replacing its primary at any time within the last `span`.
    pub(crate) fn had_failover(&self, span: Duration) -> bool {
        self.connection.peek().is_some_and(|connection| connection.had_failover(span))
    }

    /// Lets a user's transport look for problems, or checks that sentinels warn of failovers.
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
        Ok(Node::new(Arc::clone(&name), TaskNode::new(Some(name), (runtime.clone(), self))))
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

    fn supports_several_resources(&self) -> bool {
        self.iter().all(|node| node.features().supports_several_resources)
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
