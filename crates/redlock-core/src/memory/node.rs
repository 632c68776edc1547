//! Queues requests and replies, and executes the requests when they are due.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use core::time::Duration;

use super::clock::NodeClock;
use super::keyspace::Keyspace;
use super::run::Run;
use super::script::MemoryScript;
use super::server::Server;
use crate::cause::{Cause, CauseKind};
use crate::command::{Command, CommandExtras, DelayedRelease, Fault, Intent, Reply};
use crate::holder::HolderInfo;
use crate::time::Instant;

/// Models one Redis server. It executes the four intents as Redis 7 does, on keys in memory, and
/// can simulate the faults of a server and of the network.
///
/// It does no I/O. [`execute`](Self::execute) returns the reply at once and ignores the simulated
/// faults. To include them, [`submit`](Self::submit) a command and [`poll`](Self::poll) for
/// replies, again at [`next_timeout`](Self::next_timeout). A request is executed as of the time at
/// which it was due, however late the poll is. `now` must not go back from call to call.
///
/// It differs from Redis in two ways:
/// - A key is gone exactly when its ttl is over. Redis counts whole milliseconds and drops the key
///   up to 1 ms later.
/// - Keys and values are text, and an error in a script does not name the script and line.
///
/// `Debug` shows keys and values, tokens included.
///
/// ```
/// # use core::time::Duration;
/// # use redlock_core::{Command, CommandId, Instant, Intent, MemoryNode, NodeId, Reply, Token, Ttl};
/// let at = |millis| Instant::from_epoch(Duration::from_millis(millis));
/// let token = Token::from_bytes([7; 20]);
/// let intent = Intent::SetNxPx { token, ttl: Ttl::from_millis(1_000).unwrap() };
///
/// let mut node = MemoryNode::new();
/// assert_eq!(node.execute(at(0), "lock", &intent), Reply::Ok);
/// assert_eq!(node.execute(at(999), "lock", &intent), Reply::Nil);
/// assert_eq!(node.get(at(1_000), "lock"), None); // expired
///
/// // A node that hangs executes its commands later, even if the client has given up by then.
/// node.hang();
/// let command =
///     Command { id: CommandId::new(0), node: NodeId::new(0), deadline: at(1_500), key: "lock".into(), intent };
/// node.submit(at(1_000), 1, &command).unwrap();
/// assert_eq!(node.poll(at(4_000)), None);
/// node.resume(at(5_000));
/// assert_eq!(node.poll(at(5_000)), Some((1, Ok(Reply::Ok))));
/// assert_eq!(node.get(at(5_000), "lock"), Some(token.to_hex().as_str()));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MemoryNode {
    pub(super) keys: Keyspace,
    pub(super) clock: NodeClock,
    pub(super) faults: Faults,
    pub(super) run: Run,
    /// Requests that are not executed yet, in the order in which they arrive at the node.
    pub(super) requests: VecDeque<Request>,
    /// Replies that were not taken yet, in the order in which they arrive at the client.
    pub(super) replies: VecDeque<PendingReply>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Request {
    pub(super) due: Instant,
    pub(super) ticket: u64,
    pub(super) key: Arc<str>,
    pub(super) intent: Intent,
    pub(super) extras: CommandExtras,
    pub(super) script: MemoryScript,
    holder: Option<Arc<HolderInfo>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PendingReply {
    pub(super) due: Instant,
    pub(super) ticket: u64,
    pub(super) result: Result<Reply, Fault>,
}

/// The faults that are simulated at present. None by default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Faults {
    pub(super) refusing: bool,
    pub(super) read_only: bool,
    pub(super) loses_requests: bool,
    pub(super) loses_replies: bool,
    pub(super) request_delay: Duration,
    pub(super) reply_delay: Duration,
    /// When the node resumes. [`NEVER`] for a hang without end.
    pub(super) hangs_until: Option<Instant>,
}

/// An instant that is never reached.
pub(super) const NEVER: Instant = Instant::from_epoch(Duration::MAX);

impl MemoryNode {
    /// How many requests can be submitted and not yet lost or answered. Further ones are refused.
    pub const MAX_PENDING: usize = 1024;

    /// Creates a server without keys and faults. Its clock agrees with the driver's.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Executes `intent` on `key` at once, without delays, hangs, losses and refusals. A read-only
    /// node is read-only here too.
    pub fn execute(&mut self, now: Instant, key: &str, intent: &Intent) -> Reply {
        self.execute_with_extras(now, key, intent, &CommandExtras::default())
    }

    /// Does what [`execute`](Self::execute) does, for a command with these
    /// [extras](crate::LeaseMachine::extras).
    pub fn execute_with_extras(
        &mut self,
        now: Instant,
        key: &str,
        intent: &Intent,
        extras: &CommandExtras,
    ) -> Reply {
        self.execute_script(now, key, intent, extras, &MemoryScript::OfIntent, None)
    }

    /// Does what [`execute`](Self::execute) does, for a [delayed
    /// release](crate::LeaseMachine::delayed_release). The keys get the ttl of the intent.
    pub fn execute_delayed_release(
        &mut self,
        now: Instant,
        command: &Command,
        extras: &CommandExtras,
        release: DelayedRelease,
    ) -> Reply {
        let script = MemoryScript::DelayedRelease(release.replacement);
        self.execute_script(now, &command.key, &command.intent, extras, &script, None)
    }

