//! Applies the core's [`RestartGuard`] to one server.

use std::mem;
use std::time::Duration;

use redlock_core::{
    Cause, CauseKind, ConnectStep, Instant, OtherHolders, Party, Problem, Reply, RestartGuard,
    RunChange, Token,
};

use crate::redis::codec::{Mark, RunReply};
use crate::redis::rules::outbox::{GuardQuery, Outbox, Output, RestoreCount};
use crate::redis::rules::pipeline::{EndedTry, Entry};
use crate::request::Request;

/// What a node knows of the run of its server.
pub(crate) struct RestartState {
    guard: RestartGuard,
    run: RunState,
    /// How the server has changed since it has last served commands.
    change: RunChange,
    /// A promoted replica may have taken the place of the previous connection's server.
    may_follow_failover: bool,
    /// Set from a restart until it is logged, at the end of its guard.
    restores: Option<RestoreCount>,
}

/// What the current connection has shown.
enum RunState {
    /// The user has turned the guard off.
    Off,
    /// There was no connection yet.
    Unknown,
    /// Without a mark, the guard ends by the uptime of the server, and no key is restored.
    Known(Option<Mark>),
    /// The server cannot be asked about its run yet.
    Unavailable(Cause),
    /// The server has no guard.
    Unsupported,
}

/// The run of the server.
impl RestartState {
    pub(crate) fn new(is_on: bool) -> Self {
        Self {
            guard: RestartGuard::default(),
            run: if is_on {
                RunState::Unknown
            } else {
                RunState::Off
            },
            change: RunChange::Same,
            may_follow_failover: false,
            restores: None,
        }
    }

    /// Returns whether calls wait for the short restart guard.
    pub(crate) const fn is_on(&self) -> bool {
        !matches!(self.run, RunState::Off)
    }

    pub(crate) const fn on_dialled(&mut self, may_follow_failover: bool) {
        self.may_follow_failover |= may_follow_failover;
    }

    /// Notes that the server is not the same. Its guard begins when it serves commands.
    pub(crate) const fn on_change(&mut self, change: RunChange) {
        // A restart gives no proof for the server before the restarted one.
        if matches!(self.change, RunChange::Same | RunChange::Restart) {
            self.change = change;
        }
    }

    /// Takes the failure of a dial, which may show that the server was not serving.
    pub(crate) fn on_dial_failed(&mut self, now: Instant, cause: &Cause) {
        let is_of_server = matches!(cause.party(), Party::Server | Party::Primary | Party::Shard);
        let is_turned_away = match cause.problem() {
            Problem::Refused | Problem::Reset | Problem::HandshakeEof | Problem::NoSocket => true,
            // A load balancer without a back end accepts the connection, and closes it.
            Problem::Other => cause.step() == Some(ConnectStep::Reply) && !cause.is_timeout(),
            _ => false,
        };

        if is_of_server && is_turned_away {
            self.guard.on_not_serving(now);
        }
    }

    /// Takes what the server of the current connection says about its run. Returns how that has changed.
    pub(crate) fn on_run<S>(
        &mut self,
        now: Instant,
        asked_at: Instant,
        reply: RunReply,
        out: &mut Outbox<S>,
    ) -> RunChange {
        let mut change = RunChange::Same;
        match reply {
            RunReply::Known(report, mark) => {
                change = mem::take(&mut self.change);
                self.guard.observe(now, &report, change);

                // Without a run id, only the reply to a renewal shows what the server has.
                let may_be_other =
                    mem::take(&mut self.may_follow_failover) && report.info.is_none();
                if change == RunChange::Same && may_be_other {
                    change = RunChange::Other;
                }

                // The uptime has whole seconds, so the client's own wait may end sooner.
                let has_waited = self.guard.mark_at().is_some_and(|at| asked_at >= at);
                if mark.is_none() && has_waited {
                    self.guard.on_marked();
                }
                self.run = RunState::Known(mark);
            }
            RunReply::Unavailable(cause) => {
                if matches!(cause.code(), Some("LOADING" | "CLUSTERDOWN")) {
                    self.guard.on_not_serving(asked_at);
                }
                self.run = RunState::Unavailable(cause);
            }
            RunReply::Unsupported => self.run = RunState::Unsupported,
        }

        if change != RunChange::Same {
            self.log_restart(out);
        }
        if change == RunChange::Restart {
            self.restores = Some(RestoreCount::default());
        }
        if !self.is_guarded() {
            self.log_restart(out);
        }
        change
    }

    /// Notes that the server has the mark.
    pub(crate) fn on_marked<S>(&mut self, out: &mut Outbox<S>) {
        self.guard.on_marked();
        self.log_restart(out);
    }

    /// Notes a reply on the current connection, to a command that was sent at `sent_at`.
    #[inline]
    pub(crate) const fn on_reply(&mut self, sent_at: Instant) {
        // Before its run is known, the server may be another one than the guard knows.
        if matches!(self.run, RunState::Known(_)) {
            self.guard.on_served(sent_at);
        }
    }

