//! A client: a lease machine with the checks on its inputs and outputs.

use std::time::Duration;

use redlock_core::{
    Cause, CauseKind, CommandId, Error, Event, Fault, Instant, LeaseMachine, LeaseState, NodeId,
    Output, Override, Patience, Reply, Ticket, Token, Ttl,
};

use super::choices::reply;
use super::choices::setup::{Drift, Settings};
use super::promises::Promises;
use super::sent::SentLog;

#[derive(Clone, Debug)]
pub(crate) struct Client {
    machine: LeaseMachine,
    twin: Option<Twin>,
    drift: Drift,
    /// The latest time that was passed to the machine.
    now: Instant,
    pub(crate) sent: SentLog,
    /// All events so far, each with the token that the machine had.
    pub(crate) events: Vec<(Event, Token)>,
    /// How many of `events` the world has checked.
    pub(crate) checked: usize,
    promises: Promises,
}

/// How an acquire begins.
pub(crate) enum Start {
    AtOnce,
    AfterPause,
    TakeOver(Ticket),
}

pub(crate) type ExtendMethod = fn(&mut LeaseMachine, Instant, Duration) -> Result<(), Error>;
pub(crate) type HintMethod = fn(&mut LeaseMachine, Instant, NodeId);

/// A copy of the machine that gets the same inputs but is drained only now and then. Its outputs must be the same.
#[derive(Clone, Debug)]
struct Twin {
    machine: LeaseMachine,
    /// The outputs that the copy must still return.
    outputs: Vec<Output>,
}

/// Requests and inputs. Each may come at any time. Whether the machine must accept it follows from its earlier outputs.
impl Client {
    pub(crate) fn new(settings: &Settings, number: u8, drift: Drift, twin: bool) -> Self {
        // With the number 1, the last four bytes overflow at the first attempt.
        let base = Token::from_bytes([number.wrapping_neg(); Token::LEN]);
        let machine = LeaseMachine::new(settings.spec.clone(), base, u64::from(number));
        Self {
            twin: twin.then(|| Twin {
                machine: machine.clone(),
                outputs: Vec::new(),
            }),
            machine,
            drift,
            now: Instant::EPOCH,
            sent: SentLog::default(),
            events: Vec::new(),
            checked: 0,
            promises: Promises::new(settings.clone(), drift, base),
        }
    }

    pub(crate) fn acquire(&mut self, now: Instant, patience: Patience, start: &Start) {
        let allowed = matches!(self.machine.state(), LeaseState::Idle | LeaseState::Lost(_))
            || self.is_over(now);
        let wall_clock = self.promises.wall_clock(now).filter(|_| allowed);
        let (outcome, outputs) = self.input(now, allowed, |machine| {
            if let Some(micros) = wall_clock {
                machine.set_wall_clock(now, micros);
            }
            match start {
                Start::AtOnce => machine.acquire(now, patience).map_err(Error::from),
                Start::AfterPause => machine
                    .acquire_after_pause(now, patience)
                    .map_err(Error::from),
                Start::TakeOver(ticket) => machine.take_over(now, ticket),
            }
        });
        assert_eq!(outcome.is_ok(), allowed, "{outcome:?}");
        if allowed {
            self.promises.acquire_requested(patience);
            self.promises
                .driver
                .on_acquire(matches!(start, Start::AfterPause));
        }
        self.process(outputs);
    }

    pub(crate) fn extend(&mut self, now: Instant, ttl: Duration, method: ExtendMethod) {
        let possible = Ttl::new(ttl).is_ok_and(|ttl| self.drift.validity(ttl) > Duration::ZERO);
        let held = self.machine.state() == LeaseState::Held && !self.is_over(now);
        let allowed = possible && held && !self.promises.extension_pending();
        let (outcome, outputs) = self.input(now, allowed, |machine| method(machine, now, ttl));
        assert_eq!(outcome.is_ok(), allowed, "{outcome:?}");
        if allowed {
            self.promises.extension_requested();
        }
        self.process(outputs);
    }

