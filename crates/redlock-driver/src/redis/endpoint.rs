//! The server that a node connects to: one with a known address, the primary that sentinels name,
//! or a shard.

use std::sync::Arc;

use redlock_core::{Cause, Party};

use super::cluster::Members;
use super::connect::Purpose;
use super::connect::dial::Attempt;
use super::connect::server::Server;
use super::connect::url::is_tls;
use super::sentinel::Sentinels;
use crate::redis::slot_rules::hash_slot;
use crate::redis::socket::Connect;

/// The server to which a node opens its connections.
#[derive(Clone)]
pub(crate) enum Endpoint {
    /// A server with a known address.
    Server(Arc<Server>),
    /// The server that the sentinels name as the primary at that time.
    Sentinel(Sentinels),
    /// This primary of a cluster, or any member that knows the primaries.
    Cluster(Arc<Members>, Option<Arc<str>>),
}

impl Endpoint {
    /// Opens one connection. The caller must stop the attempt at its deadline.
    pub(crate) async fn connect<R: Connect>(
        &self,
        runtime: &R,
        attempt: &Attempt,
        purpose: Purpose<'_>,
    ) -> Result<R::Connection, Cause> {
        match self {
            Self::Server(server) => server.connect(runtime, attempt, purpose).await,
            Self::Sentinel(sentinels) => {
                Box::pin(sentinels.connect(runtime, attempt, purpose)).await
            }
            Self::Cluster(members, primary) => {
                members
                    .connect(runtime, primary.as_deref(), attempt, purpose)
                    .await
            }
        }
    }

    /// Names the server that gets the requests for `key`, if the address of the node has only led
    /// to it.
    pub(crate) fn found_server(&self, key: Option<&str>) -> Option<(Party, Arc<str>)> {
        match self {
            Self::Server(_) => None,
            Self::Sentinel(sentinels) => Some((Party::Primary, sentinels.last_named()?)),
            Self::Cluster(members, _) => {
                let slot = hash_slot(key?.as_bytes());
                let primary = members.map().owner(slot).cloned()?;
                Some((Party::Shard, primary))
            }
        }
    }

    /// Counts the replicas that the last map of its cluster has for this primary.
    pub(crate) fn count_replicas(&self) -> usize {
        match self {
            Self::Cluster(members, Some(primary)) => members.map().replicas_of(primary).count(),
            Self::Server(_) | Self::Sentinel(_) | Self::Cluster(_, None) => 0,
        }
    }

    /// Whether the servers that get requests are reached with TLS.
    pub(crate) fn is_tls(&self) -> bool {
        is_tls(self.settings().client())
    }

    /// Returns the first server that the address names, and whether it is reached with TLS. `None`
    /// for a Unix socket.
    pub(crate) fn first_named(&self) -> Option<((String, u16), bool)> {
        let server = match self {
            Self::Server(server) => Server::clone(server),
            Self::Sentinel(sentinels) => sentinels.first()?,
            Self::Cluster(members, _) => members.first_seed()?,
        };
        server
            .host_and_port()
            .map(|(host, port)| ((host.to_owned(), port), is_tls(server.client())))
    }

    pub(crate) fn settings(&self) -> &Server {
        match self {
            Self::Server(server) => server,
            Self::Sentinel(sentinels) => sentinels.settings(),
            Self::Cluster(members, _) => &members.settings,
        }
    }
}

impl From<Server> for Endpoint {
    fn from(server: Server) -> Self {
        Self::Server(Arc::new(server))
    }
}
