//! Runs the requests of a back end that replies through futures: a user's connection or transport, or a server in memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{AbortHandle, Abortable, BoxFuture};
use redlock_core::{Fault, Instant, Quarantine, Reply};

use super::BackendOptions;
use super::health::Observer;
use crate::request::{NodeState, ReplySink, Request, RequestId, SendOptions};
use crate::runtime::{AnyRuntime, Runtime, fork, lock};

/// Runs each request in a task of its own, on the runtime of the caller.
pub(super) struct RequestTasks {
    order: Order,
    runtime: Option<AnyRuntime>,
    tasks: Arc<Mutex<Tasks>>,
    observer: Option<Arc<Observer>>,
}

/// What decides the order in which requests arrive at the server.
#[derive(PartialEq)]
pub(super) enum Order {
    /// The calls that make their futures.
    Calls,
    /// The first polls of their futures. Tasks start in any order, so the caller makes the first poll.
    FirstPolls,
}

/// Resolves to the reply to a request, however late.
pub(super) type ReplyFuture = BoxFuture<'static, Result<Reply, Fault>>;

#[derive(Default)]
struct Tasks {
    last_number: u64,
    running: BTreeMap<u64, AbortHandle>,
}

impl RequestTasks {
    pub(super) fn new(order: Order, options: &BackendOptions) -> Self {
        let (runtime, observer) = (options.runtime.clone(), options.health.observer.clone());
        Self {
            order,
            runtime,
            tasks: Arc::default(),
            observer,
        }
    }

    /// Sends a request, and lets the observer see what becomes of it. Its reply is not late before `reply_timeout`.
    fn send_observed(
        &self,
        request: &Request,
        now: Option<Instant>,
        reply_timeout: Duration,
        start: &dyn Fn(&Request) -> ReplyFuture,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static + use<> {
        let expected =
            self.observer
                .as_ref()
                .zip(self.runtime.as_ref())
                .and_then(|(observer, runtime)| {
                    observer.expect(
                        runtime,
                        now.unwrap_or_else(|| runtime.now()),
                        request.deadline,
                        reply_timeout,
                    )
                });
        let reply = start(request);
        async move {
            let reply = reply.await;
            if let Some(expected) = expected {
                expected.on_result(&reply);
            }
            reply
        }
    }

    /// Runs the future that `start` makes, and passes its result to `sink`. Returns the request if no runtime runs here.
    pub(super) fn send(
        &self,
        now: Instant,
        request: Request,
        sink: Arc<dyn ReplySink>,
        options: SendOptions,
        start: &dyn Fn(&Request) -> ReplyFuture,
    ) -> Result<RequestId, Box<Request>> {
        let Some(runtime) = &self.runtime else {
            return Err(request.into());
        };
        // The task is spawned first, because that shows whether there is a runtime here.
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
        let number = {
            let mut tasks = lock(&self.tasks);
            tasks.last_number += 1;
            let number = tasks.last_number;
            tasks.running.insert(number, abort);
            number
        };
        let (id, reply) = (
            request.id,
            self.send_observed(&request, Some(now), options.reply_timeout, start),
        );
        let (tasks, clock) = (Arc::clone(&self.tasks), runtime.clone());
        let mut call: BoxFuture<'static, ()> = Box::pin(async move {
            let reply = reply.await;
            if lock(&tasks).running.remove(&number).is_some() {
                sink.on_reply(clock.now(), id, reply);
            }
        });
        if self.order == Order::FirstPolls
            && call
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_ready()
        {
            return Ok(RequestId(number));
        }
        // If the runtime stops, the task is dropped, and the lease ends.
        let _ = sender.send(call);
        Ok(RequestId(number))
    }

    /// Returns the future that `start` makes, for the caller to poll. It needs no task.
    pub(super) fn send_and_wait(
        &self,
        request: &Request,
        start: &dyn Fn(&Request) -> ReplyFuture,
    ) -> ReplyFuture {
        let reply_timeout = request
            .details
            .as_ref()
            .map(|details| details.options.reply_timeout);
        Box::pin(self.send_observed(request, None, reply_timeout.unwrap_or_default(), start))
    }

    pub(super) fn state(&self, now: Instant, quarantine: Option<Quarantine>) -> NodeState {
        let state = self
            .observer
            .as_ref()
            .map(|observer| observer.state(now, quarantine));
        state.unwrap_or(NodeState::Unused)
    }

    pub(super) fn handle_timeout(&self) {
        if let (Some(observer), Some(runtime)) = (&self.observer, &self.runtime) {
            observer.handle_timeout(runtime.now());
        }
    }

    pub(super) fn cancel(&self, request: RequestId) {
        let task = lock(&self.tasks).running.remove(&request.0);
        if let Some(task) = task {
            task.abort();
        }
    }
}
