//! Lets the calls of a queue wait for room, in order, for as long as the server replies to those in
//! flight.
//!
//! One task for each runtime sends them while there are any. So a caller that is not polled holds
//! up no other, and a call that waits costs neither a task nor a timer.
//!
//! A call waits in the *backlog* of its runtime until the [`Window`] of bytes in flight has room.
//! It is then sent in a *batch*: one script for several calls.
//!
//! The callers bound the backlog, because each waits for its call. A full backlog must not refuse
//! calls: a stream of adds replaces each refused one at once, and so would lose most of its items.

use std::any::Any;
use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::mem::{self, DropGuard};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

use futures_channel::oneshot;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use redlock_core::{Cause, CauseKind, Fault, Instant, NodePause};

use super::batch_rules::{CallBatch, CallReply, IdAndPayload, QueueCall, max_calls_per_batch};
use super::in_flight_rules::{LinkEstimate, Window};
use super::script::ScriptCall;
use super::send::{EndedBatch, Sent, confirm, send_batch};
use crate::node::Node;
use crate::request::FailoverSign;
use crate::runtime::{Runtime, fork, lock};

/// The calls of one queue that are not sent yet.
#[derive(Default)]
pub(super) struct QueueCalls(Mutex<Backlogs>);

#[derive(Default)]
struct Backlogs {
    /// One for each task that runs.
    list: Vec<Arc<Backlog>>,
    /// What the last task has learned, for the next one.
    link: LinkEstimate,
    /// The last task had several calls at once.
    has_several_callers: bool,
}

/// The calls that wait on one runtime.
struct Backlog {
    /// What [`Runtime::here`] returns on that runtime.
    here: Option<Box<dyn Any + Send + Sync>>,
    waiting: Mutex<WaitingCalls>,
}

struct WaitingCalls {
    calls: VecDeque<QueueCall>,
    /// Wakes the task, if it has room for a further call.
    waker: Option<Waker>,
}

/// The batches that one task has sent, until their callers have the replies.
struct SentBatches {
    window: Window,
    /// The batches whose callers are not woken yet, although they have a reply or have failed.
    ended: VecDeque<EndedBatch>,
    /// How many calls are in flight or in `ended`.
    open_calls: usize,
    /// More than one call was open when the last batch was sent.
    has_several_callers: bool,
    last_reply_at: Option<Instant>,
}

impl QueueCalls {
    /// Adds a call. The receiver is cancelled if no runtime runs here.
    pub(super) fn add<R: Runtime>(
        self: &Arc<Self>,
        runtime: &R,
        node: &Node,
        script: ScriptCall,
        items: Vec<IdAndPayload>,
    ) -> oneshot::Receiver<CallReply> {
        let here = runtime.here();
        let (result, receiver) = oneshot::channel();
        let call = QueueCall {
            script,
            items,
            begun: runtime.now(),
            result,
        };

        let mut all = lock(&self.0);
        if let Some(backlog) = all.list.iter().find(|other| other.is_on(here.as_ref())) {
            let waker = backlog.push(call);
            drop(all);

            if let Some(waker) = waker {
                waker.wake();
            }
        } else {
            let backlog = Arc::new(Backlog::new(here, call));
            all.list.push(Arc::clone(&backlog));
            drop(all);

            self.spawn_task(backlog, runtime, node.clone());
        }

        receiver
    }

    /// Spawns the task that sends the calls of a new backlog.
    #[inline(never)]
    fn spawn_task(self: &Arc<Self>, backlog: Arc<Backlog>, runtime: &impl Runtime, node: Node) {
        // A runtime that stops drops the task. Removing the backlog then cancels its calls.
        let remove_backlog = {
            let calls = Arc::clone(self);
            DropGuard::new(Arc::clone(&backlog), move |backlog| {
                lock(&calls.0).remove(&backlog);
            })
        };

        let calls = Arc::clone(self);
        let task_runtime = runtime.clone();
        let _ = fork::spawn(runtime, async move {
            calls.send_all(&backlog, &task_runtime, &node).await;
            drop(remove_backlog);
        });
    }

