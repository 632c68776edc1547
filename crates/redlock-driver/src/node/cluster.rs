//! A Redis Cluster as a node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use redlock_core::{Cause, Fault, Instant, Reply};

use super::connection::{NodeConnection, Primaries, Shards};
use crate::redis::io::AnyConnection;
use crate::redis::{ClusterConnection, Connect};
use crate::transport::{KeyWatch, NodeState, OpenReleases, ReplySink, Request, RequestId, SendOptions};

impl<R: Connect> NodeConnection for Arc<ClusterConnection<R>> {
    fn send(
        &self,
        now: Instant,
        command: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        ClusterConnection::send(self, now, command, sink, options)
    }

    fn send_and_wait(&self, command: &Request) -> BoxFuture<'static, Result<Reply, Fault>> {
        Box::pin(ClusterConnection::send_and_wait(Self::clone(self), command.clone()))
    }

    fn health(&self, now: Instant) -> (NodeState, Option<Arc<str>>) {
        (self.state(now), None)
    }

    fn handle_timeout(&self) {
        ClusterConnection::handle_timeout(self);
    }

    fn cancel(&self, request: RequestId) {
        ClusterConnection::cancel(self, request);
    }

    fn settled(&self) -> BoxFuture<'static, ()> {
        Box::pin(ClusterConnection::settled(Self::clone(self)))
    }

    fn open_releases(&self) -> OpenReleases {
        ClusterConnection::open_releases(self)
    }

    fn close(&self) {
        ClusterConnection::close(self);
    }

    fn watch(&self, key: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        ClusterConnection::watch(self, key)
    }

    fn guarded(&self, guard: Duration) -> Option<Arc<dyn NodeConnection>> {
        Some(Arc::new(self.with(|shard| shard.with_own_connections(Some(guard)))))
    }

    fn replicated(&self, replicas: u32) -> Option<Arc<dyn NodeConnection>> {
        Some(Arc::new(self.with(|shard| shard.replicated(replicas))))
    }

    fn with_own_connections(&self) -> Option<Arc<dyn NodeConnection>> {
        Some(Arc::new(self.with(|shard| shard.with_own_connections(None))))
    }

    fn open(&self, key: &str) -> Option<BoxFuture<'static, Result<AnyConnection, Cause>>> {
        Some(Box::pin(Self::clone(self).connect_for(key.into())))
    }

    fn has_task(&self) -> bool {
        ClusterConnection::has_task(self)
    }

    fn start(&self) {
        ClusterConnection::start(self);
    }

    fn shards(&self) -> Option<&dyn Shards> {
        Some(self)
    }
}

impl<R: Connect> Shards for Arc<ClusterConnection<R>> {
    fn primaries(&self) -> BoxFuture<'static, Result<Primaries, Cause>> {
        let this = Self::clone(self);
        Box::pin(async move {
            let primaries = ClusterConnection::primaries(&this).await?.into_iter();
            Ok(primaries
                .map(|name| (Arc::clone(&name), Box::pin(Self::clone(&this).connect(Some(name))) as _))
                .collect())
        })
    }

    fn owner(&self, key: &str) -> Option<Arc<str>> {
        ClusterConnection::owner(self, key)
    }
}