    pub(crate) fn release(&mut self, now: Instant) {
        let allowed = matches!(self.machine.state(), LeaseState::Held | LeaseState::Lost(_));
        let over = self.is_over(now);
        let (outcome, outputs) = self.input(now, allowed, |machine| machine.release(now));
        assert_eq!(outcome.is_ok(), allowed, "{outcome:?}");
        if allowed {
            self.promises.release_requested(over);
        }
        self.process(outputs);
        assert!(
            !allowed || !self.machine.is_held(now),
            "held after a release"
        );
    }

    pub(crate) fn abandon(&mut self, now: Instant) {
        let ((), outputs) = self.input(now, true, |machine| machine.abandon(now));
        self.promises.abandoned();
        self.process(outputs);
    }

    pub(crate) fn reply(&mut self, now: Instant, id: CommandId, reply: Result<Reply, Fault>) {
        let awaited = match self.sent.find(id) {
            Some(sent) if sent.meaning.is_none() => {
                sent.meaning = Some(reply::meaning(&sent.replies_as(), &reply));
                true
            }
            Some(_) | None => false,
        };
        let ((), outputs) = self.input(now, awaited, |machine| {
            machine.handle_reply(now, id, reply.clone());
        });
        self.process(outputs);
    }

    pub(crate) fn hint(&mut self, now: Instant, node: NodeId, method: HintMethod) {
        let pausing = self.promises.pause_until().is_some();
        assert!(
            pausing || self.machine.watched().next().is_none(),
            "keys are watched outside a pause"
        );
        let over = self.is_over(now);
        let ((), outputs) = self.input(now, pausing, |machine| method(machine, now, node));
        let has_event = outputs
            .iter()
            .any(|output| matches!(output, Output::Event(_)));
        assert!(over || !has_event, "a hint has caused an event");
        let nodes = self.machine.spec().nodes().len();
        assert!(
            !pausing || [0, nodes].contains(&outputs.len()),
            "a hint has sent more than an attempt"
        );
        self.promises.hinted();
        self.process(outputs);
    }

    pub(crate) fn set_wall_clock(&mut self, now: Instant, micros: u64) {
        let ((), outputs) = self.input(now, true, |machine| machine.set_wall_clock(now, micros));
        self.process(outputs);
    }

    pub(crate) fn timeout(&mut self, now: Instant) {
        let ((), outputs) = self.input(now, true, |machine| machine.handle_timeout(now));
        let is_timeout = true;
        self.process_input(outputs, is_timeout);
        let next = self.machine.next_timeout();
        assert!(
            next.is_none_or(|(at, _)| at > self.now),
            "{next:?} at {:?}",
            self.now
        );
    }

    /// Passes an input to both machines and drains this one. If the input is not `allowed`, only its time may
    /// have an effect.
    fn input<T: PartialEq + std::fmt::Debug>(
        &mut self,
        now: Instant,
        allowed: bool,
        act: impl Fn(&mut LeaseMachine) -> T,
    ) -> (T, Vec<Output>) {
        let idle = (!allowed).then(|| self.machine.clone());
        let has_time_passed = now > self.now;
        self.now = self.now.max(now);
        let outcome = act(&mut self.machine);
        let outputs = drain(&mut self.machine);
        let nodes = self.machine.spec().nodes().len();
        assert!(
            outputs.len() <= LeaseMachine::max_outputs(nodes),
            "{} outputs",
            outputs.len()
        );
        if let Some(mut idle) = idle {
            if has_time_passed {
                // A reply to no command shows the effect of the time alone.
                idle.handle_reply(now, CommandId::new(u64::MAX), Ok(Reply::Nil));
            }
            assert!(
                drain(&mut idle) == outputs && idle == self.machine,
                "a refused input has changed something"
            );
        }
        if let Some(twin) = &mut self.twin {
            assert_eq!(act(&mut twin.machine), outcome);
            twin.outputs.extend(outputs.iter().cloned());
        }
        (outcome, outputs)
    }

