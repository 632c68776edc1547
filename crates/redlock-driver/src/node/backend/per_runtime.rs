//! The back end of an address. It gives each runtime of a process its own connections.
//!
//! The sockets and the task of a node belong to one runtime. If several runtimes shared them, the
//! end of that one would fail the requests of all, and while it is not driven no other would get a
//! reply.

use std::future::ready;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::{FutureExt as _, TryFutureExt as _};
use redlock_core::{Cause, Instant};

use super::{Backend, BackendOptions, Primaries, ReplyFuture, Services};
use crate::redis::socket::AnyConnection;
use crate::redis::{
    ClusterConnection, Connect, Endpoint, ManagedConnection, ManagedOptions, Split, SplitSearch,
    reply_to,
};
use crate::request::{
    FailoverSign, KeyWatch, NodeState, OpenReleases, Protections, ReplySink, ReplyTime, Request,
    RequestId, SendOptions,
};
use crate::runtime::{Runtime, RuntimeId, is_same, lock};

/// A node whose connections the driver opens with `C`, once for each runtime that uses it at the
/// same time.
pub(in crate::node) struct PerRuntime<R, C: Connect> {
    runtime: R,
    /// Makes the connection of a further runtime.
    new_connection: Box<dyn Fn() -> Managed<C> + Send + Sync>,
    /// The connection of the first instance.
    first: Managed<C>,
    /// Identifies the runtime that got `first` before any other. Its requests need no lock.
    first_runtime: OnceLock<RuntimeId>,
    state: Mutex<Instances<C>>,
}

struct Instances<C: Connect> {
    /// No instance is removed, so an index stays valid. When a runtime has ended, the next new one
    /// gets its instance.
    instances: Vec<Instance<C>>,
    is_closed: bool,
}

/// The connection that one runtime uses.
struct Instance<C: Connect> {
    /// Identifies its runtime.
    here: Option<RuntimeId>,
    connection: Managed<C>,
}

/// The connection of one runtime: to one primary, or to all primaries of a cluster.
#[derive(Clone)]
enum Managed<C: Connect> {
    Primary(Arc<ManagedConnection<C>>),
    Cluster(Arc<ClusterConnection<C>>),
}

/// Calls a method that both variants of [`Managed`] have.
macro_rules! either {
    ($managed:expr, $name:ident => $call:expr) => {
        match &$managed {
            Managed::Primary($name) => $call,
            Managed::Cluster($name) => $call,
        }
    };
}

impl<C: Connect> Managed<C> {
    /// Prepares the connection to an endpoint. Does no I/O.
    fn new(connector: C, endpoint: Endpoint, name: Arc<str>, options: &BackendOptions) -> Self {
        let health = &options.health;
        let options = ManagedOptions {
            settings: options.settings,
            health: Arc::clone(&health.server),
            leftovers: Arc::clone(&options.leftovers),
        };

        match endpoint {
            Endpoint::Cluster(members, _) => Self::Cluster(ClusterConnection::new(
                connector,
                members,
                options,
                Arc::clone(&health.shards),
            )),
            endpoint => Self::Primary(ManagedConnection::new(connector, endpoint, name, options)),
        }
    }

    fn has_task(&self) -> bool {
        either!(self, it => it.has_task())
    }
}

impl<R: Runtime, C: Connect> PerRuntime<R, C> {
    /// Returns the function that builds a back end for this endpoint.
    pub(in crate::node) fn builder(
        runtime: R,
        connector: C,
        endpoint: Endpoint,
        name: Arc<str>,
    ) -> impl Fn(&BackendOptions) -> Self {
        let connect = move |options: &BackendOptions| {
            Managed::new(
                connector.clone(),
                endpoint.clone(),
                Arc::clone(&name),
                options,
            )
        };

        move |options| {
            let first = connect(options);
            let connect = connect.clone();
            let options = options.clone();

            // The first instance has no runtime until one uses it.
            let instances = vec![Instance {
                here: None,
                connection: first.clone(),
            }];
            Self {
                runtime: runtime.clone(),
                new_connection: Box::new(move || connect(&options)),
                first,
                first_runtime: OnceLock::new(),
                state: Mutex::new(Instances {
                    instances,
                    is_closed: false,
                }),
            }
        }
    }

