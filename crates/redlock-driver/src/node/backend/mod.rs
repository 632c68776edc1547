//! Carries the requests of a node to what is behind it. Each kind of node has one [`Backend`].
//!
//! | the user passes | back end |
//! | --- | --- |
//! | an address, or a function that connects | [`PerRuntime`] |
//! | a connection | [`UserConnection`] |
//! | a `Transport` | [`UserTransport`] |
//! | a `MemoryServer` | [`InMemory`] |
//!
//! The last three reply through futures, so [`tasks`] sends their requests. The [`claims`]
//! of a queue use the back end of their queue.

mod claims;
mod health;
mod in_memory;
mod memory_guard;
mod per_runtime;
mod tasks;
mod user_connection;
mod user_transport;

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use redlock_core::{Cause, Fault, Instant, Problem, Reply};

pub(crate) use self::claims::SendAsScript;
use self::health::Observer;
pub(super) use self::in_memory::InMemory;
use self::in_memory::LastRestart;
pub(super) use self::per_runtime::PerRuntime;
pub(super) use self::user_connection::UserConnection;
pub(super) use self::user_transport::UserTransport;
use crate::redis::socket::AnyConnection;
use crate::redis::{ClusterHealth, Endpoint, Split, SplitSearch};
use crate::request::{
    FailoverSign, HealthTracker, KeyWatch, LeftoverReleases, NodeSettings, NodeState, OpenReleases,
    Protections, ReplySink, ReplyTime, Request, RequestId, SendOptions,
};
use crate::runtime::AnyRuntime;

/// Sends requests to one node. [`Node`](super::Node) documents the methods.
pub(super) trait Backend: Send + Sync {
    fn send(
        &self,
        now: Instant,
        request: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>>;

    fn send_and_wait(self: Arc<Self>, request: &Request) -> ReplyFuture;

    fn cancel(&self, request: RequestId);

    fn handle_timeout(&self);

    fn health(&self, now: Instant) -> (NodeState, Option<Arc<str>>);

    fn reply_time(&self) -> Option<ReplyTime>;

    fn services(&self) -> &dyn Services;
}

/// What only some kinds of node offer. [`Node`](super::Node) documents the methods.
pub(super) trait Services: Send + Sync {
    fn read_until(&self, _: Instant) -> Option<Instant> {
        None
    }

    fn protections(&self) -> Protections {
        Protections::default()
    }

    fn is_unsteady(&self) -> bool {
        false
    }

    fn failover_sign(&self, _: Duration) -> FailoverSign {
        FailoverSign::None
    }

    fn is_dialling(&self) -> bool {
        false
    }

    fn provider_failure(&self, _: Problem) -> Option<Cause> {
        None
    }

    fn watch(&self, _: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        None
    }

    fn join_line(&self, _: &Arc<str>) -> Option<BoxStream<'static, bool>> {
        None
    }

    fn open(&self, _: &str) -> Option<BoxFuture<'static, Result<AnyConnection, Cause>>> {
        None
    }

    /// Asks a cluster for its primaries. Returns `None` unless the node connects to each of them
    /// itself.
    fn primaries(&self) -> Option<BoxFuture<'static, Result<Primaries, Cause>>> {
        None
    }

    fn check(&self) -> BoxFuture<'static, Result<(), Cause>> {
        Box::pin(ready(Ok(())))
    }

    fn find_split(&self, _: Endpoint, _: SplitSearch) -> BoxFuture<'static, Option<Split>> {
        Box::pin(ready(None))
    }

    fn settled(&self) -> BoxFuture<'static, ()> {
        Box::pin(ready(()))
    }

    fn open_releases(&self) -> OpenReleases {
        OpenReleases::default()
    }

    fn close(&self) {}

    /// Returns the sender of the scripts, if the leases of this node are claims of a queue.
    fn as_claims(&self) -> Option<&dyn SendAsScript> {
        None
    }
}

/// Stands for the services of a node in a forked child, which has none.
pub(super) struct Inherited;

impl Services for Inherited {}

/// Resolves to the reply to a request, however late.
pub(super) type ReplyFuture = BoxFuture<'static, Result<Reply, Fault>>;

/// The name of each primary, and a future that connects to it.
pub(crate) type Primaries = Vec<(Arc<str>, BoxFuture<'static, Result<AnyConnection, Cause>>)>;

/// What a back end gets from its manager when it is built.
#[derive(Clone, Default)]
pub(super) struct BackendOptions {
    /// `None` if the node has no manager, or shares its connections with other managers.
    pub(super) runtime: Option<AnyRuntime>,
    pub(super) settings: NodeSettings,
    pub(super) health: SharedHealth,
    /// Shared with the queues of the manager, whose handles may be dropped before it is closed.
    pub(super) leftovers: Arc<LeftoverReleases>,
}

impl BackendOptions {
    /// Returns the same options for the trial leases of `verify`.
    pub(super) fn for_trials(&self) -> Self {
        let mut options = self.clone();
        options.settings.is_for_trials = true;
        options
    }

    /// Returns the same options for connections of the user. These may reconnect by themselves, or
    /// lead to several servers, so what one reply says about a server does not hold for the next.
    pub(super) fn without_server_checks(&self) -> Self {
        let mut options = self.clone();
        options.settings.restores_leases = false;
        options.settings.follows_replicas = false;
        options.settings.refuses_eviction = false;
        options
    }
}

/// What the back ends of a manager and of its queues know of their node together. Each kind uses
/// the fields that it needs.
#[derive(Clone, Default)]
pub(super) struct SharedHealth {
    server: Arc<HealthTracker>,
    shards: Arc<ClusterHealth>,
    observer: Arc<Observer>,
    last_restart: Arc<LastRestart>,
}

impl SharedHealth {
    /// Makes the state of an unused node, whose changes are logged with this name.
    pub(super) fn new(name: &Arc<str>) -> Self {
        Self {
            observer: Observer::new(Arc::clone(name)),
            ..Self::default()
        }
    }
}
