//! The trait that all kinds of nodes implement, and nodes with an address.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use redlock_core::{Cause, Fault, Instant, Reply};

use crate::redis::io::AnyConnection;
use crate::redis::{Connect, ManagedConnection};
use crate::runtime::AnyRuntime;
use crate::transport::{
    KeyWatch, NodeFeatures, NodeState, OpenReleases, ReplySink, Request, RequestId, SendOptions,
};

/// Sends commands to one node. [`Node`](super::Node) documents the methods.
pub(super) trait NodeConnection: Send + Sync {
    fn send(
        &self,
        now: Instant,
        command: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>>;

    /// Sends a command when the future is first polled, and resolves to the reply.
    fn send_and_wait(&self, command: &Request) -> BoxFuture<'static, Result<Reply, Fault>>;

    fn features(&self) -> NodeFeatures {
        NodeFeatures::REDIS
    }

    fn health(&self, now: Instant) -> (NodeState, Option<Arc<str>>);

    fn handle_timeout(&self) {}

    fn cancel(&self, request: RequestId);

    fn settled(&self) -> BoxFuture<'static, ()>;

    fn open_releases(&self) -> OpenReleases;

    fn close(&self);

    fn watch(&self, key: &Arc<str>) -> Option<Box<dyn KeyWatch>>;

    fn join_line(&self, _: &Arc<str>) -> Option<BoxStream<'static, bool>> {
        None
    }

    /// `None` if the node has a runtime already.
    fn on(&self, _: &AnyRuntime) -> Option<Arc<dyn NodeConnection>> {
        None
    }

    /// `None` if the node cannot detect a restart of the server.
    fn guarded(&self, guard: Duration) -> Option<Arc<dyn NodeConnection>>;

    /// `None` if the node cannot prove that replicas have its writes.
    fn replicated(&self, _: u32) -> Option<Arc<dyn NodeConnection>> {
        None
    }

    /// `None` if the user has brought the connections, or if there are none.
    fn with_own_connections(&self) -> Option<Arc<dyn NodeConnection>> {
        None
    }

    /// `None` if the node is not a Redis server.
    fn open(&self, key: &str) -> Option<BoxFuture<'static, Result<AnyConnection, Cause>>>;

    /// `None` unless the node connects to the primaries of a cluster.
    fn shards(&self) -> Option<&dyn Shards> {
        None
    }

    fn check(&self) -> BoxFuture<'static, Result<(), Cause>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn had_failover(&self, _: Duration) -> bool {
        false
    }

    /// Whether it has a task on any runtime. Only a node with an address can tell.
    fn has_task(&self) -> bool {
        false
    }

    /// Starts its task on the runtime that is running here.
    fn start(&self) {}
}

/// The primaries of a cluster.
pub(super) trait Shards {
    /// Asks the cluster for them.
    fn primaries(&self) -> BoxFuture<'static, Result<Primaries, Cause>>;

    /// Returns the name of the one that has `key`, as far as that is known.
    fn owner(&self, key: &str) -> Option<Arc<str>>;
}

/// The name of each primary, and a future that connects to it.
pub(crate) type Primaries = Vec<(Arc<str>, BoxFuture<'static, Result<AnyConnection, Cause>>)>;

impl<R: Connect> NodeConnection for Arc<ManagedConnection<R>> {
    fn send(
        &self,
        now: Instant,
        command: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        ManagedConnection::send(self, now, command, sink, options)
    }

    fn send_and_wait(&self, command: &Request) -> BoxFuture<'static, Result<Reply, Fault>> {
        Box::pin(ManagedConnection::send_and_wait(self, command))
    }

    fn health(&self, now: Instant) -> (NodeState, Option<Arc<str>>) {
        let tracker = ManagedConnection::health(self);
        (tracker.state(now), tracker.primary())
    }

    fn handle_timeout(&self) {
        ManagedConnection::handle_timeout(self);
    }

    fn cancel(&self, request: RequestId) {
        ManagedConnection::cancel(self, request);
    }

    fn settled(&self) -> BoxFuture<'static, ()> {
        Box::pin(ManagedConnection::settled(self))
    }

    fn open_releases(&self) -> OpenReleases {
        ManagedConnection::open_releases(self)
    }

    fn close(&self) {
        ManagedConnection::close(self);
    }

    fn watch(&self, key: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        ManagedConnection::watch(self, key)
    }

    fn guarded(&self, guard: Duration) -> Option<Arc<dyn NodeConnection>> {
        Some(Arc::new(ManagedConnection::with_own_connections(self, Some(guard))))
    }

    fn replicated(&self, replicas: u32) -> Option<Arc<dyn NodeConnection>> {
        Some(Arc::new(ManagedConnection::replicated(self, replicas)))
    }

    fn with_own_connections(&self) -> Option<Arc<dyn NodeConnection>> {
        Some(Arc::new(ManagedConnection::with_own_connections(self, None)))
    }

    fn check(&self) -> BoxFuture<'static, Result<(), Cause>> {
        Box::pin(ManagedConnection::check(self))
    }

    fn had_failover(&self, span: Duration) -> bool {
        ManagedConnection::had_failover(self, span)
    }

    fn has_task(&self) -> bool {
        ManagedConnection::has_task(self)
    }

    fn start(&self) {
        ManagedConnection::start(self);
    }

    fn open(&self, _: &str) -> Option<BoxFuture<'static, Result<AnyConnection, Cause>>> {
        let connection = self.dial();
        Some(Box::pin(async { connection.await.map(AnyConnection::new) }))
    }
}
