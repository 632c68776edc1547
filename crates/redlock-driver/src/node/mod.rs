//! The nodes of a lease: Redis servers, user connections, and servers in memory.

mod as_transport;
mod cluster;
mod connection;
mod diagnosis;
mod into_node;
mod memory;
mod per_runtime;
mod queries;
mod task;
mod timeouts;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use redlock_core::{Cause, CauseKind, ConfigError, Fault, Instant, Reply, printable};

use self::connection::NodeConnection;
pub use self::into_node::{Address, FnNode, IntoNode, SentinelNode};
pub use self::memory::MemoryServer;
use self::task::{TaskNode, UserTransport};
pub(crate) use self::timeouts::explain_timeouts;
use crate::redis::{Connection, Endpoint, UnmanagedConnection};
use crate::runtime::AnyRuntime;
use crate::runtime::fork::{ProcessLocal, in_this_process};
use crate::transport::{
    KeyWatch, NodeFeatures, NodeState, OpenReleases, ReplySink, Request, RequestId, SendOptions, Transport,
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

    /// Returns the releases that have no final reply, if the node is a Redis server.
    pub(crate) fn open_releases(&self) -> OpenReleases {
        self.connection.peek().map(|connection| connection.open_releases()).unwrap_or_default()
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

    /// Lets a user's transport look for problems, or checks that all sentinels can be asked.
    pub(crate) async fn check(&self) -> Result<(), Cause> {
        self.connection.get().ok_or_else(|| Cause::new(CauseKind::Closed))?.check().await
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("name", &self.name).finish_non_exhaustive()
    }
}
