//! Decides what a dial asks its server, and what the replies say about the server's run.
//!
//! As a rule, `INFO` and the read of the mark take one round trip, and are enough.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{
    Cause, ConnectStep, ErrorClass, Instant, Problem, Reply, RestartGuard, RunInfo, RunReport,
};

use super::identity;
use super::replica_count::{CountScope, ReplicaCount};
use crate::redis::codec::{Greeting, Mark, PackedPipeline, RunReply, ServerState, Support};
use crate::redis::rules::pipeline::Topology;

/// The queries of one dial. Send its [`commands`](Self::commands), and pass on the result.
pub(crate) struct DialQuery {
    /// `None` without the short restart guard.
    mark: Option<Mark>,
    /// Any key that the user may access.
    key: Option<Arc<str>>,
    has_guard: bool,
    topology: Topology,
    evictions: EvictionQuery,
    /// `None` if the replicas need no count.
    count: Option<CountScope>,
    was_closed_at_count: bool,
    has_info_reply: bool,
    on_close: OnClose,
    step: Step,
    server: ServerState,
    asked_at: Instant,
    took: Duration,
}

/// What a dial does about the mark of its server's count of evictions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum EvictionQuery {
    #[default]
    None,
    /// Reads it, unless the count is this one, for which the node need not wait.
    ReadUnless(u64),
    /// Leaves it if the count is still this one, for which the node has waited.
    Leave(u64),
}

/// What follows the result of a query.
#[expect(
    clippy::large_enum_variant,
    reason = "it is returned once for each query, and not stored"
)]
pub(crate) enum NextQuery {
    /// Send the next commands, which may take this time.
    Send(Duration),
    /// Send them on a new connection. If there is none, the dial fails with this cause.
    Reconnect(Cause),
    Done(Greeting),
}

/// The query that is sent next, or has no reply yet.
enum Step {
    Info,
    ReadMarkOfRun,
    LeaveMark,
    /// A shard refuses all commands with keys for the first 2 s of its run, which would use up the
    /// guard.
    TestCluster,
    /// The peer has closed the connection with this cause, and gets a command that each proxy passes on.
    TestPeer(Cause),
    /// The run is known, and the mark of the evictions follows.
    ReadEvictionMark(RunReply),
    LeaveEvictionMark(RunReply),
    /// All else is known, and `INFO` has not listed the replicas.
    CountReplicas(Box<Greeting>, ReplicaCount),
}

/// What it means if the peer closes the connection without a reason.
///
/// Some proxies do that at a command without a key. A server that has failed, or a load balancer
/// without a back end, would not reply to a command with a key either.
#[derive(Clone, Copy)]
enum OnClose {
    Fail,
    TestPeer,
    IsProxy,
}

impl DialQuery {
    /// Makes the queries. `may_be_proxy` says that the peer has not replied to any yet.
    pub(crate) fn new(
        has_guard: bool,
        key: Option<Arc<str>>,
        topology: Topology,
        may_be_proxy: bool,
    ) -> Self {
        Self {
            mark: has_guard.then(Mark::plain),
            key,
            has_guard,
            topology,
            evictions: EvictionQuery::None,
            count: None,
            was_closed_at_count: false,
            has_info_reply: false,
            on_close: if may_be_proxy {
                OnClose::TestPeer
            } else {
                OnClose::Fail
            },
            step: Step::Info,
            server: ServerState::default(),
            asked_at: Instant::EPOCH,
            took: Duration::ZERO,
        }
    }

    pub(crate) const fn with_evictions(mut self, evictions: EvictionQuery) -> Self {
        self.evictions = evictions;
        self
    }

    /// Lets `WAIT` count the replicas, if `INFO` does not list them. That needs a new connection.
    pub(crate) const fn with_count(mut self, scope: CountScope) -> Self {
        self.count = Some(scope);
        self
    }

    /// Returns whether the peer has replied to `INFO`, if only with an error.
    pub(crate) const fn has_info_reply(&self) -> bool {
        self.has_info_reply
    }

    /// Returns the commands of the next query, which is sent `now`.
    pub(crate) fn commands(&mut self, now: Instant) -> PackedPipeline {
        let mut out = PackedPipeline::with_capacity(2);
        if matches!(self.step, Step::Info) {
            self.asked_at = now;
            out.push([&b"INFO"[..]], 0);
        }

        match (&self.step, &self.mark, &self.key) {
            (Step::CountReplicas(_, count), ..) => count.pack(&mut out),
            // It has a key and an argument, like each script of a lease.
            (Step::TestPeer(_), _, Some(key)) => {
                out.push([&b"EVAL"[..], b"return 0", b"1", key.as_bytes(), b"0"], 0);
            }
            (Step::TestPeer(_), _, None) => out.push([&b"PING"[..]], 0),
            (Step::TestCluster, Some(mark), Some(key)) => mark.pack_read_with_key(key, &mut out),
            (Step::LeaveMark | Step::LeaveEvictionMark(_), Some(mark), _) => {
                mark.pack_leave(&mut out);
            }
            (_, Some(mark), _) => mark.pack_read(&mut out),
            (_, None, _) => {}
        }
        out
    }

