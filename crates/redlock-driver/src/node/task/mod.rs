//! Sends commands to nodes that reply through a future: a user's connection or transport, or a server in memory.

mod in_memory;
mod observer;
mod user_transport;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{AbortHandle, Abortable, BoxFuture};
use futures_util::stream::BoxStream;
use redlock_core::{Cause, Fault, Instant, Quarantine, Reply};

pub(super) use self::in_memory::InMemory;
use self::observer::Observer;
pub(super) use self::user_transport::UserTransport;
use super::connection::NodeConnection;
use crate::redis::io::AnyConnection;
use crate::redis::{Connection, UnmanagedConnection};
use crate::runtime::{AnyRuntime, Runtime, fork, lock};
use crate::transport::{
    KeyWatch, NodeFeatures, NodeState, OpenReleases, ReplySink, Request, RequestId, SendOptions,
};

/// A node that replies to a command through a future.
pub(super) trait FutureNode: Send + Sync + 'static {
    /// Sends a command when the future is first polled, and resolves to the reply, however late.
    fn send(&self, command: &Request) -> BoxFuture<'static, Result<Reply, Fault>>;

    fn features(&self) -> NodeFeatures {
        NodeFeatures { is_managed: false, ..NodeFeatures::REDIS }
    }

    /// Whether commands arrive in the order in which their futures are first polled. Otherwise they arrive in the order
    /// of the calls of `send`.
    fn is_ordered_by_polls(&self) -> bool {
        true
    }

    /// Returns this node for a manager on this runtime, or `None` if it needs no change.
    fn on(&self, _: &AnyRuntime) -> Option<Arc<dyn FutureNode>> {
        None
    }

    fn settled(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }

    fn watch(&self, _: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        None
    }

    fn join_line(&self, _: &Arc<str>) -> Option<BoxStream<'static, bool>> {
        None
    }

    fn guarded(&self, _: Duration) -> Option<Arc<dyn FutureNode>> {
        None
    }

    /// What its restart guard knows of the server.
    fn quarantine(&self) -> Option<Quarantine> {
        None
    }

    /// Whether the node accepts `replicas` without having any, so that tests can use the settings of production.
    fn ignores_replicas(&self) -> bool {
        false
    }

    /// The connection of the user, if there is one.
    fn connection(&self) -> Option<AnyConnection> {
        None
    }

    fn check(&self) -> BoxFuture<'static, Result<(), Cause>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn open_releases(&self) -> OpenReleases {
        OpenReleases::default()
    }

    fn close(&self) {}
}

/// Runs each command of a node in a task of its own, on the runtime of the caller.
pub(super) struct TaskNode {
    node: Arc<dyn FutureNode>,
    /// `None` until the node belongs to a manager.
    runtime: Option<AnyRuntime>,
    tasks: Arc<Mutex<Tasks>>,
    /// `None` if another node sees the replies.
    observer: Option<Arc<Observer>>,
}

#[derive(Default)]
struct Tasks {
    last_number: u64,
    running: BTreeMap<u64, AbortHandle>,
}

impl TaskNode {
    /// Makes a node. With a name, it keeps track of its health, and logs the changes.
    pub(super) fn new(name: Option<Arc<str>>, node: impl FutureNode) -> Self {
        Self { node: Arc::new(node), runtime: None, tasks: Arc::default(), observer: name.map(Observer::new) }
    }

    fn with(&self, node: Arc<dyn FutureNode>, runtime: Option<AnyRuntime>) -> Arc<dyn NodeConnection> {
        // The node of a manager shares its health with those of its queues. Other managers may have other clocks and guards.
        let is_shared = self.runtime.is_some();
        let observer = self.observer.as_ref().map(|it| if is_shared { Arc::clone(it) } else { it.unused() });
        Arc::new(Self { node, runtime, tasks: Arc::default(), observer })
    }

