//! The server that a node connects to: one with a known address, the primary that sentinels name, or a shard.

use std::sync::Arc;

use redis::Client;
use redlock_core::{Cause, Instant};

use super::cluster::Members;
use super::sentinel::Sentinels;
use super::server::Server;
use crate::redis::command::{NAMED_PRIMARY, SHARD};
use crate::redis::io::{Connect, PushSender};
use crate::transport::hash_slot;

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

    /// Names the server that gets the requests for `key`, if the address of the node has only led to it. A failed attempt
    /// to connect to that server begins with the same words.
    pub(crate) fn found_server(&self, key: Option<&str>) -> Option<String> {
        match self {
            Self::Server(_) => None,
            Self::Sentinel(sentinels) => Some(format!("{NAMED_PRIMARY} {}", sentinels.last_named()?)),
            Self::Cluster(members, _) => {
                Some(format!("{SHARD} {}", members.map().owner(hash_slot(key?.as_bytes()))?))
            }
        }
    }

    /// Whether an attempt to connect waits for the provider of credentials or certificates.
    pub(crate) fn waits_for_provider(&self) -> bool {
        match self {
            Self::Server(server) => server.waits_for_provider(),
            Self::Sentinel(sentinels) => sentinels.settings().waits_for_provider(),
            Self::Cluster(members, _) => members.settings.waits_for_provider(),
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
