//! Lets the calls of a queue wait for room, in order, for as long as the server replies to those in flight.
//!
//! One task for each runtime sends them while there are any. So a caller that is not polled holds up no other, and a call
//! that waits costs neither a task nor a timer.

use std::any::Any;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;
use std::{fmt, mem};

use futures_channel::oneshot;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use redlock_core::{Cause, CauseKind, Fault, Instant, Reply};

use super::batch_rules::{CallBatch, CallReply, QueueCall, share};
use super::in_flight_rules::{LinkEstimate, Window};
use super::script::ScriptCall;
use crate::node::Node;
use crate::request::Request;
use crate::runtime::{OnDrop, Runtime, fork, lock, timeout};

/// The calls of one queue that are not sent yet.
#[derive(Default)]
pub(super) struct QueueCalls(Mutex<Backlogs>);

#[derive(Default)]
struct Backlogs {
    list: Vec<Arc<Backlog>>,
    /// What the last task has learned, for the next one.
    link: LinkEstimate,
    /// The last task had several calls at once.
    is_crowded: bool,
}

/// The calls that wait on one runtime.
struct Backlog {
    here: Option<Box<dyn Any + Send + Sync>>,
    /// The calls, and the waker of their task.
    waiting: Mutex<(VecDeque<QueueCall>, Option<Waker>)>,
}

impl QueueCalls {
    /// Adds a call. The receiver is cancelled if no runtime runs here.
    pub(super) fn add<R: Runtime>(
        self: &Arc<Self>,
        runtime: &R,
        node: &Node,
        script: ScriptCall,
        items: Vec<[Vec<u8>; 2]>,
    ) -> oneshot::Receiver<CallReply> {
        let (here, (result, receiver)) = (runtime.here(), oneshot::channel());
        let call = QueueCall {
            script,
            items,
            begun: runtime.now(),
            result,
        };
        let mut all = lock(&self.0);
        if let Some(backlog) = all
            .list
            .iter()
            .find(|backlog| is_same(backlog.here.as_deref(), here.as_ref()))
        {
            let mut waiting = lock(&backlog.waiting);
            waiting.0.push_back(call);
            let waker = waiting.1.take();
            drop(waiting);
            drop(all);
            waker.into_iter().for_each(Waker::wake);
            return receiver;
        }
        let waiting = Mutex::new(([call].into(), None));
        let backlog = Arc::new(Backlog {
            here: here.map(|here| Box::new(here) as _),
            waiting,
        });
        all.list.push(Arc::clone(&backlog));
        drop(all);
        // A runtime that stops drops the task, and with it the calls.
        let (calls, own) = (Arc::clone(self), Arc::clone(&backlog));
        let remove = OnDrop::new(move || {
            lock(&calls.0)
                .list
                .retain(|other| !Arc::ptr_eq(other, &own));
        });
        let (calls, clock, node) = (Arc::clone(self), runtime.clone(), node.clone());
        let _ = fork::spawn(runtime, async move {
            calls.send_all(&backlog, &clock, &node).await;
            drop(remove);
        });
        receiver
    }

