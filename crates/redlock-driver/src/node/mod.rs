//! The nodes of a lease: Redis servers, user connections, and servers in memory.

mod abilities;
mod backend;
mod cli_writes;
mod diagnosis;
mod into_node;
mod leftover_releases;
mod memory;
mod queries;
mod read_grace;
mod spec;
pub(crate) mod transport;

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use redlock_core::{Cause, CauseKind, Fault, Instant, Problem, Reply, Store, printable};

use self::abilities::Abilities;
pub(crate) use self::backend::SendAsScript;
use self::backend::{Backend, Inherited, Services, UserConnection};
pub(crate) use self::diagnosis::explain_timeouts;
pub use self::into_node::{Address, FnNode, IntoNode, SentinelNode};
pub use self::memory::MemoryServer;
pub(crate) use self::read_grace::{ReadGrace, send_until_deadline};
use self::spec::{NodeInner, NodeSpec};
use self::transport::Transport;
use crate::redis::{Connection, Endpoint};
use crate::request::{
    FailoverSign, KeyWatch, NodeState, OpenReleases, ReplySink, ReplyTime, Request, RequestId,
    SendOptions,
};
use crate::runtime::fork::{ProcessLocal, in_this_process};

/// One node of a lease: a Redis server, a logical Redis behind your own connection, or a server in
/// memory.
///
/// Most programs do not need this type. [`Manager::single`](crate::Manager::single) and
/// [`Manager::redlock`](crate::Manager::redlock) accept every type that implements [`IntoNode`].
/// Creating a node does no I/O.
#[derive(Clone)]
pub struct Node {
    name: Arc<str>,
    is_cluster: bool,
    /// Set if the node has an address.
    endpoint: Option<Endpoint>,
    inner: ProcessLocal<Arc<NodeInner>>,
}

impl Node {
    /// Makes a node for the primary that sentinels know as `service`. See [`SentinelNode`].
    ///
    /// ```
    /// # use redlock_driver::Node;
    /// let sentinels = ["redis://sentinel-a:26379", "redis://sentinel-b:26379"];
    /// let node = Node::sentinel(sentinels, "mymaster").primary_like("redis://locker:secret@any");
    /// ```
    pub fn sentinel(
        sentinels: impl IntoIterator<Item = impl Into<Address>>,
        service: impl AsRef<str>,
    ) -> SentinelNode {
        SentinelNode::new(sentinels, service.as_ref())
    }

    /// Makes a node from your own connection to Redis, such as a connection manager. You keep the
    /// connection alive. `name` is shown in reports and must differ between the nodes of a lease.
    ///
    /// Wrap a connection of the `redis` crate with `AioConnection::from`. The node never replaces
    /// it. For one that does not reconnect by itself, such as one from a pool, use
    /// [`from_fn`](Self::from_fn).
    ///
    /// The connection must not repeat a command by itself. The reply to a repeated `SET NX` is that
    /// the key is taken, although this lease has taken it.
    pub fn connection(name: impl AsRef<str>, connection: impl Connection) -> Self {
        let name: Arc<str> = printable(name.as_ref()).into();
        let spec = NodeSpec::new(
            || Abilities::USER_CONNECTION,
            move |options| UserConnection::backend(connection.clone(), options),
        );
        // The connection is open already, so it belongs to this process.
        let inner = ProcessLocal::new(NodeInner::new(&name, spec));
        Self {
            name,
            is_cluster: false,
            endpoint: None,
            inner,
        }
    }

    /// Makes a node that calls `connect` for each connection: at first use, when one breaks or
    /// falls silent, and [regularly](Address::set_credentials_provider) while it is used. `name` is
    /// shown in reports and must differ between the nodes of a lease.
    ///
    /// Each connection leads to one server, and must not repeat a command by itself. Take it out of
    /// its pool, or the pool may return a silent one again. The text of an error is shown in
    /// reports, so it must have no secret.
    ///
    /// A `MultiplexedConnection` in an `AioConnection` works as it comes from deadpool or bb8: the
    /// node turns off the response timeout on its own clone. Give any other type no timeout for
    /// replies, or a slow server can cost leases and leave keys.
    ///
    /// ```
    /// # use redlock_driver::{Connection, Node};
    /// # fn example<C: Connection>(connect: fn() -> std::future::Ready<redis::RedisResult<C>>) {
    /// let node = Node::from_fn("sessions", move || async move { Ok(connect().await?) });
    /// # }
    /// ```
    pub fn from_fn<F, T, C>(name: impl AsRef<str>, connect: F) -> FnNode<F>
    where
        F: Fn() -> T + Send + Sync + 'static,
        T: Future<Output = Result<C, Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
        C: Connection,
    {
        FnNode {
            name: printable(name.as_ref()).into(),
            connect,
        }
    }