    /// Returns the instance for the runtime that is running here, with its index. Outside of a
    /// runtime, any that has a task will do.
    #[inline]
    fn instance(&self) -> (usize, Managed<C>) {
        let here = self.runtime.here();
        let mut state = lock(&self.state);

        let index = match here {
            Some(here) => self.find_or_assign(&mut state, here),
            None => {
                let running = state
                    .instances
                    .iter()
                    .position(|it| it.connection.has_task());
                running.unwrap_or(0)
            }
        };
        (index, state.instances[index].connection.clone())
    }

    /// Returns the index of the instance of a runtime, which gets one at its first call.
    #[inline]
    fn find_or_assign(
        &self,
        state: &mut Instances<C>,
        here: impl Eq + Send + Sync + 'static,
    ) -> usize {
        let is_here = |instance: &Instance<C>| is_same(instance.here.as_ref(), &here);
        if let Some(index) = state.instances.iter().position(is_here) {
            return index;
        }

        let here: RuntimeId = Arc::new(here);
        let index = state.assign(Arc::clone(&here), &self.new_connection);
        // This lets `send` recognize the runtime of the first instance without the lock.
        if index == 0 {
            self.first_runtime.get_or_init(|| here);
        }
        index
    }

    #[inline]
    fn is_on_first_runtime(&self) -> bool {
        let here = self.runtime.here();
        here.is_some_and(|here| is_same(self.first_runtime.get(), &here))
    }

    fn all(&self) -> Vec<Managed<C>> {
        lock(&self.state)
            .instances
            .iter()
            .map(|it| it.connection.clone())
            .collect()
    }
}

impl<C: Connect> Instances<C> {
    /// Gives an instance to the runtime that is running here, and returns its index.
    fn assign(&mut self, here: RuntimeId, new_connection: impl Fn() -> Managed<C>) -> usize {
        let unused = self
            .instances
            .iter()
            .position(|instance| !instance.connection.has_task());
        let may_grow = !self.is_closed && self.instances.len() < MAX_RUNTIMES;
        let index = match unused {
            Some(index) => index,
            None if may_grow => {
                self.instances.push(Instance {
                    here: None,
                    connection: new_connection(),
                });
                self.instances.len() - 1
            }
            // The runtime shares the first instance.
            None => return 0,
        };

        // Under the lock, so that another runtime does not find the same instance without a task.
        either!(self.instances[index].connection, it => it.start());
        self.instances[index].here = Some(here);
        index
    }
}

/// Joins the index of an instance and the id of a request at it. Callers get both as one id.
#[inline]
const fn pack_id(index: usize, id: RequestId) -> RequestId {
    RequestId(id.0 * MAX_RUNTIMES as u64 + index as u64)
}

/// Returns the arguments of [`pack_id`].
const fn unpack_id(RequestId(packed): RequestId) -> (usize, RequestId) {
    let index = packed % MAX_RUNTIMES as u64;
    (index as usize, RequestId(packed / MAX_RUNTIMES as u64))
}

impl<R: Runtime, C: Connect> Backend for PerRuntime<R, C> {
    /// Sends a request on the connection of the runtime that is running here.
    #[inline]
    fn send(
        &self,
        now: Instant,
        request: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        // Most programs have one runtime, whose requests take no lock here.
        if self.is_on_first_runtime() {
            let id = either!(self.first, it => it.send(now, request, sink, options))?;
            return Ok(pack_id(0, id));
        }

        // A claim of a queue may end outside of any runtime. Its own runtime has to send that
        // script, because the others may not be running.
        let is_script_without_runtime = request.is_script() && self.runtime.here().is_none();
        // The request goes back to the lease, which sends it again from a task of its runtime.
        if is_script_without_runtime && lock(&self.state).instances.len() > 1 {
            return Err(request.into());
        }

        let (index, connection) = self.instance();
        let id = either!(connection, it => it.send(now, request, sink, options))?;
        Ok(pack_id(index, id))
    }

    fn send_and_wait(self: Arc<Self>, request: &Request) -> ReplyFuture {
        let request = request.clone();
        Box::pin(async move {
            let send =
                |request, sink, options| self.send(self.runtime.now(), request, sink, options);
            reply_to(request, send, |id| self.cancel(id)).await
        })
    }

    fn health(&self, now: Instant) -> (NodeState, Option<Arc<str>>) {
        // All instances share their health.
        match &self.first {
            Managed::Primary(primary) => (primary.health().state(now), primary.health().primary()),
            Managed::Cluster(cluster) => (cluster.state(now), None),
        }
    }

