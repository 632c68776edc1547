//! The back end of a connection to Redis that the user keeps alive.

use std::future::ready;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use redlock_core::{Cause, Instant};

use super::tasks::{Destination, ReplyFuture, RequestTasks};
use super::{Backend, BackendOptions};
use crate::redis::socket::AnyConnection;
use crate::redis::{Connection, UnmanagedConnection};
use crate::request::{NodeState, OpenReleases, ReplySink, Request, RequestId, SendOptions};

/// Passes requests to a user's connection.
pub(in crate::node) struct UserConnection<C> {
    node: Arc<UnmanagedConnection<C>>,
    tasks: RequestTasks,
}

impl<C: Connection> UserConnection<C> {
    pub(in crate::node) fn new(connection: C, options: &BackendOptions) -> Self {
        let node = UnmanagedConnection::new(connection, options.runtime.clone());
        Self {
            node,
            tasks: RequestTasks::new(Destination::Connection, options),
        }
    }

    fn start(&self, request: &Request) -> ReplyFuture {
        Box::pin(self.node.send(request))
    }
}

impl<C: Connection> Backend for UserConnection<C> {
    fn send(
        &self,
        now: Instant,
        request: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        self.tasks
            .send(now, request, sink, options, &|request| self.start(request))
    }

    fn send_and_wait(self: Arc<Self>, request: &Request) -> ReplyFuture {
        self.tasks
            .send_and_wait(request, &|request| self.start(request))
    }

    fn cancel(&self, request: RequestId) {
        self.tasks.cancel(request);
    }

    fn handle_timeout(&self) {
        self.tasks.handle_timeout();
    }

    fn health(&self, now: Instant) -> (NodeState, Option<Arc<str>>) {
        (self.tasks.state(now, None), None)
    }

    fn open(&self, _: &str) -> Option<BoxFuture<'static, Result<AnyConnection, Cause>>> {
        Some(Box::pin(ready(Ok(AnyConnection::new(
            self.node.connection.clone(),
        )))))
    }

    fn settled(&self) -> BoxFuture<'static, ()> {
        Box::pin(Arc::clone(&self.node).settled())
    }

    fn open_releases(&self) -> OpenReleases {
        self.node.open_releases()
    }

    fn close(&self) {
        self.node.close();
    }
}