    /// Sends the calls of a backlog and delivers their replies, until none is left.
    async fn send_all(&self, backlog: &Arc<Backlog>, runtime: &impl Runtime, node: &Node) {
        let mut in_flight = FuturesUnordered::new();
        let mut waiting_for_replicas = FuturesUnordered::new();
        let mut sent = SentBatches::new(&lock(&self.0));
        // The last poll has ended by letting the callers run.
        let mut has_yielded = false;

        poll_fn(|cx| {
            // Among several callers, the task yields once before it sends, because the others may
            // have more to add. A lone call is sent at once.
            let mut waiting = lock(&backlog.waiting);
            let batch_may_grow = sent.expects_more_calls() && !waiting.calls.is_empty();
            if batch_may_grow && !has_yielded {
                drop(waiting);
                has_yielded = true;
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }

            let max_calls = max_calls_per_batch(sent.open_calls + waiting.calls.len());
            while let Some(batch) = sent.take_batch(&mut waiting.calls, max_calls) {
                in_flight.push(send_batch(batch, runtime, node));
            }

            // If the window is full, a new call need not wake the task. The next reply does.
            let is_full = !waiting.calls.is_empty();
            waiting.waker = if is_full {
                None
            } else {
                Some(cx.waker().clone())
            };
            drop(waiting);

            let mut has_unacknowledged = false;
            while let Poll::Ready(Some((batch, result))) = in_flight.poll_next_unpin(cx) {
                if let Sent::Ended(reply) = result {
                    sent.on_ended(EndedBatch { batch, reply }, backlog, node, runtime.now());
                } else {
                    has_unacknowledged = true;
                    sent.on_unacknowledged(&batch, runtime.now());
                    waiting_for_replicas.push(confirm(batch, result, runtime, node));
                }
            }
            while let Poll::Ready(Some(ended)) = waiting_for_replicas.poll_next_unpin(cx) {
                sent.ended.push_back(ended);
            }

            // Only about half a batch of callers is woken, and then this task yields. So what they
            // add next is sent before the others are woken, and the server has work meanwhile.
            let woken_callers = sent.deliver_replies(max_calls / 2);

            // The task must run again if several callers are likely to add calls, if calls wait for
            // the room that replies have freed, or if replies are left to deliver.
            let has_more_to_do = sent.has_several_callers || is_full || !sent.ended.is_empty();
            has_yielded = woken_callers > 0 && has_more_to_do;
            if has_yielded || (has_unacknowledged && is_full) {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }

            if sent.open_calls > 0 {
                return Poll::Pending;
            }
            self.try_end_task(backlog, &sent)
        })
        .await;
    }

    /// Stores what the task has learned, and removes its backlog. Returns `Pending` if a call has
    /// come meanwhile, which has woken the task.
    fn try_end_task(&self, backlog: &Arc<Backlog>, sent: &SentBatches) -> Poll<()> {
        let mut all = lock(&self.0);
        all.link = sent.window.link();
        all.has_several_callers = sent.has_several_callers;

        if !lock(&backlog.waiting).calls.is_empty() {
            return Poll::Pending;
        }

        all.remove(backlog);
        Poll::Ready(())
    }
}

impl Backlogs {
    fn remove(&mut self, backlog: &Arc<Backlog>) {
        self.list.retain(|other| !Arc::ptr_eq(other, backlog));
    }
}

impl SentBatches {
    /// Begins with what the last task has learned.
    const fn new(backlogs: &Backlogs) -> Self {
        Self {
            window: Window::new(backlogs.link),
            ended: VecDeque::new(),
            open_calls: 0,
            has_several_callers: backlogs.has_several_callers,
            last_reply_at: None,
        }
    }

    const fn expects_more_calls(&self) -> bool {
        self.has_several_callers || self.open_calls > 0
    }

    /// Takes the next batch for which the window has room, and counts it as sent.
    fn take_batch(
        &mut self,
        waiting: &mut VecDeque<QueueCall>,
        max_calls: usize,
    ) -> Option<CallBatch> {
        let batch = CallBatch::take(waiting, &mut self.window, max_calls)?;

        self.open_calls += batch.calls();
        self.has_several_callers = self.open_calls > 1;
        Some(batch)
    }