    /// Sends a command to the node. [`poll`](Self::poll) returns its reply together with `ticket`.
    /// The reply may come after the deadline of the command, or never.
    ///
    /// The caller chooses the tickets. Those of pending requests should differ.
    ///
    /// # Errors
    /// [`Fault::NotExecuted`] when the node [refuses](Self::refuse) requests, or has
    /// [`MAX_PENDING`](Self::MAX_PENDING) of them.
    pub fn submit(&mut self, now: Instant, ticket: u64, command: &Command) -> Result<(), Fault> {
        self.submit_with_extras(now, ticket, command, &CommandExtras::default())
    }

    /// Does what [`submit`](Self::submit) does, for a command with these
    /// [extras](crate::LeaseMachine::extras).
    ///
    /// # Errors
    /// As for [`submit`](Self::submit).
    pub fn submit_with_extras(
        &mut self,
        now: Instant,
        ticket: u64,
        command: &Command,
        extras: &CommandExtras,
    ) -> Result<(), Fault> {
        self.submit_script(now, ticket, command, extras, MemoryScript::OfIntent, None)
    }

    /// Does what [`submit`](Self::submit) does, for a [delayed
    /// release](crate::LeaseMachine::delayed_release). That keeps the keys for the rest of
    /// `hold_at_least`, which is the ttl in `command.intent`.
    ///
    /// # Errors
    /// As for [`submit`](Self::submit).
    pub fn submit_delayed_release(
        &mut self,
        now: Instant,
        ticket: u64,
        command: &Command,
        extras: &CommandExtras,
        release: DelayedRelease,
    ) -> Result<(), Fault> {
        let script = MemoryScript::DelayedRelease(release.replacement);
        self.submit_script(now, ticket, command, extras, script, None)
    }

    /// Does what [`execute`](Self::execute) does, with any script. Values get `holder` behind their
    /// token. Not part of the API.
    #[doc(hidden)]
    pub fn execute_script(
        &mut self,
        now: Instant,
        key: &str,
        intent: &Intent,
        extras: &CommandExtras,
        script: &MemoryScript,
        holder: Option<&HolderInfo>,
    ) -> Reply {
        self.run_until(now);
        let server = self.server(now, extras, holder);
        server.execute(key, intent, script)
    }

    /// Does what [`submit`](Self::submit) does, with any script. Values get `holder` behind their
    /// token. Not part of the API.
    #[doc(hidden)]
    pub fn submit_script(
        &mut self,
        now: Instant,
        ticket: u64,
        command: &Command,
        extras: &CommandExtras,
        script: MemoryScript,
        holder: Option<Arc<HolderInfo>>,
    ) -> Result<(), Fault> {
        self.run_until(now);

        if self.faults.refusing {
            let cause = Cause::with_detail(CauseKind::Unreachable, "connection refused");
            return Err(Fault::NotExecuted(cause));
        }
        if self.faults.loses_requests {
            return Ok(());
        }
        if self.requests.len() + self.replies.len() >= Self::MAX_PENDING {
            return Err(Fault::NotExecuted(Cause::new(CauseKind::Overloaded)));
        }

        let due = now.saturating_add(self.faults.request_delay);
        let request = Request {
            due,
            ticket,
            key: Arc::clone(&command.key),
            intent: command.intent.clone(),
            extras: extras.clone(),
            script,
            holder,
        };

        // The queue is sorted by arrival. Requests that arrive together keep their order.
        let position = self.requests.partition_point(|queued| queued.due <= due);
        self.requests.insert(position, request);
        Ok(())
    }

    /// Executes the requests that are due, and returns the next reply that has arrived by `now`.
    /// Call it until it returns `None`.
    pub fn poll(&mut self, now: Instant) -> Option<(u64, Result<Reply, Fault>)> {
        self.run_until(now);

        let reply = self.replies.pop_front_if(|reply| reply.due <= now)?;
        Some((reply.ticket, reply.result))
    }

    /// Returns when to [`poll`](Self::poll) next, if no other method is called before. Returns
    /// `None` if there is nothing to wait for.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Instant> {
        // A hang delays requests, but not the replies that are on their way.
        let resumes_at = self.faults.hangs_until.unwrap_or(Instant::EPOCH);
        let request = self
            .requests
            .front()
            .map(|request| request.due.max(resumes_at));
        let reply = self.replies.front().map(|reply| reply.due);
        request
            .into_iter()
            .chain(reply)
            .min()
            .filter(|due| *due < NEVER)
    }

    /// Executes every request that has arrived by `now`.
    pub(super) fn run_until(&mut self, now: Instant) {
        if self.faults.hangs_until.is_some_and(|end| end <= now) {
            self.resume(now);
        }

        while self.faults.hangs_until.is_none()
            && let Some(request) = self.requests.pop_front_if(|request| request.due <= now)
        {
            let server = self.server(request.due, &request.extras, request.holder.as_deref());
            let reply = server.execute(&request.key, &request.intent, &request.script);
            if !self.faults.loses_replies {
                self.queue_reply(request, reply);
            }
        }

        self.keys.clear_expired(self.clock.read(now));
        // A restart is not told the time, so the server's uptime counts from the next call that is.
        self.run.begin(self.clock.read(now));
    }

    fn queue_reply(&mut self, request: Request, reply: Reply) {
        let due = request.due.saturating_add(self.faults.reply_delay);
        let position = self.replies.partition_point(|reply| reply.due <= due);
        self.replies.insert(
            position,
            PendingReply {
                due,
                ticket: request.ticket,
                result: Ok(reply),
            },
        );
    }

    fn server<'a>(
        &'a mut self,
        now: Instant,
        extras: &'a CommandExtras,
        holder: Option<&'a HolderInfo>,
    ) -> Server<'a> {
        let now = self.clock.read(now);
        let read_only = self.faults.read_only;
        Server {
            keys: &mut self.keys,
            now,
            read_only,
            extras,
            holder,
        }
    }
}