    /// Makes one logical node from a connection to a Redis Cluster. The keys of the lock and of its
    /// fencing counter must have the same hash slot. This is checked before anything is sent.
    ///
    /// Set the retries of the connection to zero, for the reason given at
    /// [`connection`](Self::connection). By default, the cluster client of the `redis` crate
    /// repeats a command up to 16 times.
    ///
    /// Prefer a `redis+cluster://` [address](Address): such a connection does not follow `ASK`,
    /// does not leave a primary that is frozen, and wakes no callers.
    pub fn cluster(name: impl AsRef<str>, connection: impl Connection) -> Self {
        Self {
            is_cluster: true,
            ..Self::connection(name, connection)
        }
    }

    /// Makes a node that sends its commands through your own [`Transport`].
    pub fn transport(name: impl AsRef<str>, transport: impl Transport) -> Self {
        Self::new(
            printable(name.as_ref()).into(),
            NodeSpec::of_transport(transport),
        )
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
        self.is_cluster
    }

    /// Whether this is a forked child of the process that uses the node. Nothing is sent then. If
    /// the node is still unused, it belongs to this process from here on.
    pub(crate) fn is_inherited(&self) -> bool {
        self.inner.get().is_none()
    }

    /// Returns the back end for I/O, or `None` in a forked child. From then on the node belongs to
    /// this process.
    #[inline]
    fn backend(&self) -> Option<&Arc<dyn Backend>> {
        Some(self.inner.get()?.backend())
    }

    /// Returns the back end for a call that opens no connection, or `None` in a forked child.
    fn peek_backend(&self) -> Option<&Arc<dyn Backend>> {
        Some(self.inner.peek()?.backend())
    }

    /// Returns the services for I/O. From then on the node belongs to this process.
    fn services(&self) -> &dyn Services {
        self.backend().map_or(&Inherited, |it| it.services())
    }

    /// Returns the services for a call that opens no connection.
    fn peek_services(&self) -> &dyn Services {
        self.peek_backend().map_or(&Inherited, |it| it.services())
    }

    /// Sends a request, whose reply goes to `sink`. Returns the request if the node has to start a
    /// task and there is no runtime here.
    #[inline]
    pub(crate) fn send(
        &self,
        now: Instant,
        request: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        let Some(backend) = self.backend() else {
            return Err(request.into());
        };
        backend.send(now, request, sink, options)
    }