    /// Takes the replies to the last commands, or the error of a connection that has ended.
    ///
    /// # Errors
    /// The cause, if the connection broke or the server takes no commands on it.
    pub(crate) fn on_result(
        &mut self,
        now: Instant,
        result: Result<Vec<Reply>, Cause>,
    ) -> Result<NextQuery, Cause> {
        let (step, replies) = match (mem::replace(&mut self.step, Step::Info), result) {
            (Step::TestPeer(first_cause), Err(_)) => return Err(first_cause),
            // A proxy that has `INFO` may close the connection at `HELLO` or `WAIT`, unlike a server
            // that refuses commands with an error. One close may be chance, so only the
            // connection after the second makes no count.
            (Step::CountReplicas(greeting, _), Err(cause))
                if is_closed(&cause) && greeting.server.info == Support::Works =>
            {
                if self.was_closed_at_count {
                    self.count = None;
                }
                self.was_closed_at_count = true;

                self.forget_replies();
                return Ok(NextQuery::Reconnect(cause));
            }
            (Step::CountReplicas(..), Err(cause)) => return Err(cause),
            (_, Err(cause)) => return self.on_failure(cause),
            (step, Ok(replies)) => (step, replies),
        };

        Ok(match (step, replies.last()) {
            (Step::TestPeer(_), _) => self.ask(Step::Info),
            (Step::Info, _) => return self.on_info(now, &replies),
            (Step::ReadMarkOfRun, reply) => self.on_mark(reply.is_some_and(Mark::is_in)),
            (Step::LeaveMark, _) => self.finish_with_run(true),
            // The same code with another text says that only the slot of this key has no primary.
            (Step::TestCluster, Some(Reply::Error(error)))
                if error.code() == "CLUSTERDOWN" && error.message().contains("is down") =>
            {
                self.finish(RunReply::Unavailable(error.to_cause()))
            }
            (Step::TestCluster, _) => self.finish_with_run(false),
            (Step::ReadEvictionMark(run), reply) => self.greet(run, reply.is_some_and(Mark::is_in)),
            (Step::LeaveEvictionMark(run), _) => self.greet(run, true),
            (Step::CountReplicas(mut greeting, count), _) => {
                match count.on_replies(&replies, &mut greeting.server) {
                    Some(next) => self.count_replicas(greeting, next),
                    None => NextQuery::Done(*greeting),
                }
            }
        })
    }

    fn on_failure(&mut self, cause: Cause) -> Result<NextQuery, Cause> {
        let may_be_proxy = is_closed(&cause) && !self.has_info_reply;
        self.forget_replies();

        match self.on_close {
            OnClose::TestPeer if may_be_proxy => {
                self.on_close = OnClose::IsProxy;
                self.step = Step::TestPeer(cause.clone());
                Ok(NextQuery::Reconnect(cause))
            }
            OnClose::IsProxy if may_be_proxy => {
                self.server.info = Support::Closes;
                Ok(self.finish(RunReply::Unsupported))
            }
            _ => Err(cause),
        }
    }

    fn forget_replies(&mut self) {
        self.server = ServerState::default();
        self.mark = self.has_guard.then(Mark::plain);
    }

    /// Takes the replies to `INFO` and, with a guard, to the read of the plain mark.
    fn on_info(&mut self, now: Instant, replies: &[Reply]) -> Result<NextQuery, Cause> {
        self.took = now.saturating_since(self.asked_at);
        let (Some(info), Some(last)) = (replies.first(), replies.last()) else {
            return Ok(self.finish(RunReply::Unsupported));
        };
        self.server.add_info(info);
        self.has_info_reply = true;

        if let Reply::Error(error) = last
            && !Mark::is_missing_in(last)
        {
            let run = match judge_error(error.to_cause())? {
                RunReply::Unsupported => self.run_by_uptime(),
                run => run,
            };
            return Ok(self.finish(run));
        }

        if self.has_guard
            && let Some(name) = self.name_of_mark()
        {
            self.mark = Some(Mark::of_run(&name));
            return Ok(self.ask(Step::ReadMarkOfRun));
        }
        Ok(self.on_mark(Mark::is_in(last)))
    }

