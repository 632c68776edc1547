//! Gives each runtime of a process its own connections to a node.
//!
//! The sockets and the task of a node belong to one runtime. If several runtimes shared them, the end of that one would
//! fail the requests of all, and while it is not driven no other would get a reply.

use std::any::Any;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};
use redlock_core::{Cause, Fault, Instant, Reply};

use super::connection::{NodeConnection, Shards};
use crate::redis::io::AnyConnection;
use crate::redis::reply_to;
use crate::runtime::{Runtime, lock};
use crate::transport::{KeyWatch, NodeState, OpenReleases, ReplySink, Request, RequestId, SendOptions};

/// A node with an address, once for each runtime that uses it at the same time.
pub(super) struct PerRuntime<R> {
    runtime: R,
    /// The same as the first of the instances.
    first: Arc<dyn NodeConnection>,
    /// Identifies the runtime that got `first` before any other. Its requests need no lock.
    first_runtime: OnceLock<RuntimeId>,
    state: Mutex<State>,
}

struct State {
    /// None is removed, so an index stays valid. That of a runtime that has ended goes to the next new one.
    instances: Vec<Instance>,
    is_closed: bool,
}

struct Instance {
    /// Identifies its runtime.
    here: Option<RuntimeId>,
    connection: Arc<dyn NodeConnection>,
}

type RuntimeId = Arc<dyn Any + Send + Sync>;

impl<R: Runtime> PerRuntime<R> {
    pub(super) fn new(runtime: R, first: Arc<dyn NodeConnection>) -> Arc<Self> {
        let instances = vec![Instance { here: None, connection: Arc::clone(&first) }];
        let state = Mutex::new(State { instances, is_closed: false });
        Arc::new(Self { runtime, first, first_runtime: OnceLock::new(), state })
    }

    /// Returns the instance for the runtime that is running here, with its index. Outside of a runtime, any that has a task
    /// will do.
    #[inline]
    fn instance(&self) -> (usize, Arc<dyn NodeConnection>) {
        let (here, mut state) = (self.runtime.here(), lock(&self.state));
        let index = match here {
            Some(here) => match state.instances.iter().position(|it| is_same(it.here.as_ref(), &here)) {
                Some(index) => index,
                None => {
                    let here: RuntimeId = Arc::new(here);
                    let index = state.assign(Arc::clone(&here));
                    if index == 0 {
                        self.first_runtime.get_or_init(|| here);
                    }
                    index
                }
            },
            None => state.instances.iter().position(|it| it.connection.has_task()).unwrap_or(0),
        };
        (index, Arc::clone(&state.instances[index].connection))
    }

    fn all(&self) -> Vec<Arc<dyn NodeConnection>> {
        lock(&self.state).instances.iter().map(|it| Arc::clone(&it.connection)).collect()
    }

    fn with(&self, first: Option<Arc<dyn NodeConnection>>) -> Option<Arc<dyn NodeConnection>> {
        Some(Arc::new(Self::new(self.runtime.clone(), first?)))
    }
}

impl State {
    /// Gives an instance to the runtime that is running here, and returns its index.
    fn assign(&mut self, here: RuntimeId) -> usize {
        let unused = self.instances.iter().position(|instance| !instance.connection.has_task());
        let index = unused.unwrap_or(self.instances.len());
        if unused.is_none() {
            let may_add = !self.is_closed && index < MOST_RUNTIMES;
            let Some(connection) = self.instances[0].connection.with_own_connections().filter(|_| may_add)
            else {
                return 0;
            };
            self.instances.push(Instance { here: None, connection });
        }
        // Under the lock, so that another runtime does not find the same instance without a task.
        self.instances[index].connection.start();
        self.instances[index].here = Some(here);
        index
    }
}

fn is_same<T: Eq + 'static>(known: Option<&RuntimeId>, here: &T) -> bool {
    known.and_then(|known| known.downcast_ref::<T>()) == Some(here)
}

impl<R: Runtime> NodeConnection for Arc<PerRuntime<R>> {
    #[inline]
    fn send(
        &self,
        now: Instant,
        request: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        let (id, index) = if self.runtime.here().is_some_and(|it| is_same(self.first_runtime.get(), &it)) {
            (self.first.send(now, request, sink, options)?, 0)
        } else {
            let (index, connection) = self.instance();
            (connection.send(now, request, sink, options)?, index)
        };
        Ok(RequestId(id.0 * MOST_RUNTIMES as u64 + index as u64))
    }

    fn send_and_wait(&self, request: &Request) -> BoxFuture<'static, Result<Reply, Fault>> {
        let (this, request) = (Self::clone(self), request.clone());
        Box::pin(async move {
            let send = |request, sink, options| this.send(this.runtime.now(), request, sink, options);
            reply_to(request, send, |id| this.cancel(id)).await
        })
    }

    fn health(&self, now: Instant) -> (NodeState, Option<Arc<str>>) {
        // All instances share it.
        self.first.health(now)
    }

    fn handle_timeout(&self) {
        self.instance().1.handle_timeout();
    }

    fn cancel(&self, RequestId(id): RequestId) {
        let (id, index) = (RequestId(id / MOST_RUNTIMES as u64), (id % MOST_RUNTIMES as u64) as usize);
        let connection = lock(&self.state).instances.get(index).map(|it| Arc::clone(&it.connection));
        connection.inspect(|connection| connection.cancel(id));
    }

    fn settled(&self) -> BoxFuture<'static, ()> {
        join_all(self.all().iter().map(|connection| connection.settled())).map(drop).boxed()
    }

    fn open_releases(&self) -> OpenReleases {
        self.all().iter().map(|connection| connection.open_releases()).collect()
    }

    fn close(&self) {
        lock(&self.state).is_closed = true;
        self.all().iter().for_each(|connection| connection.close());
    }

    fn watch(&self, key: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        self.instance().1.watch(key)
    }

    fn guarded(&self, guard: Duration) -> Option<Arc<dyn NodeConnection>> {
        self.with(self.first.guarded(guard))
    }

    fn replicated(&self, replicas: u32) -> Option<Arc<dyn NodeConnection>> {
        self.with(self.first.replicated(replicas))
    }

    fn with_own_connections(&self) -> Option<Arc<dyn NodeConnection>> {
        self.with(self.first.with_own_connections())
    }

    fn open(&self, key: &str) -> Option<BoxFuture<'static, Result<AnyConnection, Cause>>> {
        self.first.open(key)
    }

    fn shards(&self) -> Option<&dyn Shards> {
        self.first.shards()
    }

    fn check(&self) -> BoxFuture<'static, Result<(), Cause>> {
        self.first.check()
    }

    fn had_failover(&self, span: Duration) -> bool {
        self.all().iter().any(|connection| connection.has_task() && connection.had_failover(span))
    }
}

/// How many runtimes have their own connections at the same time. Further ones share those of the first.
const MOST_RUNTIMES: usize = 1_024;
