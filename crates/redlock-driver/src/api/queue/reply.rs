//! Receives what becomes of one script of a queue: first perhaps that it is unacknowledged, and then
//! the reply.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use futures_channel::oneshot;
use futures_util::FutureExt as _;
use redlock_core::{Cause, CommandId, Fault, Instant, Problem, Reply};

use crate::node::Node;
use crate::request::{ReplySink, Request, RequestId};
use crate::runtime::lock;

/// A script that its node has taken. Dropping it cancels the request.
pub(super) struct PendingScript<'a> {
    node: &'a Node,
    /// `None` once the request has ended.
    id: Option<RequestId>,
    reply: oneshot::Receiver<Result<Reply, Fault>>,
    ack_wait: oneshot::Receiver<Cause>,
}

/// What a node says about a script.
pub(super) enum ScriptEvent {
    Ended(Result<Reply, Fault>),
    /// The server has executed it, and the reply waits for the replica that the cause names.
    Unacknowledged(Cause),
}

struct ScriptSink {
    reply: Mutex<Option<oneshot::Sender<Result<Reply, Fault>>>>,
    ack_wait: Mutex<Option<oneshot::Sender<Cause>>>,
}

impl<'a> PendingScript<'a> {
    /// Gives a request to its node.
    ///
    /// # Errors
    /// The request was not sent, because no runtime runs here.
    pub(super) fn send(node: &'a Node, now: Instant, request: &Request) -> Result<Self, Fault> {
        let (reply_sender, reply) = oneshot::channel();
        let (ack_wait_sender, ack_wait) = oneshot::channel();
        let sink = Arc::new(ScriptSink {
            reply: Mutex::new(Some(reply_sender)),
            ack_wait: Mutex::new(Some(ack_wait_sender)),
        });

        let sent = node.send(now, request.clone(), sink, request.options());
        let id = sent.map_err(|_| Fault::NotExecuted(Problem::NoRuntime.cause()))?;

        Ok(Self {
            node,
            id: Some(id),
            reply,
            ack_wait,
        })
    }

    /// Polls for the news that it is unacknowledged, which comes once at most, or for the reply.
    pub(super) fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<ScriptEvent> {
        if let Poll::Ready(reply) = self.poll_reply(cx) {
            return Poll::Ready(ScriptEvent::Ended(reply));
        }

        match self.ack_wait.poll_unpin(cx) {
            Poll::Ready(Ok(cause)) => Poll::Ready(ScriptEvent::Unacknowledged(cause)),
            Poll::Ready(Err(oneshot::Canceled)) | Poll::Pending => Poll::Pending,
        }
    }

    pub(super) fn poll_reply(&mut self, cx: &mut Context<'_>) -> Poll<Result<Reply, Fault>> {
        let reply = ready!(self.reply.poll_unpin(cx));

        self.id = None;
        Poll::Ready(reply.unwrap_or_else(|_| Err(Fault::Unknown(Problem::NoRuntime.cause()))))
    }
}

impl Drop for PendingScript<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.node.cancel(id);
        }
    }
}

impl ReplySink for ScriptSink {
    fn on_reply(self: Arc<Self>, _: Instant, _: CommandId, reply: Result<Reply, Fault>) -> usize {
        let sender = lock(&self.reply).take();
        usize::from(sender.is_some_and(|sender| sender.send(reply).is_ok()))
    }

    fn on_unacknowledged(self: Arc<Self>, _: Instant, _: CommandId, cause: Cause) {
        let sender = lock(&self.ack_wait).take();
        if let Some(sender) = sender {
            // The call may have ended meanwhile.
            let _ = sender.send(cause);
        }
    }
}