    /// Returns the next query, unless the guard is over.
    pub(crate) fn next_query(&self, now: Instant) -> Option<GuardQuery> {
        let next_poll = now.saturating_add(QUERY_INTERVAL);

        match &self.run {
            RunState::Off | RunState::Unknown | RunState::Unsupported => None,
            RunState::Unavailable(_) => Some(GuardQuery::Run(next_poll)),
            RunState::Known(None) => Some(GuardQuery::Run(self.guard.mark_at()?.min(next_poll))),
            RunState::Known(Some(mark)) => match self.guard.mark_at()? {
                at if at <= next_poll => Some(GuardQuery::LeaveMark(at, mark.clone())),
                _ => Some(GuardQuery::ReadMark(next_poll, mark.clone())),
            },
        }
    }

    /// Returns whether the server may have a guard. Otherwise its user may not be allowed to read.
    pub(crate) const fn is_supported(&self) -> bool {
        !matches!(self.run, RunState::Off | RunState::Unsupported)
    }

    pub(crate) const fn mark(&self) -> Option<&Mark> {
        match &self.run {
            RunState::Known(mark) => mark.as_ref(),
            _ => None,
        }
    }

    fn log_restart<S>(&mut self, out: &mut Outbox<S>) {
        if let Some(count) = self.restores.take() {
            out.push(Output::Restarted(count));
        }
    }

    pub(crate) const fn is_guarded(&self) -> bool {
        matches!(self.run, RunState::Known(_)) && self.guard.mark_at().is_some()
    }
}

/// Acquires and restores.
impl RestartState {
    /// Returns whether the server has its guard, or has not told its run.
    #[inline]
    pub(crate) const fn may_refuse(&self) -> bool {
        self.is_guarded() || matches!(self.run, RunState::Unavailable(_))
    }

    /// Returns why a request must not be written to a server that has not told its run.
    pub(crate) fn refusal(&self, request: &Request) -> Option<Cause> {
        let RunState::Unavailable(cause) = &self.run else {
            return None;
        };

        // An extension could find its key missing before its lease has heard of the restart.
        let must_wait = request.needs_open_server() || request.extends_lease();
        must_wait.then(|| cause.clone())
    }

    /// Returns whether a key that is restored now can get its proof.
    pub(crate) fn may_restore(&self, now: Instant) -> bool {
        self.mark().is_some() && self.is_guarded() && self.guard.may_restore(now)
    }

    /// Returns whether a lease needs this reply at once, without the evidence of sentinels: it says
    /// that a key is missing after a restart, or was not restored.
    pub(crate) fn is_urgent_refusal<S>(&self, now: Instant, ended: &EndedTry<S>) -> bool {
        let request = &ended.entry().request;
        match ended.reply() {
            Ok(Reply::Nil | Reply::Array(_)) => request.is_restore(),
            Ok(Reply::Int(0)) => request.extends_lease() && self.may_restore(now),
            _ => false,
        }
    }

    /// Returns whether a restore has found the keys of earlier holders, which a second try replaces.
    fn finds_earlier_holders<S>(&self, now: Instant, ended: &EndedTry<S>, is_marked: bool) -> bool {
        let others = ended.reply().as_ref().ok().and_then(OtherHolders::of);
        let (Some(others), Some(details)) = (others, &ended.entry().request.details) else {
            return false;
        };

        let is_first_try = details.arguments.iter().all(|it| it.len() < Token::LEN);
        let has_proof = self.guard.has_proof(now, is_marked);
        is_first_try && has_proof && self.guard.may_replace(now, others, details.first_expiry)
    }

    /// Turns the reply to a restore into a no, unless it is a yes with proof or names earlier
    /// holders. `is_marked` was read behind it.
    #[cold]
    pub(crate) fn judge_restore<S>(
        &mut self,
        now: Instant,
        ended: EndedTry<S>,
        is_marked: bool,
    ) -> EndedTry<S> {
        if self.finds_earlier_holders(now, &ended, is_marked) {
            return ended;
        }

        let has_other_holders = matches!(ended.reply(), Ok(Reply::Array(_)));
        let is_stored = match ended.reply() {
            Ok(reply) => !matches!(reply, Reply::Nil | Reply::Array(_) | Reply::Error(_)),
            Err(fault) => fault.cause().kind() == CauseKind::NotReplicated,
        };
        let is_restored = is_stored && self.guard.has_proof(now, is_marked);

        if let Some(count) = &mut self.restores {
            count.restored += u64::from(is_restored);
            count.not_restored += u64::from(!is_restored);
        }

        if has_other_holders || (is_stored && !is_restored) {
            ended.refuse()
        } else {
            ended
        }
    }

    /// Replies no to a restore that cannot get its proof, and is therefore not sent.
    #[cold]
    pub(crate) fn refuse_restore<S>(&mut self, entry: Entry<S>, out: &mut Outbox<S>) {
        if let Some(count) = &mut self.restores {
            count.not_restored += 1;
        }
        out.deliver(entry.end_try(Ok(Reply::Nil)));
    }
}

/// The pause between two queries while calls wait, and while the server is loading its data.
pub(crate) const QUERY_INTERVAL: Duration = Duration::from_millis(200);
