//! A client: its machine, its commands in flight, and what it has been promised.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use redlock_core::{
    Command, CommandExtras, Config, DelayedRelease, Event, Fault, FencingToken, Instant,
    LeaseMachine, LeaseSpec, LeaseState, Output, Override, Patience, ReleaseOutcome, Renewal,
    Reply, Ticket,
};

use super::setup::{Lease, SPAN, TTL};
use crate::setup::{FENCING_KEY, RESOURCE, base_token};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Client {
    machine: LeaseMachine,
    lease: Lease,
    first_server: usize,
    stage: Stage,
    in_flight: VecDeque<SentCommand>,
    fencing_token: Option<FencingToken>,
    /// The tick at which the span of `hold_at_least` or of the hand-over ends.
    span_end: u8,
    ticket: Option<Ticket>,
}

/// Which calls a client has made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    New,
    AcquireBegun,
    SecondCallBegun,
    /// The second call has promised that the resource stays locked for the span.
    SpanPromised,
}

/// A command, with all that a driver asks the machine about it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct SentCommand {
    pub(super) command: Command,
    pub(super) extras: CommandExtras,
    pub(super) delayed_release: Option<DelayedRelease>,
    pub(super) overridden: Option<Override>,
}

impl Client {
    pub(super) fn new(number: usize, servers: Range<usize>, lease: Lease) -> Self {
        let mut config = Config::builder()
            .ttl(ticks(TTL))
            // A round can arrive at the next tick.
            .operation_timeout(ticks(1) * 3 / 2)
            .auto_renew(Renewal::Off);
        if lease == Lease::AtLeast {
            config = config.hold_at_least(ticks(SPAN));
        }

        let names: Vec<_> = servers.clone().map(|it| format!("n{it}").into()).collect();
        let spec = LeaseSpec::new(RESOURCE, names, config.build().unwrap()).unwrap();
        let spec = spec.with_fencing(FENCING_KEY).unwrap();

        Self {
            machine: LeaseMachine::new(spec, base_token(number), 0),
            lease,
            first_server: servers.start,
            stage: Stage::New,
            in_flight: VecDeque::new(),
            fencing_token: None,
            span_end: 0,
            ticket: None,
        }
    }

    pub(super) fn is_new(&self) -> bool {
        self.stage == Stage::New
    }

    pub(super) fn may_make_second_call(&self, now: u8) -> bool {
        let has_second_call = self.lease != Lease::Plain && self.stage == Stage::AcquireBegun;
        has_second_call && self.machine.is_held(instant(now))
    }

    /// Returns whether the client holds the lease, or relies on a span in which it stays locked.
    pub(super) fn has_resource(&self, now: u8) -> bool {
        let relies_on_span = self.stage == Stage::SpanPromised && now < self.span_end;
        relies_on_span || self.machine.is_held(instant(now))
    }

    pub(super) const fn fencing_token(&self) -> Option<FencingToken> {
        self.fencing_token
    }

    pub(super) const fn has_ticket(&self) -> bool {
        self.ticket.is_some()
    }

    /// Returns the server of each command in flight.
    pub(super) fn servers_of_round(&self) -> impl Iterator<Item = usize> {
        self.in_flight.iter().map(|sent| self.server_of(sent))
    }

    /// Returns the oldest command in flight, and its server.
    pub(super) fn next_command(&self) -> (usize, &SentCommand) {
        let sent = &self.in_flight[0];
        (self.server_of(sent), sent)
    }

    pub(super) fn has_delete_next(&self) -> bool {
        let next = self.in_flight.front();
        next.is_some_and(|sent| sent.command.intent.deletes())
    }

    /// Lets the acquire propose a number that is far above all counters.
    pub(super) fn set_clock_ahead(&mut self, now: u8) {
        self.machine.set_wall_clock(instant(now), 100);
    }

    pub(super) fn acquire(&mut self, now: u8) {
        self.stage = Stage::AcquireBegun;
        let patience = Patience::Attempts(1);
        self.machine.acquire(instant(now), patience).unwrap();
        self.take_outputs(now);
    }

    /// Takes over the ticket of `giver`, whose span then promises nothing.
    pub(super) fn take_over(&mut self, now: u8, giver: &mut Self) {
        let ticket = giver.ticket.take().unwrap();
        giver.span_end = 0;

        self.stage = Stage::AcquireBegun;
        self.machine.take_over(instant(now), &ticket).unwrap();
        self.take_outputs(now);
    }

    pub(super) fn make_second_call(&mut self, now: u8) {
        self.stage = Stage::SecondCallBegun;
        let at = instant(now);

        match self.lease {
            Lease::Plain => {}
            Lease::Extended => self.machine.extend(at, ticks(TTL)).unwrap(),
            Lease::AtLeast => self.machine.release(at).unwrap(),
            Lease::Ticket => {
                self.span_end = now + SPAN;
                self.machine.prepare_hand_over(at, ticks(SPAN)).unwrap();
            }
        }
        self.take_outputs(now);
    }

    /// Ends the next command with this result.
    pub(super) fn on_result(&mut self, now: u8, result: Result<Reply, Fault>) {
        let sent = self.in_flight.pop_front().unwrap();
        self.machine
            .handle_reply(instant(now), sent.command.id, result);
        self.take_outputs(now);
    }

    pub(super) fn on_tick(&mut self, now: u8) {
        self.machine.handle_timeout(instant(now));
        self.take_outputs(now);
    }

    const fn server_of(&self, sent: &SentCommand) -> usize {
        self.first_server + sent.command.node.index()
    }

    fn take_outputs(&mut self, now: u8) {
        loop {
            match self.machine.poll_output() {
                Output::Send(command) => self.send(command),
                Output::Event(event) => self.on_event(now, &event),
                Output::Wait(_) => return,
            }
        }
    }

    fn send(&mut self, command: Command) {
        self.in_flight.push_back(SentCommand {
            extras: self.machine.extras(&command),
            delayed_release: self.machine.delayed_release(&command),
            overridden: self.machine.override_of(&command),
            // The model does not use deadlines. Without them, worlds that behave alike are equal.
            command: Command {
                deadline: Instant::EPOCH,
                ..command
            },
        });
    }

    fn on_event(&mut self, now: u8, event: &Event) {
        match (event, self.lease) {
            (Event::Acquired { fencing, .. }, _) => {
                self.fencing_token = *fencing;
                self.span_end = now + SPAN;
            }
            (Event::Released(ReleaseOutcome::Released), Lease::AtLeast) => {
                self.stage = Stage::SpanPromised;
            }
            (Event::Extended { .. }, Lease::Ticket) if self.machine.state() == LeaseState::Held => {
                self.ticket = Some(self.machine.hand_over(instant(now)).unwrap());
                self.stage = Stage::SpanPromised;
            }
            _ => {}
        }
    }
}

/// A tick is so long that the margin for drift does not matter.
fn ticks(number: u8) -> Duration {
    Duration::from_secs(10) * number.into()
}

pub(super) fn instant(tick: u8) -> Instant {
    Instant::from_epoch(ticks(tick))
}
