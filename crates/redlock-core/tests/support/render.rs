//! Writes the outputs of the machine into a transcript.

use std::collections::BTreeMap;
use std::fmt::Write;

use redlock_core::{
    Cause, CauseKind, Command, CommandId, Error, Event, Instant, Intent, LeaseMachine, Output,
    Override, ReleaseOutcome, Reply, ServerError, Ticket, Token,
};

use super::notation;
use super::parse::{Input, InputKind, ReplyKind};

pub(crate) struct Renderer {
    base: Token,
    sent: BTreeMap<CommandId, Intent>,
    ticket: Option<Ticket>,
}

impl Renderer {
    pub(crate) const fn new(base: Token) -> Self {
        Self {
            base,
            sent: BTreeMap::new(),
            ticket: None,
        }
    }

    pub(crate) fn play(
        &mut self,
        machine: &mut LeaseMachine,
        input: &Input,
        text: &mut String,
    ) -> Result<(), String> {
        let now = input.now;
        let result = match &input.kind {
            InputKind::Acquire(patience) => machine.acquire(now, *patience).map_err(Error::from),
            InputKind::Clock(micros) => {
                machine.set_wall_clock(now, *micros);
                Ok(())
            }
            InputKind::Extend(ttl) => machine.extend(now, *ttl),
            InputKind::PrepareHandOver(span) => machine.prepare_hand_over(now, *span),
            InputKind::HandOver => machine
                .hand_over(now)
                .map(|ticket| self.ticket = Some(ticket)),
            InputKind::TakeOver => {
                machine.take_over(now, self.ticket.as_ref().ok_or("there is no ticket")?)
            }
            InputKind::Release => machine.release(now).map_err(Error::from),
            InputKind::Abandon => {
                machine.abandon(now);
                Ok(())
            }
            InputKind::Timeout => {
                machine.handle_timeout(now);
                Ok(())
            }
            InputKind::Reply(id, kind) => {
                machine.handle_reply(now, *id, self.reply(*id, kind)?);
                Ok(())
            }
            InputKind::Defer(id) => {
                let cause = Cause::described(CauseKind::NotReplicated, "replica r:1 is late");
                machine.handle_unacknowledged(now, *id, cause);
                Ok(())
            }
            InputKind::ConfirmBy(limit) => {
                machine.limit_wait_for_replicas(*limit);
                Ok(())
            }
            InputKind::Hint(node) => {
                machine.handle_hint(now, *node);
                Ok(())
            }
            InputKind::Restart(node) => {
                machine.handle_restart(now, *node);
                Ok(())
            }
            InputKind::MissingKey(node) => {
                machine.handle_missing_key(now, *node);
                Ok(())
            }
            InputKind::State => {
                self.state(machine, now, text);
                Ok(())
            }
        };
        if let Err(error) = result {
            line(text, &format!("error: {}", notation::error(&error)));
        }
        Ok(())
    }

    /// Writes the outputs. Commands that differ only in id and node share a line.
    pub(crate) fn drain(&mut self, machine: &mut LeaseMachine, text: &mut String) {
        let mut group: Vec<(Command, Option<u64>)> = Vec::new();
        loop {
            let has_output = machine.has_output();
            let output = machine.poll_output();
            assert_eq!(has_output, !matches!(output, Output::Wait(_)));
            if let Output::Send(command) = output {
                // A raise of the counter has the intent of an acquire, but the replies of a delete.
                if !matches!(
                    machine.override_of(&command),
                    Some(Override::RaiseCounter(_))
                ) {
                    self.sent.insert(command.id, command.intent.clone());
                }
                let proposal = machine.extras(&command).proposal;
                let sent = (command, proposal);
                if group
                    .first()
                    .is_some_and(|first| !same_except_target(first, &sent))
                {
                    self.commands(machine, &mut group, text);
                }
                group.push(sent);
                continue;
            }
            self.commands(machine, &mut group, text);
            match output {
                Output::Event(event) => line(text, &event_text(&event)),
                Output::Wait(until) => {
                    let timer = machine.next_timeout();
                    assert_eq!(until, timer.map(|(at, _)| at));
                    let timer =
                        timer.map(|(at, kind)| format!("wait until {} ({kind:?})", time(at)));
                    return line(text, &timer.unwrap_or_else(|| "wait".into()));
                }
                Output::Send(_) => {}
            }
        }
    }

    fn commands(
        &self,
        machine: &LeaseMachine,
        group: &mut Vec<(Command, Option<u64>)>,
        text: &mut String,
    ) {
        let Some((first, proposal)) = group.first() else {
            return;
        };
        let token = self.attempt(first.intent.token());
        let what = match &first.intent {
            Intent::SetNxPx { ttl, .. } => format!("set {token} for {:?}", ttl.as_duration()),
            Intent::FencedAcquire { ttl, .. } => {
                let proposal = proposal
                    .map(|proposal| format!(", proposal {proposal},"))
                    .unwrap_or_default();
                format!("fenced set {token} for {:?}{proposal}", ttl.as_duration())
            }
            Intent::CompareAndDelete { .. } => format!("delete {token}"),
            Intent::CompareAndPexpire { ttl, .. } if machine.delayed_release(first).is_some() => {
                format!("replace {token} for {:?}", ttl.as_duration())
            }
            Intent::CompareAndPexpire { ttl, .. } => {
                format!("extend {token} to {:?}", ttl.as_duration())
            }
        };
        let what = match machine.override_of(first) {
            Some(Override::RaiseCounter(number)) => {
                format!("raise the counter to {number} for {token}")
            }
            Some(Override::TakeOver(ticket)) => {
                format!("in place of {}: {what}", self.attempt(ticket))
            }
            Some(Override::Restore(Some(number))) => {
                format!("restore with number {number}: {what}")
            }
            Some(Override::Restore(None)) => format!("restore: {what}"),
            None => what,
        };
        let to: Vec<_> = group
            .iter()
            .map(|(command, _)| format!("{} to {}", command.id, command.node))
            .collect();
        line(
            text,
            &format!("{what} by {}: {}", time(first.deadline), to.join(", ")),
        );
        group.clear();
    }