    /// Returns the id that the mark must name, because the plain one may be older than the event.
    fn name_of_mark(&self) -> Option<Box<str>> {
        let run = self.run_info()?;
        if run.promotion.is_some() {
            return run.promotion;
        }

        let saves_scripts = self.server.run.as_ref().is_some_and(|it| it.saves_scripts);
        saves_scripts.then_some(run.id)
    }

    fn run_info(&self) -> Option<RunInfo> {
        identity::run_of(&self.server, self.topology)
    }

    /// Returns the run of a server that refuses the mark. Its guard ends by its uptime.
    fn run_by_uptime(&self) -> RunReply {
        if !self.has_guard {
            return RunReply::Unsupported;
        }
        let Ok(info) = self.server.run_info() else {
            return RunReply::Unsupported;
        };

        let report = RunReport {
            asked_at: self.asked_at,
            is_marked: info.min_age >= RestartGuard::DURATION,
            info: Some(info),
        };
        RunReply::Known(report, None)
    }

    fn on_mark(&mut self, is_marked: bool) -> NextQuery {
        if is_marked || self.mark.is_none() {
            return self.finish_with_run(is_marked);
        }

        // An old server needs no guard, so its first acquire must not be refused for lack of the mark.
        if self.run_info().is_some_and(|run| run.is_old()) {
            self.ask(Step::LeaveMark)
        } else if self.topology == Topology::Cluster && self.key.is_some() {
            self.ask(Step::TestCluster)
        } else {
            self.finish_with_run(false)
        }
    }

    fn ask(&mut self, step: Step) -> NextQuery {
        self.step = step;
        NextQuery::Send(self.took)
    }

    fn finish_with_run(&mut self, is_marked: bool) -> NextQuery {
        let Some(mark) = self.mark.take() else {
            return self.finish(RunReply::Unsupported);
        };

        let report = RunReport {
            asked_at: self.asked_at,
            info: self.run_info(),
            is_marked,
        };
        self.ask_about_evictions(RunReply::Known(report, Some(mark)))
    }

    fn ask_about_evictions(&mut self, run: RunReply) -> NextQuery {
        // A full server grants nothing anyway.
        let count = self.server.evicted_keys.unwrap_or(0);
        if count == 0 || self.server.evictable_memory().is_none() || self.server.is_full() {
            return self.finish(run);
        }

        let step = match self.evictions {
            EvictionQuery::ReadUnless(known) if count != known => Step::ReadEvictionMark(run),
            EvictionQuery::Leave(awaited) if count == awaited => Step::LeaveEvictionMark(run),
            _ => return self.finish(run),
        };
        let run_id = self.server.run.as_ref().and_then(|run| run.id.as_deref());
        self.mark = Some(Mark::of_evictions(run_id.unwrap_or_default(), count));
        self.ask(step)
    }

    fn finish(&mut self, run: RunReply) -> NextQuery {
        let has_eviction_mark = false;
        self.greet(run, has_eviction_mark)
    }

    fn greet(&mut self, run: RunReply, has_eviction_mark: bool) -> NextQuery {
        let greeting = Greeting {
            run,
            server: mem::take(&mut self.server),
            has_eviction_mark,
            asked_at: self.asked_at,
            took: self.took,
        };

        match ReplicaCount::for_dial(self.count, &greeting) {
            Some(count) => self.count_replicas(greeting.into(), count),
            None => NextQuery::Done(greeting),
        }
    }

    fn count_replicas(&mut self, greeting: Box<Greeting>, count: ReplicaCount) -> NextQuery {
        let took = self.took.saturating_add(count.longest_wait());
        self.step = Step::CountReplicas(greeting, count);
        NextQuery::Send(took)
    }
}

/// Decides what an error in the reply to the first query means.
fn judge_error(cause: Cause) -> Result<RunReply, Cause> {
    match cause.code().map(ErrorClass::of) {
        Some(ErrorClass::Unavailable) => Ok(RunReply::Unavailable(cause)),
        // Only another connection can help.
        Some(ErrorClass::NoLogin) => Err(cause),
        _ if cause.problem() == Problem::MaxClients => Err(cause),
        _ => Ok(RunReply::Unsupported),
    }
}

/// Returns whether the peer has closed the connection at a query, and given no reason.
fn is_closed(cause: &Cause) -> bool {
    let has_no_reason = matches!(cause.problem(), Problem::Other | Problem::Reset);
    cause.step() == Some(ConnectStep::Reply) && has_no_reason
}

#[cfg(test)]
#[path = "dial_query_tests.rs"]
mod tests;
