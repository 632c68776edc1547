//! Simulates faults of the node and of the network.

use core::mem;
use core::time::Duration;

use super::keyspace::Keyspace;
use super::node::{NEVER, PendingReply};
use crate::cause::{Cause, CauseKind};
use crate::command::Fault;
use crate::memory::MemoryNode;
use crate::time::Instant;

/// # Faults
/// Each fault stays until it is switched off. Methods without a `now` do not execute the requests
/// that are due: to execute them under the old settings, call [`poll`](Self::poll) first.
impl MemoryNode {
    /// Refuses new requests, as a closed port does: they fail at once and are certainly not
    /// executed. Pending requests are not affected. To simulate a crash, also restart the server.
    pub const fn refuse(&mut self, refuse: bool) {
        self.faults.refusing = refuse;
    }

    /// Refuses writes with `READONLY`, as a replica does. An intent that writes nothing gets its
    /// normal reply: a compare-and-delete of a key with another token returns 0.
    pub const fn set_read_only(&mut self, read_only: bool) {
        self.faults.read_only = read_only;
    }

    /// Loses new requests: they are never executed and never answered.
    pub const fn lose_requests(&mut self, lose: bool) {
        self.faults.loses_requests = lose;
    }

    /// Loses the replies to all requests that are executed from now on.
    pub const fn lose_replies(&mut self, lose: bool) {
        self.faults.loses_replies = lose;
    }

    /// Sets how long a new request takes to arrive. After a shorter delay is set, a new request can
    /// overtake earlier ones, as if it used another connection.
    pub const fn set_request_delay(&mut self, delay: Duration) {
        self.faults.request_delay = delay;
    }

    /// Sets how long a reply takes after its request was executed. Replies can overtake each other
    /// as requests can.
    pub const fn set_reply_delay(&mut self, delay: Duration) {
        self.faults.reply_delay = delay;
    }

    /// Stops the node, as SIGSTOP stops a server. It accepts requests, and executes them in order
    /// when it resumes. Meanwhile keys expire, and replies that were already sent arrive.
    pub const fn hang(&mut self) {
        self.faults.hangs_until = Some(NEVER);
    }

    /// Stops the node until `end`, as `CLIENT PAUSE` does.
    pub const fn hang_until(&mut self, end: Instant) {
        self.faults.hangs_until = Some(end);
    }

    /// Resumes a node that hangs.
    pub fn resume(&mut self, now: Instant) {
        if let Some(end) = self.faults.hangs_until.take() {
            // Requests that came during the hang are executed at its end, not when they arrived.
            let end = end.min(now);
            let requests = self.requests.iter_mut();
            for request in requests.take_while(|request| request.due < end) {
                request.due = end;
            }
        }

        self.run_until(now);
    }

    /// Returns whether a new request would be executed and answered. For our own crates, and not part
    /// of the API.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_serving(&self) -> bool {
        let faults = &self.faults;
        let is_cut_off = faults.refusing || faults.loses_requests || faults.loses_replies;
        !is_cut_off && faults.hangs_until.is_none()
    }

    /// Restarts the server without its data. Requests without a reply fail with an unknown outcome,
    /// because their connection broke, and are not executed any more. A hang ends.
    pub fn restart_empty(&mut self) {
        self.keys = Keyspace::default();
        self.restart_with_data();
    }

    /// Restarts the server with its data, as if loaded from disk. Expired keys stay expired.
    pub fn restart_with_data(&mut self) {
        // The connection breaks, so each command in transit fails at once, executed or not.
        let cause = Cause::described(CauseKind::Disconnected, "the server restarted");
        let replies = mem::take(&mut self.replies)
            .into_iter()
            .map(|reply| reply.ticket);
        let requests = mem::take(&mut self.requests)
            .into_iter()
            .map(|request| request.ticket);
        let result = Err(Fault::Unknown(cause));
        self.replies = replies
            .chain(requests)
            .map(|ticket| PendingReply {
                due: Instant::EPOCH,
                ticket,
                result: result.clone(),
            })
            .collect();

        self.faults.hangs_until = None;
        self.run.restart();
    }

    /// Sets the node's clock forward, so keys expire too early by this much.
    pub fn jump_clock_forward(&mut self, by: Duration) {
        self.clock.jump_forward(by);
    }

    /// Sets the node's clock back, so keys expire too late by this much.
    pub fn jump_clock_back(&mut self, by: Duration) {
        self.clock.jump_back(by);
    }

    /// Makes the node's clock run fast by this many parts per million from `now` on, or slow if the
    /// number is negative. At -1 000 000 and below it stands still.
    pub fn set_clock_drift(&mut self, now: Instant, parts_per_million: i32) {
        self.run_until(now);
        self.clock.set_drift(now, parts_per_million);
    }
}