    fn reply_time(&self) -> Option<ReplyTime> {
        match &self.first {
            Managed::Primary(primary) => primary.health().reply_time(),
            Managed::Cluster(cluster) => cluster.reply_time(),
        }
    }

    fn handle_timeout(&self) {
        let (_, connection) = self.instance();
        either!(connection, it => it.handle_timeout());
    }

    fn cancel(&self, request: RequestId) {
        let (index, id) = unpack_id(request);
        let connection = lock(&self.state)
            .instances
            .get(index)
            .map(|it| it.connection.clone());

        if let Some(connection) = connection {
            either!(connection, it => it.cancel(id));
        }
    }

    fn services(&self) -> &dyn Services {
        self
    }
}

impl<R: Runtime, C: Connect> Services for PerRuntime<R, C> {
    fn protections(&self) -> Protections {
        match &self.first {
            Managed::Primary(primary) => primary.health().protections(),
            Managed::Cluster(cluster) => cluster.protections(),
        }
    }

    fn is_unsteady(&self) -> bool {
        match &self.first {
            Managed::Primary(primary) => primary.health().is_unsteady(),
            // The failure of one shard says nothing about the others.
            Managed::Cluster(_) => false,
        }
    }

    fn read_until(&self, now: Instant) -> Option<Instant> {
        let (_, connection) = self.instance();
        Some(either!(connection, it => it.read_until(now)))
    }

    fn is_dialling(&self) -> bool {
        let (_, connection) = self.instance();
        either!(connection, it => it.is_dialling())
    }

    fn settled(&self) -> BoxFuture<'static, ()> {
        let connections = self.all();
        let settled = connections
            .iter()
            .map(|connection| either!(connection, it => Arc::clone(it).settled().boxed()));
        join_all(settled).map(drop).boxed()
    }

    fn open_releases(&self) -> OpenReleases {
        self.all()
            .iter()
            .map(|connection| either!(connection, it => it.open_releases()))
            .collect()
    }

    fn close(&self) {
        lock(&self.state).is_closed = true;
        self.all()
            .iter()
            .for_each(|connection| either!(connection, it => it.close()));
    }

    fn watch(&self, key: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        let (_, connection) = self.instance();
        either!(connection, it => it.watch(key))
    }

    fn open(&self, key: &str) -> Option<BoxFuture<'static, Result<AnyConnection, Cause>>> {
        Some(match &self.first {
            Managed::Primary(primary) => primary.dial().map_ok(AnyConnection::new).boxed(),
            Managed::Cluster(cluster) => Arc::clone(cluster).connect_for(key.into()).boxed(),
        })
    }

    /// Asks a cluster for its primaries, and returns a future for each that connects to it.
    fn primaries(&self) -> Option<BoxFuture<'static, Result<Primaries, Cause>>> {
        let Managed::Cluster(cluster) = self.first.clone() else {
            return None;
        };

        Some(Box::pin(async move {
            let mut primaries = Primaries::new();
            for name in cluster.primaries().await? {
                let connecting = Arc::clone(&cluster).connect(Some(Arc::clone(&name)));
                primaries.push((name, connecting.boxed()));
            }
            Ok(primaries)
        }))
    }

    fn check(&self) -> BoxFuture<'static, Result<(), Cause>> {
        match &self.first {
            Managed::Primary(primary) => primary.check().boxed(),
            Managed::Cluster(_) => ready(Ok(())).boxed(),
        }
    }

    fn find_split(
        &self,
        endpoint: Endpoint,
        search: SplitSearch,
    ) -> BoxFuture<'static, Option<Split>> {
        match &self.first {
            Managed::Primary(primary) => search.run(primary.runtime().clone(), endpoint).boxed(),
            Managed::Cluster(_) => ready(None).boxed(),
        }
    }

    fn failover_sign(&self, span: Duration) -> FailoverSign {
        let sign_of = |managed: &Managed<C>| match managed {
            Managed::Primary(primary) if primary.has_task() => primary.failover_sign(span),
            Managed::Primary(_) | Managed::Cluster(_) => FailoverSign::None,
        };

        let signs = self.all().into_iter().map(|managed| sign_of(&managed));
        signs.max().unwrap_or(FailoverSign::None)
    }
}

/// How many runtimes have their own connections at the same time. Further ones share those of the
/// first.
const MAX_RUNTIMES: usize = 1_024;