    fn process(&mut self, outputs: Vec<Output>) {
        let is_timeout = false;
        self.process_input(outputs, is_timeout);
    }

    fn process_input(&mut self, outputs: Vec<Output>, is_timeout: bool) {
        self.promises.begin_input(self.now);
        let has_failed = outputs
            .iter()
            .any(|output| matches!(output, Output::Event(Event::AttemptFailed { .. })));
        for output in outputs {
            match output {
                Output::Send(command) => {
                    let delayed_release = self.machine.delayed_release(&command);
                    let overridden = self.machine.override_of(&command);
                    match (delayed_release, overridden) {
                        (Some(release), _) => self.promises.delayed_release(&command, release),
                        (None, Some(Override::Restore(number))) => {
                            self.promises.restore(&command, number);
                        }
                        (None, _) => self.promises.command(&command),
                    }
                    let extras = self.machine.extras(&command);
                    self.promises.check_proposal(&command, extras.proposal);
                    self.sent.push(command, extras, delayed_release, overridden);
                }
                Output::Event(event) => {
                    self.promises.event(&event, &mut self.sent);
                    if let Event::Acquired { valid_until, .. } = event {
                        assert_eq!(self.machine.valid_until(), Some(valid_until));
                    }
                    self.events.push((event, self.machine.token()));
                }
                Output::Wait(_) => {}
            }
        }
        self.promises
            .follow_unsent_attempts(&self.machine, is_timeout || has_failed);
        self.promises.end_input(&self.machine);
        let is_due = self
            .promises
            .pause_until()
            .is_some_and(|end| end <= self.now);
        assert!(
            !has_failed || !is_due,
            "the next attempt is due, and has not begun"
        );
    }

    /// Drains the copy and compares its outputs.
    pub(crate) fn drain_twin(&mut self) {
        let Some(twin) = &mut self.twin else { return };
        assert_eq!(
            drain(&mut twin.machine),
            std::mem::take(&mut twin.outputs),
            "the copy differs"
        );
        assert!(twin.machine == self.machine, "the copy differs");
    }
}

/// The inputs that only `redlock-driver` gives.
impl Client {
    pub(crate) fn require_admission(&mut self) {
        self.set(LeaseMachine::require_admission);
        self.promises.driver.on_admission_required();
    }

    pub(crate) fn keep_attempts_open(&mut self) {
        self.set(LeaseMachine::keep_attempts_open);
        self.promises.driver.on_attempts_kept_open();
    }

    pub(crate) fn admit(&mut self, now: Instant) {
        let waits = self.machine.awaits_admission();
        let (first, outputs) = self.input(now, waits, |machine| machine.admit(now));

        let next = CommandId::new(self.sent.all().len() as u64);
        assert_eq!(first, waits.then_some(next));
        if waits {
            assert_eq!(outputs.len(), self.machine.spec().nodes().len());
            self.promises.admitted(self.now);
        }
        self.process(outputs);
    }

    pub(crate) fn skip_attempts_until(&mut self, until: Instant) {
        self.set(|machine| machine.skip_attempts_until(until));
        self.promises.driver.on_skip(until);
    }

    pub(crate) fn limit_wait_for_replicas(&mut self, until: Instant) {
        self.set(|machine| machine.limit_wait_for_replicas(until));
    }

    pub(crate) fn defer(&mut self, now: Instant, id: CommandId) {
        let ((), outputs) = self.input(now, true, |machine| {
            machine.handle_unacknowledged(now, id, Cause::new(CauseKind::NotReplicated));
        });
        self.promises.driver.on_deferred();
        self.process(outputs);
    }

