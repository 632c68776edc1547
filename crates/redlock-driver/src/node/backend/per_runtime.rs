//! The back end of an address. It gives each runtime of a process its own connections.
//!
//! The sockets and the task of a node belong to one runtime. If several runtimes shared them, the end of that one would
//! fail the requests of all, and while it is not driven no other would get a reply.

use std::any::Any;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all, ready};
use futures_util::{FutureExt as _, TryFutureExt as _};
use redlock_core::{Cause, Fault, Instant, Reply};

use super::{Backend, BackendOptions, Primaries};
use crate::redis::socket::AnyConnection;
use crate::redis::{
    ClusterConnection, Connect, Endpoint, ManagedConnection, ManagedOptions, reply_to,
};
use crate::request::{
    KeyWatch, NodeState, OpenReleases, ReplySink, Request, RequestId, SendOptions,
};
use crate::runtime::{Runtime, lock};

/// A node whose connections the driver opens with `C`, once for each runtime that uses it at the same time.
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
    /// No instance is removed, so an index stays valid. When a runtime has ended, the next new one gets its instance.
    instances: Vec<Instance<C>>,
    is_closed: bool,
}

struct Instance<C: Connect> {
    /// Identifies its runtime.
    here: Option<RuntimeId>,
    connection: Managed<C>,
}

type RuntimeId = Arc<dyn Any + Send + Sync>;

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
    fn new(connector: C, endpoint: Endpoint, name: Arc<str>, options: &BackendOptions) -> Self {
        let BackendOptions {
            restart_guard,
            replicas,
            ref health,
            ..
        } = *options;
        let options = ManagedOptions {
            restart_guard,
            replicas,
            health: Arc::clone(&health.server),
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
            let (first, connect, options) = (connect(options), connect.clone(), options.clone());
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

    /// Returns the instance for the runtime that is running here, with its index. Outside of a runtime, any that has a task
    /// will do.
    #[inline]
    fn instance(&self) -> (usize, Managed<C>) {
        let (here, mut state) = (self.runtime.here(), lock(&self.state));
        let index = match here {
            Some(here) => match state
                .instances
                .iter()
                .position(|it| is_same(it.here.as_ref(), &here))
            {
                Some(index) => index,
                None => {
                    let here: RuntimeId = Arc::new(here);
                    let index = state.assign(Arc::clone(&here), &self.new_connection);
                    if index == 0 {
                        self.first_runtime.get_or_init(|| here);
                    }
                    index
                }
            },
            None => state
                .instances
                .iter()
                .position(|it| it.connection.has_task())
                .unwrap_or(0),
        };
        (index, state.instances[index].connection.clone())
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
        let index = unused.unwrap_or(self.instances.len());
        if unused.is_none() {
            if self.is_closed || index >= MOST_RUNTIMES {
                return 0;
            }
            self.instances.push(Instance {
                here: None,
                connection: new_connection(),
            });
        }
        // Under the lock, so that another runtime does not find the same instance without a task.
        either!(self.instances[index].connection, it => it.start());
        self.instances[index].here = Some(here);
        index
    }
}

fn is_same<T: Eq + 'static>(known: Option<&RuntimeId>, here: &T) -> bool {
    known.and_then(|known| known.downcast_ref::<T>()) == Some(here)
}

impl<R: Runtime, C: Connect> Backend for PerRuntime<R, C> {
    #[inline]
    fn send(
        &self,
        now: Instant,
        request: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        let (id, index) = if self
            .runtime
            .here()
            .is_some_and(|it| is_same(self.first_runtime.get(), &it))
        {
            (
                either!(self.first, it => it.send(now, request, sink, options))?,
                0,
            )
        } else if request.is_script()
            && self.runtime.here().is_none()
            && lock(&self.state).instances.len() > 1
        {
            // A claim ends outside of any runtime. Its own runtime has to send that, because the others may not be running.
            return Err(request.into());
        } else {
            let (index, connection) = self.instance();
            (
                either!(connection, it => it.send(now, request, sink, options))?,
                index,
            )
        };
        Ok(RequestId(id.0 * MOST_RUNTIMES as u64 + index as u64))
    }

    fn send_and_wait(
        self: Arc<Self>,
        request: &Request,
    ) -> BoxFuture<'static, Result<Reply, Fault>> {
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

    fn handle_timeout(&self) {
        either!(self.instance().1, it => it.handle_timeout());
    }

    fn cancel(&self, RequestId(id): RequestId) {
        let (id, index) = (
            RequestId(id / MOST_RUNTIMES as u64),
            (id % MOST_RUNTIMES as u64) as usize,
        );
        let connection = lock(&self.state)
            .instances
            .get(index)
            .map(|it| it.connection.clone());
        connection.inspect(|connection| either!(connection, it => it.cancel(id)));
    }

    fn settled(&self) -> BoxFuture<'static, ()> {
        join_all(
            self.all()
                .iter()
                .map(|connection| either!(connection, it => Arc::clone(it).settled().boxed())),
        )
        .map(drop)
        .boxed()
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
        either!(self.instance().1, it => it.watch(key))
    }

    fn open(&self, key: &str) -> Option<BoxFuture<'static, Result<AnyConnection, Cause>>> {
        Some(match &self.first {
            Managed::Primary(primary) => primary.dial().map_ok(AnyConnection::new).boxed(),
            Managed::Cluster(cluster) => Arc::clone(cluster).connect_for(key.into()).boxed(),
        })
    }

    fn primaries(&self) -> Option<BoxFuture<'static, Result<Primaries, Cause>>> {
        let Managed::Cluster(cluster) = self.first.clone() else {
            return None;
        };
        Some(Box::pin(async move {
            let names = cluster.primaries().await?.into_iter();
            Ok(names
                .map(|name| {
                    (
                        Arc::clone(&name),
                        Arc::clone(&cluster).connect(Some(name)).boxed(),
                    )
                })
                .collect())
        }))
    }

    fn check(&self) -> BoxFuture<'static, Result<(), Cause>> {
        match &self.first {
            Managed::Primary(primary) => primary.check().boxed(),
            Managed::Cluster(_) => ready(Ok(())).boxed(),
        }
    }

    fn had_failover(&self, span: Duration) -> bool {
        self.all()
            .iter()
            .any(|it| matches!(it, Managed::Primary(it) if it.has_task() && it.had_failover(span)))
    }
}

/// How many runtimes have their own connections at the same time. Further ones share those of the first.
const MOST_RUNTIMES: usize = 1_024;
