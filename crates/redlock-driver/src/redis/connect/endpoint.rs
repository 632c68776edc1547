//! The server that a node connects to: one with a known address, the primary that sentinels name, or a shard.

use std::sync::Arc;

use redis::Client;
use redlock_core::{Cause, Instant};

use super::cluster::Members;
use super::sentinel::Sentinels;
use super::server::Server;
use crate::redis::io::{Connect, PushSender};

/// The server to which a node opens its connections.
#[derive(Clone, Debug)]
pub(crate) enum Endpoint {
    /// A server with a known address.
    Server(Arc<Server>),
    /// The server that the sentinels name as the primary at that time.
    Sentinel(Sentinels),
    /// This primary of a cluster, or any member that knows the primaries.
    Cluster(Arc<Members>, Option<Arc<str>>),
}

impl Endpoint {
    /// Opens one connection. The caller must stop the attempt at `deadline`. With `pushes`, the connection is in RESP3,
    /// and passes on the server's push messages.
    pub(crate) async fn connect<R: Connect>(
        &self,
        runtime: &R,
        deadline: Instant,
        pushes: Option<&PushSender>,
    ) -> Result<R::Connection, Cause> {
        match self {
            Self::Server(server) => server.connect(runtime, deadline, pushes).await,
            Self::Sentinel(sentinels) => Box::pin(sentinels.connect(runtime, deadline, pushes)).await,
            Self::Cluster(members, primary) => {
                members.connect(runtime, primary.as_deref(), deadline, pushes).await
            }
        }
    }
}

impl From<Server> for Endpoint {
    fn from(server: Server) -> Self {
        Self::Server(Arc::new(server))
    }
}

impl From<Client> for Endpoint {
    fn from(client: Client) -> Self {
        Server::from(client).into()
    }
}