    fn state(&self, machine: &LeaseMachine, now: Instant, text: &mut String) {
        let mut state = format!(
            "{:?}, token {}",
            machine.state(),
            self.attempt(machine.token())
        );
        if let Some(end) = machine.valid_until() {
            let held = if machine.is_held(now) {
                "held"
            } else {
                "not held"
            };
            let _ = write!(state, ", {held}, valid until {}", time(end));
        }
        if let Some(fence) = machine.fencing_token() {
            let _ = write!(state, ", fencing token {fence}");
        }
        let watched: Vec<_> = machine.watched().map(|node| node.to_string()).collect();
        if !watched.is_empty() {
            let _ = write!(state, ", watch {}", watched.join(", "));
        }
        if machine.is_settled() {
            state.push_str(", settled");
        }
        let stats = machine.stats();
        for (count, what) in [
            (stats.stale_replies, "stale replies"),
            (stats.unknown_replies, "unknown replies"),
            (stats.clock_regressions, "clock regressions"),
            (stats.forgotten_cleanups, "forgotten clean-ups"),
            (stats.fencing_disagreements, "fencing disagreements"),
        ] {
            if count > 0 {
                let _ = write!(state, ", {count} {what}");
            }
        }
        line(text, &state);
    }

    /// Names a token by the number of its attempt.
    fn attempt(&self, token: Token) -> String {
        match (0..100).find(|attempt| self.base.for_attempt(*attempt) == token) {
            Some(attempt) => format!("t{attempt}"),
            None => format!("{token:?}"),
        }
    }

    fn reply(
        &self,
        id: CommandId,
        kind: &ReplyKind,
    ) -> Result<Result<Reply, redlock_core::Fault>, String> {
        Ok(Ok(match (kind, self.sent.get(&id)) {
            (ReplyKind::Fault(fault), _) => return Ok(Err(fault.clone())),
            (ReplyKind::Fence(number), _) => Reply::Text(number.to_string().into_bytes().into()),
            (ReplyKind::Error(code), _) => Reply::Error(ServerError::new(code.as_str(), "why")),
            (ReplyKind::FirstTaken, _) => Reply::Array(vec![Reply::Int(1)]),
            (ReplyKind::Odd, _) => Reply::Array(Vec::new()),
            (ReplyKind::Yes, Some(Intent::SetNxPx { .. })) => Reply::Ok,
            (ReplyKind::No, Some(Intent::SetNxPx { .. })) => Reply::Nil,
            (ReplyKind::Yes, Some(Intent::FencedAcquire { .. })) => {
                return Err(format!("{id}: say fence=N"));
            }
            (ReplyKind::Yes, _) => Reply::Int(1),
            (ReplyKind::No, _) => Reply::Int(0),
        }))
    }
}

fn event_text(event: &Event) -> String {
    match event {
        Event::Acquired {
            valid_until,
            fencing,
            attempt,
        } => {
            let fence = fencing
                .map(|fence| format!(", fencing token {fence}"))
                .unwrap_or_default();
            format!(
                "acquired until {}, attempt {attempt}{fence}",
                time(*valid_until)
            )
        }
        Event::AcquireFailed(error) => notation::not_acquired(error),
        Event::AttemptFailed {
            attempt,
            retry_at,
            cause,
        } => {
            format!(
                "attempt {attempt} failed, next at {}: {}",
                time(*retry_at),
                notation::not_acquired(cause)
            )
        }
        Event::Extended { valid_until } => format!("extended until {}", time(*valid_until)),
        Event::ExtendFailed(error) => {
            format!(
                "extend failed: {}",
                notation::error(&Error::from(error.clone()))
            )
        }
        Event::Renewed { valid_until } => format!("renewed until {}", time(*valid_until)),
        Event::RenewFailed {
            failures,
            retry_at,
            cause,
        } => {
            format!(
                "renewal failure {failures}, next at {}: {}",
                time(*retry_at),
                notation::quorum(cause)
            )
        }
        Event::Lost { reason } => format!("lost: {}", notation::loss(*reason)),
        Event::Released(ReleaseOutcome::Released) => "released".into(),
        Event::Released(ReleaseOutcome::AlreadyExpired) => "released, but already expired".into(),
        Event::ReleaseFailed(error) => format!("release failed: {}", notation::quorum(error)),
        _ => format!("{event:?}"),
    }
}

fn same_except_target(
    (one, proposal): &(Command, Option<u64>),
    other: &(Command, Option<u64>),
) -> bool {
    one.intent == other.0.intent && one.deadline == other.0.deadline && *proposal == other.1
}

fn time(at: Instant) -> String {
    format!("{:?}", at.since_epoch())
}

fn line(text: &mut String, line: &str) {
    text.push_str("    ");
    text.push_str(line);
    text.push('\n');
}
