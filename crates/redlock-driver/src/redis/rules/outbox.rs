//! Collects what the machine and its parts have for the task of the node, and for callers.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;

use redlock_core::{Cause, CauseKind, ErrorClass, Fault, Instant, Problem};

use super::pipeline::{ContactQuery, Delivery, EndedTry, Entry};
use crate::redis::codec::Mark;
use crate::request::{HealthEvent, ProtectionEvent};

/// The outputs and replies that are not taken yet, and the next timeout.
///
/// Outputs and replies each keep their order. The timeout may be too early, but never too late:
/// between two calls of [`clear_timeout`](Self::clear_timeout) it only gets earlier.
pub(crate) struct Outbox<S> {
    outputs: VecDeque<Output>,
    replies: VecDeque<Delivery<S>>,
    timeout: Option<Instant>,
}

/// What the task of the node has to do or to log.
#[derive(Debug, PartialEq)]
pub(crate) enum Output {
    /// Open a connection, in place of any dial in progress. Pass the result to `on_dialled` or
    /// `on_dial_failed`.
    Dial,
    CancelDial,
    /// Let the cluster take the requests for other primaries, and start its monitor.
    Reroute,
    /// Read the replies that have arrived, and then call `on_read`.
    ReportRead,
    /// Drop the connection of this generation, and its calls.
    Close(u64),
    /// The connection of this generation is not in use any more.
    Left(u64, LeaveReason),
    /// The connection of this generation has stalled. It is a repetition if no reply has come in
    /// time since another one did.
    Stalled {
        generation: u64,
        is_repetition: bool,
    },
    /// The connections are closed, because the host name has left their server.
    Moved,
    /// A connection stays in use beyond its lifetime, because the dial has failed.
    NotReplaced(Cause),
    /// The state that users see has changed.
    Health(HealthEvent),
    /// Make this query on the connection of this generation, in place of any in progress.
    QueryGuard(u64, GuardQuery),
    /// The server has restarted, and its guard is over.
    Restarted(RestoreCount),
    /// The long guard does not know the age of the server.
    NoAge {
        reason: String,
        is_repetition: bool,
    },
    /// A reply needs evidence from the sentinels. It was read at this time, or is expected then.
    AskSentinels(Instant),
    /// Writes wait for a late replica, so the sentinels must say soon whether they rule it out.
    ListReplicas,
    /// Try to reach these members of the cluster, and pass the result to `on_cluster_contact`.
    AskCluster(ContactQuery),
    /// Count the replicas on a new connection, for the writes on that of this generation. Pass the
    /// result to `on_replicas_counted`.
    CountReplicas(u64),
    /// Writes have begun to wait for a replica. Pass the result of `take_ack_waits` to their callers.
    Unacknowledged,
    Notice(Notice),
    /// The server refuses `WAIT` with this error. With `None`, it accepts `WAIT` again.
    WaitRefusal(Option<Cause>),
    /// The server has this replica online, which is left out until it is seen again.
    ReplicaOnline(Arc<str>),
    /// The sentinels have begun a failover, or name another primary.
    Failover {
        has_moved: bool,
    },
    /// After such an error another connection is opened, for the `count`-th time in a row.
    Redial {
        class: ErrorClass,
        count: u32,
    },
}

/// A query that the guard needs on the current connection, at this time.
#[derive(Debug, PartialEq)]
pub(crate) enum GuardQuery {
    /// Repeat the queries of the dial, and pass their result to `on_greeting`.
    Run(Instant),
    /// Read the mark, and pass the result to `on_mark`.
    ReadMark(Instant, Mark),
    /// Leave the mark, and call `on_mark`.
    LeaveMark(Instant, Mark),
}

/// The results of the restores after one restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RestoreCount {
    pub(crate) restored: u64,
    pub(crate) not_restored: u64,
}

