//! The handle of a node with an address.

use std::mem::DropGuard;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_channel::oneshot;
use redlock_core::{Cause, CommandId, Fault, Instant, Reply};

use super::node_task::{self, no_runtime};
use super::shared::{ManagedOptions, Router, Shared, Sink, deliver};
use crate::redis::connect::{DIAL_TIMEOUT, Progress, Purpose, QueryDial, within};
use crate::redis::endpoint::Endpoint;
use crate::redis::rules::pipeline::Entry;
use crate::redis::rules::{NodeKind, NodeMachine};
use crate::redis::socket::Connect;
use crate::request::{
    FailoverSign, HealthTracker, KeyWatch, OpenReleases, ReplySink, Request, RequestId, Role,
    SendOptions,
};
use crate::runtime::{lock, timeout};

/// One Redis server, or the primary that sentinels name. It connects at the first request, and
/// stays connected until it is closed, or dropped and has no pending releases. [`NodeMachine`] has
/// the rules.
pub(crate) struct ManagedConnection<R: Connect>(pub(super) Arc<Shared<R>>);

impl<R: Connect> ManagedConnection<R> {
    /// Makes a node without I/O. `name` is for logs and must not have credentials.
    pub(crate) fn new(
        runtime: R,
        endpoint: Endpoint,
        name: Arc<str>,
        options: ManagedOptions,
    ) -> Arc<Self> {
        let kind = match endpoint {
            Endpoint::Sentinel(_) => NodeKind::sentinel(),
            // The primaries of a cluster get their nodes from `for_shard`.
            Endpoint::Server(_) | Endpoint::Cluster(..) => NodeKind::Standalone,
        };

        let shared = Shared::new(runtime, endpoint, name, options, kind, None);
        Arc::new(Self(Arc::new(shared)))
    }

    pub(crate) fn health(&self) -> &HealthTracker {
        &self.0.options.health
    }

    /// Sends a request, whose reply goes to `sink`. Returns the request if there is no task, and no
    /// runtime here. An urgent release may have been written all the same.
    pub(crate) fn send(
        &self,
        now: Instant,
        request: Request,
        sink: Sink,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        let mut state = self.0.lock();
        if state.lacks_task() {
            state = node_task::start(&self.0, state);
            if state.task.is_none() {
                let last_connection = state.last_connection.clone();
                drop(state);

                let is_urgent_release = options.urgent && request.role == Role::Release;
                if is_urgent_release && let Some(connection) = last_connection {
                    connection.write(now, &request);
                }
                return Err(request.into());
            }
        }

        let id = state.machine.send(now, request, sink, options);

        // The caller writes if it can, which saves a switch to the node's task. If it is about to
        // send more, it leaves this request for the same batch.
        while !options.more_follows && state.machine.should_write_now() {
            state = self.0.write(state, now);
        }

        Shared::<R>::unlock(state, now);
        Ok(id)
    }

    pub(crate) fn cancel(&self, id: RequestId) {
        drop(self.0.input(|machine, _| machine.cancel(id)));
    }

    pub(crate) fn handle_timeout(&self) {
        self.0.handle_timeout();
    }

    pub(crate) fn is_dialling(&self) -> bool {
        let now = self.0.runtime.now();
        self.0.lock().machine.is_dialling_for_leases(now)
    }

    pub(crate) fn read_until(&self, now: Instant) -> Instant {
        self.0.lock().read_until(now)
    }

    /// Opens one more connection, for queries that must not delay a lease.
    ///
    /// The endpoint keeps how long each step of connecting took, so that the caller can explain a
    /// timeout, also after it has dropped this future.
    pub(crate) fn dial(
        &self,
    ) -> impl Future<Output = Result<R::Connection, Cause>> + Send + 'static + use<R> {
        let shared = Arc::clone(&self.0);
        async move {
            let Shared {
                runtime, endpoint, ..
            } = &*shared;
            let progress = Progress::default();
            let record = |dial| endpoint.settings().set_query_dial(dial);
            let steps = || progress.steps(runtime.now());
            let dropped = DropGuard::new((), |()| record(QueryDial::Unfinished(steps())));

            let connect = |attempt| async move {
                endpoint.connect(runtime, &attempt, Purpose::Requests).await
            };
            let connected = within(runtime, DIAL_TIMEOUT, &progress, connect).await;
            DropGuard::dismiss(dropped);

            // A failed dial is explained by its own cause.
            if connected.is_ok() {
                record(QueryDial::Connected(steps()));
            }
            connected
        }
    }

    /// Fails if the node has sentinels, and cannot ask all of them.
    pub(crate) fn check(
        &self,
    ) -> impl Future<Output = Result<(), Cause>> + Send + 'static + use<R> {
        let shared = Arc::clone(&self.0);
        async move {
            let Endpoint::Sentinel(sentinels) = &shared.endpoint else {
                return Ok(());
            };

            let deadline = shared.runtime.now().saturating_add(DIAL_TIMEOUT);
            sentinels.check(&shared.runtime, deadline).await
        }
    }

    /// Returns the most certain sign of a failover within the last `span`.
    pub(crate) fn failover_sign(&self, span: Duration) -> FailoverSign {
        let now = self.0.runtime.now();
        self.0.lock().machine.failover_sign(now, span)
    }

    /// Returns the releases that have no final reply.
    pub(crate) fn open_releases(&self) -> OpenReleases {
        self.0.lock().machine.open_releases()
    }

    /// Whether it has a task on any runtime.
    pub(crate) fn has_task(&self) -> bool {
        self.0.lock().task.is_some()
    }

    /// Starts its task on the runtime that is running here, unless it has one. That opens no
    /// connection to the server.
    pub(crate) fn start(&self) {
        let state = self.0.lock();
        if state.lacks_task() {
            drop(node_task::start(&self.0, state));
        }
    }

    /// Watches a key, unless there are too many watches.
    pub(crate) fn watch(&self, key: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        Some(Box::new(self.0.tracking.watch(key)?))
    }

    /// Ends the watches of the keys whose slots have moved to another primary.
    pub(crate) fn end_watches(&self, has_moved: impl Fn(&str) -> bool) {
        self.0.tracking.end_watches(has_moved);
    }

    /// Closes all connections for good. Requests in flight have an unknown result; those that wait
    /// and later ones are not executed.
    pub(crate) fn close(&self) {
        self.0.tracking.close();
        self.0.input(NodeMachine::close);

        // Dropping a connection may run foreign code, so that happens outside the lock.
        let last_connection = self.0.lock().last_connection.take();
        drop(last_connection);
    }

    /// Ends when no release has to be sent again, or when the node has been failing for
    /// [`WAIT_WHILE_DOWN`]: it may be back in a moment, but a node that is gone must not delay the
    /// end of a program.
    pub(crate) fn settled(&self) -> impl Future<Output = ()> + Send + 'static + use<R> {
        let shared = Arc::clone(&self.0);
        async move {
            // Pending releases do not wait for the end of a backoff.
            let mut last_up_at = shared.input(|machine, now| {
                if machine.has_pending_releases() {
                    machine.dial_now(now);
                }
                now
            });

            let is_settled = || {
                shared.input(|machine, now| {
                    if !machine.is_failing() {
                        last_up_at = now;
                    }
                    let is_gone = now.saturating_since(last_up_at) >= WAIT_WHILE_DOWN;
                    is_gone || !machine.has_pending_releases()
                })
            };
            timeout::poll_until(&shared.runtime, is_settled).await;
        }
    }
}