    /// Sends a command, and lets the observer see what becomes of it. The node has `reply_timeout` at least.
    fn send_observed(
        &self,
        command: &Request,
        now: Option<Instant>,
        reply_timeout: Duration,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static + use<> {
        let expected = self.observer.as_ref().zip(self.runtime.as_ref()).and_then(|(observer, runtime)| {
            observer.expect(runtime, now.unwrap_or_else(|| runtime.now()), command.deadline, reply_timeout)
        });
        let reply = self.node.send(command);
        async move {
            let reply = reply.await;
            if let Some(expected) = expected {
                expected.on_result(&reply);
            }
            reply
        }
    }
}

impl NodeConnection for TaskNode {
    fn send(
        &self,
        now: Instant,
        command: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        let Some(runtime) = &self.runtime else { return Err(command.into()) };
        // The task is spawned first, because that shows whether there is a runtime here.
        let (sender, receiver) = oneshot::channel::<BoxFuture<'static, ()>>();
        let (abort, registration) = AbortHandle::new_pair();
        let task = async move {
            if let Ok(call) = receiver.await {
                let _ = Abortable::new(call, registration).await;
            }
        };
        if fork::spawn(runtime, task).is_err() {
            return Err(command.into());
        }
        let number = {
            let mut tasks = lock(&self.tasks);
            tasks.last_number += 1;
            let number = tasks.last_number;
            tasks.running.insert(number, abort);
            number
        };
        let (id, reply) = (command.id, self.send_observed(&command, Some(now), options.reply_timeout));
        let (tasks, clock) = (Arc::clone(&self.tasks), runtime.clone());
        let mut call: BoxFuture<'static, ()> = Box::pin(async move {
            let reply = reply.await;
            if lock(&tasks).running.remove(&number).is_some() {
                sink.on_reply(clock.now(), id, reply);
            }
        });
        if self.node.is_ordered_by_polls()
            && call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
        {
            return Ok(RequestId(number));
        }
        // If the runtime stops, the task is dropped, and the lease ends.
        let _ = sender.send(call);
        Ok(RequestId(number))
    }

    fn send_and_wait(&self, command: &Request) -> BoxFuture<'static, Result<Reply, Fault>> {
        let reply_timeout = command.details.as_ref().map(|details| details.options.reply_timeout);
        Box::pin(self.send_observed(command, None, reply_timeout.unwrap_or_default()))
    }

    fn features(&self) -> NodeFeatures {
        self.node.features()
    }

    fn health(&self, now: Instant) -> (NodeState, Option<Arc<str>>) {
        let state = self.observer.as_ref().map(|observer| observer.state(now, self.node.quarantine()));
        (state.unwrap_or(NodeState::Unused), None)
    }

    fn handle_timeout(&self) {
        if let (Some(observer), Some(runtime)) = (&self.observer, &self.runtime) {
            observer.handle_timeout(runtime.now());
        }
    }

    fn cancel(&self, request: RequestId) {
        let task = lock(&self.tasks).running.remove(&request.0);
        if let Some(task) = task {
            task.abort();
        }
    }

    fn settled(&self) -> BoxFuture<'static, ()> {
        self.node.settled()
    }

    fn open_releases(&self) -> OpenReleases {
        self.node.open_releases()
    }

    fn close(&self) {
        self.node.close();
    }

    fn watch(&self, key: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        self.node.watch(key)
    }

    fn join_line(&self, key: &Arc<str>) -> Option<BoxStream<'static, bool>> {
        self.node.join_line(key)
    }

    fn on(&self, runtime: &AnyRuntime) -> Option<Arc<dyn NodeConnection>> {
        let node = self.node.on(runtime).unwrap_or_else(|| Arc::clone(&self.node));
        Some(self.with(node, Some(runtime.clone())))
    }

    fn guarded(&self, guard: Duration) -> Option<Arc<dyn NodeConnection>> {
        Some(self.with(self.node.guarded(guard)?, self.runtime.clone()))
    }

    fn replicated(&self, _: u32) -> Option<Arc<dyn NodeConnection>> {
        self.node.ignores_replicas().then(|| self.with(Arc::clone(&self.node), self.runtime.clone()))
    }

    fn open(&self, _: &str) -> Option<BoxFuture<'static, Result<AnyConnection, Cause>>> {
        Some(Box::pin(std::future::ready(Ok(self.node.connection()?))))
    }

    fn check(&self) -> BoxFuture<'static, Result<(), Cause>> {
        self.node.check()
    }
}

impl<C: Connection> FutureNode for Arc<UnmanagedConnection<C>> {
    fn send(&self, request: &Request) -> BoxFuture<'static, Result<Reply, Fault>> {
        Box::pin(UnmanagedConnection::send(self, request))
    }

    fn on(&self, runtime: &AnyRuntime) -> Option<Arc<dyn FutureNode>> {
        Some(Arc::new(UnmanagedConnection::new(self.connection.clone(), Some(runtime.clone()))))
    }

    fn settled(&self) -> BoxFuture<'static, ()> {
        Box::pin(UnmanagedConnection::settled(Self::clone(self)))
    }

    fn connection(&self) -> Option<AnyConnection> {
        Some(AnyConnection::new(self.connection.clone()))
    }

    fn open_releases(&self) -> OpenReleases {
        UnmanagedConnection::open_releases(self)
    }

    fn close(&self) {
        UnmanagedConnection::close(self);
    }
}