    /// Adapts the window to the result of a batch, frees its room, and keeps it for delivery.
    fn on_ended(&mut self, ended: EndedBatch, backlog: &Backlog, node: &Node, now: Instant) {
        let took = now.saturating_since(ended.batch.sent_at);
        let was_slow = took >= ended.batch.timeout / 4;

        match &ended.reply {
            Ok(_) => {
                self.window.on_reply(ended.batch.flight, took);
                self.last_reply_at = Some(now);
            }
            Err(fault) if was_slow || fault.cause().kind() == CauseKind::Timeout => {
                self.window.reset_link();

                // Slow failures, one window after the other, would keep the last call waiting for
                // many timeouts. So calls that have waited for their timeout fail too, unless
                // another reply shows that the server still works.
                let has_replied_since = self
                    .last_reply_at
                    .is_some_and(|at| at > ended.batch.sent_at);

                // Calls that have waited for a failover have not waited for this server, so they
                // get their own try at it.
                let was_sent = matches!(fault, Fault::Unknown(_));
                let follows_failover = was_sent && backlog.has_waited_for_failover(node, now);

                if !has_replied_since && !follows_failover {
                    backlog.fail_late(now, fault.cause());
                }
            }
            // A quick failure says nothing about the speed of the link.
            Err(_) => {}
        }

        self.window.free(ended.batch.flight);
        self.ended.push_back(ended);
    }

    /// Adapts the window to a batch that the server has executed, and frees its room. Otherwise a
    /// replica that lags would limit the calls to one window in that time.
    fn on_unacknowledged(&mut self, batch: &CallBatch, now: Instant) {
        let took = now.saturating_since(batch.sent_at);
        self.window.on_reply(batch.flight, took);
        self.window.free(batch.flight);
        self.last_reply_at = Some(now);
    }

    /// Delivers the replies of whole batches until `enough` callers are woken, and returns how many
    /// are.
    fn deliver_replies(&mut self, enough: usize) -> usize {
        let mut woken = 0;
        while woken < enough
            && let Some(ended) = self.ended.pop_front()
        {
            woken += ended.batch.calls();
            ended.batch.finish(ended.reply);
        }

        self.open_calls -= woken;
        woken
    }
}

impl Backlog {
    fn new(here: Option<impl Any + Send + Sync>, first: QueueCall) -> Self {
        Self {
            here: here.map(|here| Box::new(here) as _),
            waiting: Mutex::new(WaitingCalls {
                calls: [first].into(),
                waker: None,
            }),
        }
    }

    /// Returns whether this is the backlog of the runtime that `here` identifies.
    fn is_on<T: Eq + 'static>(&self, here: Option<&T>) -> bool {
        let own = self.here.as_deref();
        own.and_then(<dyn Any + Send + Sync>::downcast_ref) == here
    }

    /// Adds a call, and returns the waker of the task, which must be woken under no lock.
    fn push(&self, call: QueueCall) -> Option<Waker> {
        let mut waiting = lock(&self.waiting);
        waiting.calls.push_back(call);
        waiting.waker.take()
    }

    /// Returns whether sentinels have replaced the primary during the wait of the oldest call, and
    /// that may wait on.
    fn has_waited_for_failover(&self, node: &Node, now: Instant) -> bool {
        let Some(begun) = lock(&self.waiting).calls.front().map(|call| call.begun) else {
            return false;
        };

        let waited = now.saturating_since(begun);

        // A missing replica causes a suspicion too, and calls must fail in time then.
        let is_reported = node.failover_sign(waited) == FailoverSign::Reported;
        is_reported && waited < NodePause::MAX_WAIT
    }

    /// Fails the calls that have waited for their timeout, because the server has stopped replying.
    fn fail_late(&self, now: Instant, cause: &Cause) {
        let is_late = |call: &&QueueCall| now.saturating_since(call.begun) >= call.script.timeout;

        let mut waiting = lock(&self.waiting);
        // The oldest calls are first. A late call stays if it is behind one that is still within a
        // longer timeout.
        let late_count = waiting.calls.iter().take_while(is_late).count();
        let in_time = waiting.calls.split_off(late_count);
        let late = mem::replace(&mut waiting.calls, in_time);
        drop(waiting);

        for call in late {
            // The caller may have dropped its future.
            let _ = call.result.send(CallReply {
                items: call.items.len(),
                reply: Err(Fault::NotExecuted(cause.clone())),
            });
        }
    }
}

impl fmt::Debug for QueueCalls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Calls").finish_non_exhaustive()
    }
}