    pub(crate) fn stop_holding(&mut self, now: Instant) {
        let held = self.machine.is_held(now);
        let ((), outputs) = self.input(now, held, |machine| machine.stop_holding(now));

        let sends = outputs.iter().any(|it| matches!(it, Output::Send(_)));
        assert!(!sends, "the holder may still rely on its keys");
        assert!(!self.machine.is_held(now), "held after it has stopped");
        if held {
            self.promises.abandoned();
        }
        self.process(outputs);
    }

    pub(crate) fn restart(&mut self, now: Instant, node: NodeId) {
        let may_have_keys = matches!(
            self.machine.state(),
            LeaseState::Acquiring | LeaseState::Held
        );
        let is_known = node.index() < self.machine.spec().nodes().len();
        let allowed = may_have_keys && is_known;

        let ((), outputs) = self.input(now, allowed, |machine| machine.handle_restart(now, node));
        if allowed {
            self.promises.restarts.on_restart(node);
        }
        self.process(outputs);
    }

    pub(crate) fn missing_key(&mut self, now: Instant, node: NodeId) {
        let allowed = self.machine.is_held(now) && self.machine.may_hold_at(node);

        let ((), outputs) = self.input(now, allowed, |machine| {
            machine.handle_missing_key(now, node);
        });
        if allowed {
            self.promises.restarts.on_missing_key();
        }
        self.process(outputs);
    }

    pub(crate) fn abandon_unused(&mut self, now: Instant) {
        let before = self.sent.all().len();
        self.set(LeaseMachine::cancel_hold_at_least);
        self.abandon(now);

        let mut sent = self.sent.all()[before..].iter();
        assert!(
            sent.all(|it| it.delayed_release.is_none()),
            "an unused lease keeps its span"
        );
    }

    pub(crate) fn hand_over(&mut self, now: Instant) -> Option<Ticket> {
        let held = self.machine.is_held(now);
        let (ticket, mut outputs) = self.input(now, held, |machine| machine.hand_over(now));

        assert_eq!(ticket.is_ok(), held, "{ticket:?}");
        if held {
            for output in outputs.drain(..) {
                let Output::Event(event) = output else {
                    panic!("a hand-over sends {output:?}")
                };
                self.promises.event(&event, &mut self.sent);
            }
            self.promises.handed_over();
        }
        self.process(outputs);
        ticket.ok()
    }

    /// Passes an input that has no time and no output.
    fn set(&mut self, act: impl Fn(&mut LeaseMachine)) {
        let ((), outputs) = self.input(self.now, true, act);
        assert_eq!(outputs, []);
    }
}

/// Queries and checks.
impl Client {
    pub(crate) fn is_transferable(&self) -> bool {
        self.machine.spec().config().hold_at_least().is_none()
    }

    pub(crate) const fn machine(&self) -> &LeaseMachine {
        &self.machine
    }

    pub(crate) const fn promises(&self) -> &Promises {
        &self.promises
    }

    pub(crate) const fn now(&self) -> Instant {
        self.now
    }

    /// Returns whether the lease has ended at `now`, although the machine may not know it yet.
    fn is_over(&self, now: Instant) -> bool {
        self.machine
            .valid_until()
            .is_some_and(|end| self.now.max(now) >= end)
    }

    pub(crate) fn check(&self, now: Instant) {
        let held = self
            .promises
            .end()
            .is_some_and(|end| self.now.max(now) < end);
        assert_eq!(self.machine.is_held(now), held, "at {now:?}");
        let end = self.promises.end();
        assert_eq!(
            self.machine.is_held(Instant::EPOCH),
            end.is_some(),
            "an earlier time counts"
        );
        assert!(
            end.is_none_or(|end| !self.machine.is_held(end)),
            "held at its end"
        );
    }
}

fn drain(machine: &mut LeaseMachine) -> Vec<Output> {
    let mut outputs = Vec::new();
    loop {
        match machine.poll_output() {
            Output::Wait(next) => {
                assert_eq!(next, machine.next_timeout().map(|(at, _)| at));
                return outputs;
            }
            output => outputs.push(output),
        }
    }
}