    /// Sends a request by the time that the future is first polled, and resolves to the reply,
    /// however late.
    pub(crate) fn send_and_wait(
        &self,
        request: &Request,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static + use<> {
        let reply = self
            .backend()
            .map(|backend| in_this_process(Arc::clone(backend).send_and_wait(request)));
        let forked = || {
            Cause::described(
                CauseKind::Closed,
                "it belongs to the parent of this process",
            )
        };

        async move {
            // In a forked child, nothing was sent.
            let Some(reply) = reply else {
                return Err(Fault::NotExecuted(forked()));
            };

            match reply.await {
                Some(result) => result,
                // The fork came after the call, so the parent may have sent the request.
                None => Err(Fault::Unknown(forked())),
            }
        }
    }

    /// Returns its state, and the primary that its sentinels have named last. In a forked child it
    /// returns `None`, and leaves a node that is still unused to any process.
    pub(crate) fn health(&self, now: Instant) -> Option<(NodeState, Option<Arc<str>>)> {
        let (mut state, primary) = self.peek_backend()?.health(now);
        if let NodeState::Down { cause, .. } = &mut state {
            *cause = self.explain_timeout(None, cause.clone());
        }
        Some((state, primary))
    }

    /// Returns how long the node takes to reply, or `None` before its first reply.
    pub(crate) fn reply_time(&self) -> Option<ReplyTime> {
        self.peek_backend()?.reply_time()
    }

    /// Whether its server is down, or has been down several times without staying back.
    pub(crate) fn is_unsteady(&self) -> bool {
        self.peek_services().is_unsteady()
    }

    /// Returns why the node is down, if it is.
    pub(crate) fn outage(&self, now: Instant) -> Option<Cause> {
        match self.health(now)? {
            (NodeState::Down { cause, .. }, _) => Some(cause),
            _ => None,
        }
    }

    /// Whether the node gets the extras of commands.
    pub(crate) fn supports_extras(&self) -> bool {
        self.abilities().supports_extras
    }

    /// Lets the node do what is due, without waiting for its task. In this way a caller at its
    /// deadline learns why there is no reply, and its next request does not go to a connection that
    /// has stalled.
    pub(crate) fn handle_timeout(&self) {
        if let Some(backend) = self.peek_backend() {
            backend.handle_timeout();
        }
    }

    /// Returns up to when the node has read the replies that had arrived, if that is known.
    fn read_until(&self, now: Instant) -> Option<Instant> {
        self.peek_services().read_until(now)
    }

    /// Cancels a request. Its reply is ignored.
    pub(crate) fn cancel(&self, request: RequestId) {
        if let Some(backend) = self.peek_backend() {
            backend.cancel(request);
        }
    }

    /// Resolves when no release has to be sent again: each has a reply, or its key must have
    /// expired.
    pub(crate) async fn settled(&self) {
        self.peek_services().settled().await;
    }

    /// Returns the releases that have no final reply. Unless the node is a Redis server, it knows
    /// only the leftover ones.
    pub(crate) fn open_releases(&self) -> OpenReleases {
        let Some(inner) = self.inner.peek() else {
            return OpenReleases::default();
        };

        let mut releases = inner.backend().services().open_releases();
        let leftovers = inner.leftover_releases().all();
        releases
            .open
            .extend(leftovers.values().filter_map(Request::to_open_release));
        releases
    }

    pub(crate) fn close(&self) {
        self.peek_services().close();
    }

    /// Watches a key, if the node can report its changes.
    pub(crate) fn watch(&self, key: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        self.services().watch(key)
    }

    /// Joins the line for a key, if the node has steps of its own for that. See
    /// [`Transport::join_line`].
    pub(crate) fn join_line(&self, key: &Arc<str>) -> Option<BoxStream<'static, bool>> {
        self.services().join_line(key)
    }

    /// Whether sentinels may have been replacing its primary at any time within the last `span`.
    pub(crate) fn had_failover(&self, span: Duration) -> bool {
        self.failover_sign(span) != FailoverSign::None
    }

    /// Returns the most certain sign of a failover within the last `span`.
    pub(crate) fn failover_sign(&self, span: Duration) -> FailoverSign {
        self.peek_services().failover_sign(span)
    }

    /// Whether held leases wait for a connection on the runtime that is running here.
    pub(crate) fn is_dialling(&self) -> bool {
        self.peek_services().is_dialling()
    }

    /// Returns why a transport uses its previous credentials or certificates, if it does.
    pub(crate) fn provider_failure(&self, problem: Problem) -> Option<Cause> {
        self.peek_services().provider_failure(problem)
    }

    /// Lets a user's transport look for problems, or checks that all sentinels can be asked.
    pub(crate) async fn check(&self) -> Result<(), Cause> {
        let backend = self.backend().ok_or(Cause::new(CauseKind::Closed))?;
        backend.services().check().await
    }
}

/// Returns the kind of these nodes, which decides some defaults of their leases.
pub(crate) fn store_of(nodes: &[Node]) -> Store {
    let mut store = Store::Redis;
    for abilities in nodes.iter().map(Node::abilities) {
        if abilities.is_etcd {
            return Store::Etcd;
        }
        if !abilities.supports_extras || abilities.always_fences {
            store = Store::WithoutProposals;
        }
    }
    store
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
