//! The server that a node connects to: one with a known address, the primary that sentinels name, or a shard.

use std::sync::Arc;

use redis::Client;
use redlock_core::{Cause, Instant};

use super::cluster::Members;
use super::sentinel::{PrimaryAddr, Sentinels};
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
    Cluster(Arc<Members>, Option<PrimaryAddr>),
}

impl Endpoint {
    /// Opens one connection. Also returns the address of the server if sentinels have named it. The caller must stop
    /// the attempt at `deadline`; here it only serves to divide the time between sentinels.
    pub(crate) async fn connect<R: Connect>(
        &self,
        runtime: &R,
        deadline: Instant,
    ) -> Result<(R::Connection, Option<PrimaryAddr>), Cause> {
        self.open(runtime, deadline, None).await
    }

    /// Opens a connection in RESP3 that passes the server's push messages to `pushes`.
    pub(crate) async fn connect_listening<R: Connect>(
        &self,
        runtime: &R,
        deadline: Instant,
        pushes: &PushSender,
    ) -> Result<R::Connection, Cause> {
        self.open(runtime, deadline, Some(pushes)).await.map(|(connection, _)| connection)
    }

    async fn open<R: Connect>(
        &self,
        runtime: &R,
        deadline: Instant,
        pushes: Option<&PushSender>,
    ) -> Result<(R::Connection, Option<PrimaryAddr>), Cause> {
        match self {
            Self::Server(server) => {
                server.connect(runtime, deadline, pushes).await.map(|connection| (connection, None))
            }
            Self::Sentinel(sentinels) => {
                let (connection, primary) = sentinels.connect(runtime, deadline, pushes).await?;
                Ok((connection, Some(primary)))
            }
            Self::Cluster(members, primary) => {
                Ok((members.connect(runtime, primary.as_deref(), deadline, pushes).await?, None))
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
