//! Postpones a caller's timeout while a reply may have arrived that this process has not read.

use std::pin::pin;
use std::slice;

use futures_util::FutureExt as _;
use redlock_core::{Cause, CauseKind, Fault, Instant, Reply};

use super::Node;
use crate::request::{MAX_DIAL_QUERIES, Request, is_delayed_by_dial};
use crate::runtime::lag::{CATCH_UP_INTERVAL, CATCH_UP_TURNS, is_late};
use crate::runtime::{Runtime, timeout};

/// Counts how often one timeout was postponed.
#[derive(Clone, Copy, Default)]
pub(crate) struct ReadGrace {
    turns: u16,
}

impl ReadGrace {
    /// Returns when to ask again, or `None` if the timeout at `deadline` is to be judged.
    pub(crate) fn postpone(
        &mut self,
        now: Instant,
        deadline: Instant,
        nodes: &[Node],
    ) -> Option<Instant> {
        let may_have_unread_reply = |node: &Node| match node.read_until(now) {
            Some(read_until) => read_until < deadline,
            // Foreign code reads the replies, so only the caller's own lag is known.
            None => is_late(deadline, now) && usize::from(self.turns) < CATCH_UP_TURNS,
        };

        if self.turns < MAX_TURNS && nodes.iter().any(may_have_unread_reply) {
            self.turns += 1;
            Some(now.saturating_add(CATCH_UP_INTERVAL))
        } else {
            None
        }
    }
}

/// Sends a request. It fails with a timeout if there is no reply by its deadline. If the query of a
/// dial has used up the time of a read, that begins again.
pub(crate) async fn send_until_deadline(
    runtime: &impl Runtime,
    node: &Node,
    request: &Request,
) -> Result<Reply, Fault> {
    let limit = request.deadline.saturating_since(runtime.now());
    let mut result = send_once(runtime, node, request).await;

    for _ in 0..MAX_DIAL_QUERIES {
        let is_delayed = result.as_ref().is_err_and(is_delayed_by_dial);
        if !is_delayed || !request.is_plain_call() {
            break;
        }

        let mut repetition = request.clone();
        repetition.deadline = runtime.now().saturating_add(limit);
        // In a box, so that this rare case does not enlarge the future of each read.
        result = Box::pin(async move { send_once(runtime, node, &repetition).await }).await;
    }
    result
}

async fn send_once(runtime: &impl Runtime, node: &Node, request: &Request) -> Result<Reply, Fault> {
    let mut reply = pin!(node.send_and_wait(request));
    let mut grace = ReadGrace::default();

    let mut next_check = Some(request.deadline);
    while let Some(at) = next_check {
        if let Some(result) = timeout::timeout_at(runtime, at, &mut reply).await {
            return result;
        }
        next_check = grace.postpone(runtime.now(), request.deadline, slice::from_ref(node));
    }

    // If the node fails the request itself, its fault says why there is no reply.
    node.handle_timeout();
    let unknown = Fault::Unknown(Cause::new(CauseKind::Timeout));
    reply.now_or_never().unwrap_or(Err(unknown))
}

/// Ends the wait for a node whose task does not run at all, because its thread is blocked.
const MAX_TURNS: u16 = 1_000;
