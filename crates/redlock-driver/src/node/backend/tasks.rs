//! Runs the requests of a back end that replies through futures: a user's connection or transport,
//! or a server in memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{AbortHandle, Abortable, BoxFuture};
use redlock_core::{CommandId, Fault, Instant, Problem, Quarantine, Reply};

use super::health::Observer;
use super::{Backend, BackendOptions, ReplyFuture, Services};
use crate::request::{
    LeftoverReleases, NodeState, ReplySink, ReplyTime, Request, RequestId, Role, SendOptions,
};
use crate::runtime::{AnyRuntime, Runtime, fork, lock};

/// Runs each request in a task of its own, on the runtime of the caller.
pub(in crate::node) struct RequestTasks {
    target: Box<dyn Target>,
    destination: Destination,
    runtime: Option<AnyRuntime>,
    tasks: Arc<Mutex<Tasks>>,
    observer: Arc<Observer>,
    leftovers: Arc<LeftoverReleases>,
}

/// Makes a future for each request.
pub(super) trait Target: Services {
    fn start(&self, request: &Request) -> ReplyFuture;

    /// Returns what the long restart guard knows, if the target applies it.
    fn quarantine(&self) -> Option<Quarantine> {
        None
    }
}

/// Where the requests go.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Destination {
    /// A server in memory gets a request at the call that makes its future. The others get it at
    /// the first poll.
    Memory,
    /// A user's connection has a task of its own, so its results take several turns of the runtime.
    Connection,
    /// On etcd, a result takes several turns too, however fast the server is.
    Etcd,
    OtherTransport,
}

#[derive(Default)]
struct Tasks {
    last_number: u64,
    running: BTreeMap<u64, AbortHandle>,
}

impl Tasks {
    /// Adds a task, and returns its number.
    fn insert(&mut self, abort: AbortHandle) -> u64 {
        self.last_number += 1;
        self.running.insert(self.last_number, abort);
        self.last_number
    }
}

impl RequestTasks {
    pub(super) fn new(
        target: Box<dyn Target>,
        destination: Destination,
        options: &BackendOptions,
    ) -> Self {
        Self {
            target,
            destination,
            runtime: options.runtime.clone(),
            tasks: Arc::default(),
            observer: Arc::clone(&options.health.observer),
            leftovers: Arc::clone(&options.leftovers),
        }
    }

    /// Sends a request, and lets the observer derive the node's health from its result. Its reply
    /// is not late before `reply_timeout`.
    fn send_observed(
        &self,
        request: &Request,
        now: Option<Instant>,
        reply_timeout: Duration,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static + use<> {
        let mut expected = None;
        if let Some(runtime) = &self.runtime {
            let now = now.unwrap_or_else(|| runtime.now());
            let deadline = request.deadline;
            expected = self.observer.expect(runtime, now, deadline, reply_timeout);
        }

        let reply = self.target.start(request);
        let is_etcd = self.destination == Destination::Etcd;
        let is_connection = self.destination == Destination::Connection;
        // Only `send` passes the time. Other futures may be polled where the runtime has no timers.
        let allows_turns = is_etcd || (is_connection && now.is_some());
        let is_release = request.role == Role::Release;
        async move {
            let reply = match &mut expected {
                Some(expected) if allows_turns => expected.allow_turns(reply).await,
                _ => reply.await,
            };

            // etcd's transport gives this reply by itself if it has not sent the acquire.
            let may_be_local = is_etcd && is_release && reply == Ok(Reply::Int(0));
            if let Some(expected) = expected
                && !may_be_local
            {
                expected.on_result(&reply);
            }
            reply
        }
    }
}

impl Backend for RequestTasks {
    /// Runs the future of the target, and passes its result to `sink`. Returns the request if no
    /// runtime runs here.
    fn send(
        &self,
        now: Instant,
        request: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        let Some(runtime) = &self.runtime else {
            return Err(request.into());
        };

        // The task is spawned first, because that shows whether there is a runtime here. It gets
        // the call through a channel afterwards.
        let (sender, receiver) = oneshot::channel::<BoxFuture<'static, ()>>();
        let (abort, registration) = AbortHandle::new_pair();
        let task = async move {
            if let Ok(call) = receiver.await {
                let _ = Abortable::new(call, registration).await;
            }
        };
        if fork::spawn(runtime, task).is_err() {
            return Err(request.into());
        }
        let number = lock(&self.tasks).insert(abort);

        let reply = self.send_observed(&request, Some(now), options.reply_timeout);
        let running = RunningRequest {
            number,
            id: request.id,
            release: (request.role == Role::Release).then_some(request),
            sink: Some(sink),
            runtime: runtime.clone(),
            tasks: Arc::clone(&self.tasks),
            leftovers: Arc::clone(&self.leftovers),
        };
        let mut call: BoxFuture<'static, ()> = Box::pin(async move {
            let reply = reply.await;
            running.finish(reply);
        });

        // Tasks start in any order, so the first poll happens here. The task then polls again, with
        // its own waker.
        if self.destination != Destination::Memory {
            let first_poll = call.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            if first_poll.is_ready() {
                return Ok(RequestId(number));
            }
        }

        // If the runtime stops, the call is dropped, which fails the request.
        let _ = sender.send(call);
        Ok(RequestId(number))
    }

    /// Returns the future of the target, for the caller to poll. It needs no task.
    fn send_and_wait(self: Arc<Self>, request: &Request) -> ReplyFuture {
        Box::pin(self.send_observed(request, None, request.options().reply_timeout))
    }

    fn health(&self, now: Instant) -> (NodeState, Option<Arc<str>>) {
        (self.observer.state(now, self.target.quarantine()), None)
    }

    fn reply_time(&self) -> Option<ReplyTime> {
        self.observer.reply_time()
    }

    fn handle_timeout(&self) {
        if let Some(runtime) = &self.runtime {
            self.observer.handle_timeout(runtime.now());
        }
    }

    fn cancel(&self, request: RequestId) {
        let task = lock(&self.tasks).running.remove(&request.0);
        if let Some(task) = task {
            task.abort();
        }
    }

    fn services(&self) -> &dyn Services {
        &*self.target
    }
}

/// A request in its task. If the runtime drops the task, the request fails.
struct RunningRequest {
    number: u64,
    id: CommandId,
    /// The request itself, if it is a release.
    release: Option<Request>,
    sink: Option<Arc<dyn ReplySink>>,
    runtime: AnyRuntime,
    tasks: Arc<Mutex<Tasks>>,
    leftovers: Arc<LeftoverReleases>,
}

impl RunningRequest {
    fn finish(mut self, reply: Result<Reply, Fault>) {
        if let Some(sink) = self.take_sink() {
            sink.on_reply(self.runtime.now(), self.id, reply);
        }
    }

    /// Ends the request. Returns `None` if it has ended before, or was cancelled.
    fn take_sink(&mut self) -> Option<Arc<dyn ReplySink>> {
        let sink = self.sink.take()?;
        let entry = lock(&self.tasks).running.remove(&self.number);
        entry.map(|_| sink)
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        let Some(sink) = self.take_sink() else { return };
        if let Some(release) = self.release.take() {
            self.leftovers.add(release);
        }

        // If a user's transport has panicked, the request runs into its timeout. A reply could call
        // the transport again, and a second panic would abort the process.
        if !std::thread::panicking() {
            let fault = Fault::Unknown(Problem::NoRuntime.cause());
            sink.on_reply(self.runtime.now(), self.id, Err(fault));
        }
    }
}