/// What the log says about the protections.
#[derive(Debug, PartialEq)]
pub(crate) enum Notice {
    Protection(ProtectionEvent),
    /// The server refuses `INFO`.
    NoInfo(Cause),
    /// The server has a replica, and refuses `WAIT`.
    NoWait(Cause),
    /// The server has a memory limit, and this evicting policy.
    CanEvict(Box<str>),
    /// Writes go on without the replicas at these addresses.
    RuledOut(Vec<Arc<str>>),
    ReplicaBack,
    /// The address leads to a replica that has been promoted.
    NewPrimary,
}

/// Why a connection is left.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum LeaveReason {
    /// A request had no reply in time.
    Stalled,
    Broken(Cause),
    /// A new connection is open, or this one has not passed its test.
    Replaced,
}

impl GuardQuery {
    /// Returns when the query is to be sent.
    pub(crate) const fn at(&self) -> Instant {
        let (Self::Run(at) | Self::ReadMark(at, _) | Self::LeaveMark(at, _)) = self;
        *at
    }
}

impl LeaveReason {
    /// Returns the cause of the outage if this has ended several connections without any reply.
    pub(crate) fn to_outage(&self) -> Cause {
        match self {
            Self::Broken(cause) => cause.restated(CauseKind::Unreachable, cause.to_string()),
            Self::Stalled | Self::Replaced => Problem::NoReply.cause(),
        }
    }
}

impl<S> Outbox<S> {
    pub(crate) const fn new() -> Self {
        Self {
            outputs: VecDeque::new(),
            replies: VecDeque::new(),
            timeout: None,
        }
    }

    pub(crate) fn push(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    /// Adds an output, unless it equals the last one that is not taken yet.
    pub(crate) fn push_unless_repeated(&mut self, output: Output) {
        if self.outputs.back() != Some(&output) {
            self.push(output);
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub(crate) fn has_output(&self) -> bool {
        !self.outputs.is_empty()
    }

    /// Returns whether the task has yet to take this output.
    pub(crate) fn contains(&self, output: &Output) -> bool {
        self.outputs.contains(output)
    }

    pub(crate) fn clear_outputs(&mut self) {
        self.outputs.clear();
    }

    /// Queues the final result of a request, if a caller waits for it.
    #[inline]
    pub(crate) fn deliver(&mut self, ended: EndedTry<S>) {
        if let Some(delivery) = ended.finish() {
            self.replies.push_back(delivery);
        }
    }

    /// Ends a request that is on no connection, without another try.
    pub(crate) fn give_up(&mut self, entry: Entry<S>, cause: Cause) {
        self.deliver(entry.end_try(Err(Fault::NotExecuted(cause))));
    }

    /// Moves the replies for callers to the end of `replies`.
    pub(crate) fn take_replies(&mut self, replies: &mut VecDeque<Delivery<S>>) {
        if self.replies.is_empty() {
            return;
        }

        if replies.is_empty() {
            mem::swap(&mut self.replies, replies);
        } else {
            replies.append(&mut self.replies);
        }
    }

    /// Asks for a timeout at this time at the latest.
    pub(crate) fn wake_at(&mut self, at: Instant) {
        if self.timeout.is_none_or(|timeout| at < timeout) {
            self.timeout = Some(at);
        }
    }

    /// Asks for a timeout at the earliest of these times, if there is any.
    #[inline]
    pub(crate) fn wake_at_earliest(&mut self, times: impl IntoIterator<Item = Instant>) {
        for at in times {
            self.wake_at(at);
        }
    }

    pub(crate) const fn timeout(&self) -> Option<Instant> {
        self.timeout
    }

    pub(crate) const fn clear_timeout(&mut self) {
        self.timeout = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::rules::testing::{at, outputs};

    #[test]
    fn earliest_timeout_counts() {
        let mut out = Outbox::<()>::new();
        for millis in [20, 10, 30] {
            out.wake_at(at(millis));
        }
        assert_eq!(out.timeout(), Some(at(10)));
    }

    #[test]
    fn output_is_dropped_only_right_behind_its_equal() {
        let mut out = Outbox::new();
        for generation in [1, 1, 2, 1] {
            out.push_unless_repeated(Output::Close(generation));
        }
        assert_eq!(outputs(&mut out), [1, 2, 1].map(Output::Close));
    }
}