    async fn send_all(&self, backlog: &Arc<Backlog>, runtime: &impl Runtime, node: &Node) {
        let Backlogs {
            link,
            mut is_crowded,
            ..
        } = *lock(&self.0);
        let (mut window, mut in_flight, mut replied_at) =
            (Window::new(link), FuturesUnordered::new(), None);
        // `calls` counts those in `in_flight` and in `ended`.
        let (mut ended, mut calls, mut has_yielded) = (VecDeque::new(), 0, false);
        poll_fn(|cx| {
            let mut waiting = lock(&backlog.waiting);
            // Among several callers, the others run first: they may have more to add. A lone call is sent at once.
            has_yielded = !has_yielded && (is_crowded || calls > 0) && !waiting.0.is_empty();
            if has_yielded {
                drop(waiting);
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let share = share(calls + waiting.0.len());
            while let Some(batch) = CallBatch::take(&mut waiting.0, &mut window, share) {
                calls += batch.calls();
                is_crowded = calls > 1;
                in_flight.push(send(batch, runtime, node));
            }
            // If calls wait, the next one that ends wakes the task.
            let is_full = !waiting.0.is_empty();
            waiting.1 = (!is_full).then(|| cx.waker().clone());
            drop(waiting);
            while let Poll::Ready(Some((batch, sent_at, reply))) = in_flight.poll_next_unpin(cx) {
                let now = runtime.now();
                let took = now.saturating_since(sent_at);
                match reply.as_ref().map_err(Fault::cause) {
                    Ok(_) => {
                        window.link.on_reply(batch.flight, took);
                        replied_at = Some(now);
                    }
                    // Slow failures, one window after the other, would keep the last call waiting for many timeouts.
                    Err(cause)
                        if cause.kind() == CauseKind::Timeout || took >= batch.timeout / 4 =>
                    {
                        window.link = LinkEstimate::default();
                        if replied_at <= Some(sent_at) {
                            backlog.fail_late(now, cause);
                        }
                    }
                    Err(_) => {}
                }
                window.free(batch.flight);
                ended.push_back((batch, reply));
            }
            // What the first callers add next is sent before the others are woken.
            let before = calls;
            while before - calls < share / 2
                && let Some((batch, reply)) = ended.pop_front()
            {
                calls -= batch.calls();
                batch.finish(reply);
            }
            has_yielded = calls < before && (is_crowded || is_full || !ended.is_empty());
            if has_yielded {
                cx.waker().wake_by_ref();
            } else if calls == 0 && self.remove_if_empty(backlog, window.link, is_crowded) {
                return Poll::Ready(());
            }
            Poll::Pending
        })
        .await;
    }

    /// Returns false if a call has come meanwhile.
    fn remove_if_empty(
        &self,
        backlog: &Arc<Backlog>,
        link: LinkEstimate,
        is_crowded: bool,
    ) -> bool {
        let mut all = lock(&self.0);
        let is_empty = lock(&backlog.waiting).0.is_empty();
        all.list
            .retain(|other| !is_empty || !Arc::ptr_eq(other, backlog));
        (all.link, all.is_crowded) = (link, is_crowded);
        is_empty
    }
}

impl Backlog {
    /// Fails the calls that have waited for their timeout, because the server has stopped replying.
    fn fail_late(&self, now: Instant, cause: &Cause) {
        let late = {
            let waiting = &mut lock(&self.waiting).0;
            let count = waiting
                .iter()
                .take_while(|call| now.saturating_since(call.begun) >= call.script.timeout)
                .count();
            let young = waiting.split_off(count);
            mem::replace(waiting, young)
        };
        // A caller may have gone away.
        late.into_iter().for_each(|call| {
            _ = call
                .result
                .send((call.items.len(), Err(Fault::NotExecuted(cause.clone()))));
        });
    }
}

/// Sends a batch, and returns it with the time of that and its reply. It goes on if its callers go away, because its bytes
/// are on the link until then.
async fn send(
    mut batch: CallBatch,
    runtime: &impl Runtime,
    node: &Node,
) -> (CallBatch, Instant, Result<Reply, Fault>) {
    let sent_at = runtime.now();
    let reply = ask(runtime, node, &mut batch.request, batch.timeout).await;
    let key = &batch.request.key;
    let reply = reply.map_err(|fault| match fault {
        Fault::NotExecuted(cause) => Fault::NotExecuted(node.explain_timeout(Some(key), cause)),
        Fault::Unknown(cause) => Fault::Unknown(node.explain_timeout(Some(key), cause)),
    });
    (batch, sent_at, reply)
}

/// Returns the reply to a request, or fails when the process has run for `limit`.
///
/// A program that begins 100,000 calls at once is busy with that for longer than a timeout, while the task of the node
/// does not run. So the limit is waited for in four steps, and a step whose timer fires late uses up half of the limit at
/// most.
async fn ask(
    runtime: &impl Runtime,
    node: &Node,
    request: &mut Request,
    limit: Duration,
) -> Result<Reply, Fault> {
    let (mut left, mut now) = (limit, runtime.now());
    let mut count_time = |left: &mut Duration| {
        let before = mem::replace(&mut now, runtime.now());
        *left = left.saturating_sub(now.saturating_since(before).min(limit / 2));
    };
    loop {
        request.deadline = runtime.now().saturating_add(left);
        let mut reply = pin!(node.send_and_wait(request));
        let result = loop {
            let tick = runtime.now().saturating_add(left.min(limit / 4));
            let result = timeout::timeout_at(runtime, tick, &mut reply).await;
            count_time(&mut left);
            match result {
                Some(result) => break result,
                None if left.is_zero() => {
                    node.handle_timeout();
                    return reply
                        .now_or_never()
                        .unwrap_or(Err(Fault::Unknown(Cause::new(CauseKind::Timeout))));
                }
                None => {}
            }
        };
        // The node's deadline also counts time in which the process did not run, and claims may have filled its room. In
        // both cases the call was not sent, so it is offered again.
        let may_repeat = matches!(&result, Err(Fault::NotExecuted(cause))
            if matches!(cause.kind(), CauseKind::Timeout | CauseKind::Overloaded));
        if !may_repeat || left <= PAUSE {
            return result;
        }
        timeout::sleep(runtime, PAUSE).await;
        count_time(&mut left);
    }
}

fn is_same<T: Eq + 'static>(known: Option<&(dyn Any + Send + Sync)>, here: Option<&T>) -> bool {
    known.and_then(<dyn Any + Send + Sync>::downcast_ref) == here
}

impl fmt::Debug for QueueCalls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Calls").finish_non_exhaustive()
    }
}

/// The pause before a call is offered again to a node that has not sent it.
const PAUSE: Duration = Duration::from_millis(10);