impl<R: Connect> Drop for ManagedConnection<R> {
    fn drop(&mut self) {
        self.0.lock().is_dropped = true;
        // An empty input wakes the task, so that it can end.
        self.0.input(|_, _| ());
    }
}

/// Sends a request, and resolves to its reply. Dropping the future cancels the request.
pub(crate) async fn reply_to(
    request: Request,
    send: impl FnOnce(Request, Sink, SendOptions) -> Result<RequestId, Box<Request>>,
    cancel: impl FnOnce(RequestId),
) -> Result<Reply, Fault> {
    let (sender, reply) = oneshot::channel();
    let sink = Arc::new(OneReply(Mutex::new(Some(sender))));
    let options = request.options();
    let id = send(request, sink, options).map_err(|_| Fault::NotExecuted(no_runtime()))?;

    let cancel = DropGuard::new(id, cancel);
    let reply = reply.await;
    DropGuard::dismiss(cancel);

    reply.unwrap_or_else(|_| Err(Fault::Unknown(no_runtime())))
}

struct OneReply(Mutex<Option<oneshot::Sender<Result<Reply, Fault>>>>);

impl ReplySink for OneReply {
    fn on_reply(self: Arc<Self>, _: Instant, _: CommandId, reply: Result<Reply, Fault>) -> usize {
        let sender = lock(&self.0).take();
        usize::from(sender.is_some_and(|sender| sender.send(reply).is_ok()))
    }
}

/// How long closing waits for a node that is down.
const WAIT_WHILE_DOWN: Duration = Duration::from_secs(1);

impl<R: Connect> ManagedConnection<R> {
    /// Returns a node with the same settings for a primary of a cluster.
    pub(crate) fn for_shard(
        &self,
        endpoint: Endpoint,
        name: Arc<str>,
        router: Weak<dyn Router>,
        last_id: Arc<AtomicU64>,
        health: Arc<HealthTracker>,
    ) -> Arc<Self> {
        let options = ManagedOptions {
            health,
            ..self.0.options.clone()
        };
        let kind = NodeKind::shard(last_id);
        let runtime = self.0.runtime.clone();
        let shared = Shared::new(runtime, endpoint, name, options, kind, Some(router));
        Arc::new(Self(Arc::new(shared)))
    }

    pub(crate) fn runtime(&self) -> &R {
        &self.0.runtime
    }

    /// Passes an input to the machine, and delivers its replies.
    pub(crate) fn input<T>(&self, input: impl FnOnce(&mut NodeMachine<Sink>, Instant) -> T) -> T {
        self.0.input(input)
    }

    /// Whether any request is not at its end. Delivers no replies, so the caller may hold a lock.
    pub(crate) fn has_requests(&self) -> bool {
        self.0.lock().machine.has_requests()
    }

    /// Sends a read only to learn whether the server replies.
    pub(crate) fn ping(&self, read: &Request) {
        self.start();
        if self.has_task() {
            self.0.input(|machine, now| machine.ping(now, read));
        }
    }

    /// Takes a request from the node of another primary. Fails it if there is no runtime for a
    /// task.
    pub(crate) fn adopt(&self, entry: Entry<Sink>) {
        let now = self.0.runtime.now();
        let mut state = self.0.lock();
        if state.lacks_task() {
            state = node_task::start(&self.0, state);
            if state.task.is_none() {
                drop(state);
                let ended = entry.end_try(Err(Fault::NotExecuted(no_runtime())));
                if let Some(reply) = ended.finish() {
                    deliver(now, reply);
                }
                return;
            }
        }

        state.machine.adopt(now, entry);
        Shared::<R>::unlock(state, now);
    }
}
