//! The connection of the holder to one server, which applies the guard as the driver does.

use redlock_core::script::SHARED_COUNTER;
use redlock_core::{
    Cause, CauseKind, Command, CommandExtras, CommandId, Fault, MemoryScript, OtherHolders,
    Override, Problem, Reply, RestartGuard, RunChange, RunIdentity,
};

use super::server::Server;
use super::setup::{Sabotage, Setup, TTL, instant};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Connection {
    identity: RunIdentity,
    guard: RestartGuard,
    /// The run that the holder has last connected to.
    pub(super) run: u8,
    /// The holder does not reach that run.
    pub(super) is_cut_off: bool,
    /// The commands that wait for the next connection.
    unsent: Vec<Request>,
    /// The commands that the server has not executed yet.
    sent: Vec<Request>,
    replies: Vec<Response>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Request {
    pub(super) command: Command,
    pub(super) extras: CommandExtras,
    pub(super) overridden: Option<Override>,
    /// The last argument of a restore, which has the tokens of earlier holders in its second try.
    pub(super) replaced: String,
    /// It was sent before the last tick.
    pub(super) is_late: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Response {
    request: Request,
    result: Result<Reply, Fault>,
    /// Whether the run had the mark after the command.
    is_marked: bool,
}

/// A result for the machine.
pub(super) struct Answer {
    pub(super) id: CommandId,
    pub(super) is_restore: bool,
    pub(super) result: Result<Reply, Fault>,
}

impl Connection {
    pub(super) fn new(server: &Server) -> Self {
        let mut identity = RunIdentity::default();
        let mut guard = RestartGuard::default();
        let report = server.report(0);
        let follows_outage = false;
        let change = identity.observe(instant(0), &report, follows_outage);
        guard.observe(instant(0), &report, change);

        Self {
            identity,
            guard,
            run: server.run,
            is_cut_off: false,
            unsent: Vec::new(),
            sent: Vec::new(),
            replies: Vec::new(),
        }
    }

    /// Connects to a new run. Returns whether the machine must be told.
    pub(super) fn connect(&mut self, now: u8, server: &Server) -> bool {
        self.run = server.run;
        self.is_cut_off = false;
        let follows_outage = true;
        let report = server.report(now);
        let change = self.identity.observe(instant(now), &report, follows_outage);
        self.guard.observe(instant(now), &report, change);
        change != RunChange::Same
    }

    /// Probes the server, and reads or leaves the mark.
    pub(super) fn probe(&mut self, now: u8, server: &mut Server) {
        self.identity.on_served(instant(now));
        self.guard.on_served(instant(now));

        let may_mark = self.guard.mark_at().is_some_and(|at| at <= instant(now));
        server.is_marked |= may_mark;
        if server.is_marked {
            self.guard.on_marked();
        }
    }

    pub(super) const fn is_guarded(&self) -> bool {
        self.guard.mark_at().is_some()
    }

    pub(super) fn enqueue(&mut self, request: Request) {
        self.unsent.push(request);
    }

    /// Sends the commands that wait. Returns the results of those that the guard keeps back.
    pub(super) fn send(&mut self, setup: &Setup, now: u8) -> Vec<Answer> {
        let may_restore =
            self.guard.may_restore(instant(now)) || setup.sabotage == Sabotage::NoProof;
        let is_starting = self.is_guarded();

        let mut kept_back = Vec::new();
        for request in self.unsent.drain(..) {
            let acquires = request.command.intent.acquires() && !request.is_restore();
            if request.is_restore() && !may_restore {
                kept_back.push(request.answer(Ok(Reply::Nil)));
            } else if acquires && is_starting {
                let fault = Fault::NotExecuted(Problem::Starting.cause());
                kept_back.push(request.answer(Err(fault)));
            } else {
                self.sent.push(request);
            }
        }
        kept_back
    }

    /// Fails the commands that wait for a connection.
    pub(super) fn fail_unsent(&mut self) -> Vec<Answer> {
        let fault = Fault::NotExecuted(Cause::new(CauseKind::Unreachable));
        let unsent = self.unsent.drain(..);
        unsent.map(|it| it.answer(Err(fault.clone()))).collect()
    }

    /// Notes that the commands in flight are from before a tick.
    pub(super) fn tick(&mut self) {
        let replied = self.replies.iter_mut().map(|it| &mut it.request);
        for request in replied.chain(&mut self.sent) {
            request.is_late = true;
        }
    }

    /// Lets the server execute the next command.
    pub(super) fn execute(&mut self, now: u8, server: &mut Server) {
        let request = self.sent.remove(0);
        let script = request.script();
        let reply = server.execute(instant(now), &request.command, &request.extras, &script);
        self.replies.push(Response {
            request,
            result: Ok(reply),
            is_marked: server.is_marked,
        });
    }

    /// Takes the next reply. The yes to a restore becomes a no unless it has proof.
    ///
    /// Returns `None` if a restore is sent again, to replace the key of an earlier holder.
    pub(super) fn receive(&mut self, setup: &Setup, now: u8) -> Option<Answer> {
        let Response {
            request,
            result,
            is_marked,
        } = self.replies.remove(0);

        let counts = if request.is_restore() {
            self.guard.has_proof(instant(now), is_marked) || setup.sabotage == Sabotage::NoProof
        } else {
            let is_repair = request.command.id.get() >= setup.nodes as u64;
            !is_repair || setup.sabotage != Sabotage::RepairNotCounted
        };

        if request.is_restore()
            && let Ok(reply) = &result
            && let Some(others) = OtherHolders::of(reply)
        {
            let is_first_try = request.replaced.len() <= SHARED_COUNTER.len();
            if is_first_try && counts && self.may_replace(setup, now, others) {
                self.send_again(request, others);
                return None;
            }
            return Some(request.answer(Ok(Reply::Nil)));
        }

        if result == Ok(Reply::Ok) && !counts {
            return Some(request.answer(Ok(Reply::Nil)));
        }
        Some(request.answer(result))
    }

    fn may_replace(&self, setup: &Setup, now: u8, others: OtherHolders<'_>) -> bool {
        let now = instant(now);
        // The only attempt of the holder is at tick 0.
        let first_expiry = instant(TTL);

        match setup.sabotage {
            Sabotage::NoReplacement => false,
            Sabotage::ReplacesAnyKey => self.guard.may_replace(now, others, instant(u8::MAX)),
            Sabotage::ReplacesAfterSilence => now.saturating_add(others.time_left) < first_expiry,
            _ => self.guard.may_replace(now, others, first_expiry),
        }
    }

    /// Enqueues the second try of a restore, which replaces the keys of these holders.
    fn send_again(&mut self, restore: Request, others: OtherHolders<'_>) {
        let tokens = str::from_utf8(others.tokens).unwrap();
        self.enqueue(Request {
            replaced: restore.replaced + tokens,
            is_late: false,
            ..restore
        });
    }

    /// Fails the commands that the server has not executed, because its process has ended.
    pub(super) fn on_restart(&mut self) {
        let failed = self.sent.drain(..).map(|request| Response {
            request,
            result: Err(disconnected()),
            is_marked: false,
        });
        self.replies.extend(failed);
    }

    pub(super) fn lose_replies(&mut self) {
        for response in &mut self.replies {
            response.result = Err(disconnected());
        }
    }

    pub(super) const fn has_command(&self) -> bool {
        !self.sent.is_empty()
    }

    pub(super) const fn has_reply(&self) -> bool {
        !self.replies.is_empty()
    }

    pub(super) const fn awaits_reply(&self) -> bool {
        self.has_command() || self.has_reply()
    }

    pub(super) fn has_late_command(&self) -> bool {
        self.in_flight().any(|request| request.is_late)
    }

    pub(super) fn is_restoring(&self) -> bool {
        self.in_flight().any(Request::is_restore)
    }

    fn in_flight(&self) -> impl Iterator<Item = &Request> {
        self.replies.iter().map(|it| &it.request).chain(&self.sent)
    }
}

impl Request {
    const fn is_restore(&self) -> bool {
        matches!(self.overridden, Some(Override::Restore(_)))
    }

    fn script(&self) -> MemoryScript {
        match self.overridden {
            Some(Override::Restore(number)) => MemoryScript::Replace(number, self.replaced.clone()),
            Some(overridden) => MemoryScript::Override(overridden),
            None => MemoryScript::OfIntent,
        }
    }

    pub(super) const fn answer(&self, result: Result<Reply, Fault>) -> Answer {
        Answer {
            id: self.command.id,
            is_restore: self.is_restore(),
            result,
        }
    }
}

fn disconnected() -> Fault {
    Fault::Unknown(Cause::new(CauseKind::Disconnected))
}
