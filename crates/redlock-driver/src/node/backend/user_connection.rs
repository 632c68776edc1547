//! The back end of a connection to Redis that the user keeps alive.

use std::future::ready;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use redlock_core::Cause;

use super::tasks::{Destination, RequestTasks, Target};
use super::{BackendOptions, ReplyFuture, Services};
use crate::redis::socket::AnyConnection;
use crate::redis::{Connection, UnmanagedConnection};
use crate::request::{OpenReleases, Request};

/// Passes requests to a user's connection.
pub(in crate::node) struct UserConnection<C> {
    node: Arc<UnmanagedConnection<C>>,
}

impl<C: Connection> UserConnection<C> {
    pub(in crate::node) fn backend(connection: C, options: &BackendOptions) -> RequestTasks {
        let node = UnmanagedConnection::new(connection, options.runtime.clone());
        RequestTasks::new(Box::new(Self { node }), Destination::Connection, options)
    }
}

impl<C: Connection> Target for UserConnection<C> {
    fn start(&self, request: &Request) -> ReplyFuture {
        Box::pin(self.node.send(request))
    }
}

impl<C: Connection> Services for UserConnection<C> {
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
