//! The state of the model, and how each action changes it.

mod client;
mod connection;
mod overrides;
mod server;
mod tokens;

use std::sync::Arc;

use redlock_core::{
    Cause, CauseKind, Command, Event, Fault, Instant, Intent, LeaseState, NodeId,
    NotAcquiredReason, Output, ReleaseOutcome, Reply, TimerKind, Token, quorum,
};

use crate::action::{Action, Request};
use crate::coverage::StepOutcome;
use crate::setup::{Clocks, Faults, Sabotage, Setup, Timers, base_token, instant, ticks};

use client::Client;
use connection::Connection;
pub(crate) use connection::PendingCommand;
use server::Server;
use tokens::FencingTokens;

/// The state of the model. Worlds share the parts in which they do not differ.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    pub(crate) now: u8,
    /// Set at the end of a moment: only nodes from this one on may still execute commands.
    pub(crate) closing: Option<usize>,
    pub(crate) clients: Vec<Arc<Client>>,
    pub(crate) servers: Vec<Arc<Server>>,
    /// The connection of each client to each node, at `client * nodes + node`.
    pub(crate) connections: Vec<Arc<Connection>>,
    fencing_tokens: FencingTokens,
    pub(crate) faults_left: Faults,
    pub(crate) hints_left: u8,
    pub(crate) other_acquires_left: u8,
    pub(crate) sabotage_left: bool,
    /// The first promise of a machine that was broken in some other way than the properties cover.
    pub(crate) flaw: Option<&'static str>,
    pub(crate) outcome: StepOutcome,
}

impl World {
    pub(crate) fn new(setup: &Setup) -> Self {
        let clients = 0..setup.plans.len();
        Self {
            now: 0,
            closing: None,
            connections: clients
                .clone()
                .flat_map(|_| (0..setup.nodes).map(|_| Arc::default()))
                .collect(),
            clients: clients
                .map(|client| Arc::new(Client::new(setup, client)))
                .collect(),
            servers: (0..setup.servers())
                .map(|server| Arc::new(Server::new(setup, server)))
                .collect(),
            fencing_tokens: FencingTokens::default(),
            faults_left: setup.faults,
            hints_left: setup.hints,
            other_acquires_left: setup.other_acquires,
            sabotage_left: matches!(setup.sabotage, Sabotage::RestartEmpty | Sabotage::ClockJump),
            flaw: None,
            outcome: StepOutcome::default(),
        }
    }

    pub(crate) fn instant(&self) -> Instant {
        instant(self.now)
    }

    /// Returns the world after an action.
    pub(crate) fn after(&self, setup: &Setup, action: Action) -> Self {
        let mut next = Self {
            outcome: StepOutcome::default(),
            ..self.clone()
        };
        match action {
            Action::Tick => next.tick(setup),
            Action::EndMoment => next.closing = Some(0),
            Action::ExecuteAndReply {
                client,
                node,
                ahead,
            } => next.exchange(setup, client, node, ahead),
            Action::Request { client, request } => {
                let now = next.now;
                if request == Request::Acquire {
                    next.fencing_tokens.on_acquire(setup, client);
                }
                next.change(setup, client, |state| {
                    state.request(setup, client, now, request);
                });
                next.share_ticket(setup, client, request);
            }
            Action::Hint { client, node } => next.hint(setup, client, node),
            Action::HandleTimer { client } => next.handle_timer(setup, client),
            Action::Execute {
                client,
                node,
                position,
            } => {
                next.execute(setup, client, node, position);
                if next.closing.is_some() {
                    next.closing = Some(node);
                }
            }
            Action::TakeNumber { server } => next.take_number(server),
            Action::Reply {
                client,
                node,
                position,
            }
            | Action::Exchange {
                client,
                node,
                position,
            } => {
                if matches!(action, Action::Exchange { .. }) {
                    next.execute(setup, client, node, position);
                }
                let pending = next
                    .connection_mut(setup, client, node)
                    .in_flight
                    .remove(position);
                next.deliver_reply(setup, client, node, pending);
            }
            Action::Refuse {
                client,
                node,
                position,
            } => {
                next.faults_left.refusals -= 1;
                let refused = Fault::NotExecuted(Cause::new(CauseKind::Unreachable));
                next.connection_mut(setup, client, node).in_flight[position].reply =
                    Some(Err(refused));
            }
            Action::BreakConnection { client, node } => next.break_connection(setup, client, node),
            Action::ExecuteLeftover {
                client,
                node,
                position,
            } => {
                let pending = next
                    .connection_mut(setup, client, node)
                    .leftovers
                    .remove(position);
                let _ = next.carry_out(setup, node, &pending);
            }
            Action::ExpireEarly { server } => {
                let now = next.instant();
                Arc::make_mut(&mut next.servers[server]).expire_early(now);
            }
            Action::RestartEmpty { server } => {
                next.sabotage_left = false;
                Arc::make_mut(&mut next.servers[server]).restart_empty();
            }
            Action::JumpClock { server } => {
                next.sabotage_left = false;
                let now = next.instant();
                Arc::make_mut(&mut next.servers[server]).jump_clock(setup, now);
            }
        }
        next
    }
}

/// The effects of the actions.
impl World {
    fn tick(&mut self, setup: &Setup) {
        self.now += 1;
        self.closing = None;
        let now = self.instant();
        for server in &mut self.servers {
            Arc::make_mut(server).drop_expired(now);
        }
        if setup.timers == Timers::Punctual {
            // Timers that are not due are handled as well. This changes only the machine's last known time, and so
            // keeps machines equal that behave alike.
            (0..self.clients.len()).for_each(|client| self.handle_timer(setup, client));
        }
    }

    fn handle_timer(&mut self, setup: &Setup, client: usize) {
        let now = self.instant();
        self.change(setup, client, |state| state.machine.handle_timeout(now));
        if self.clients[client]
            .machine
            .next_timeout()
            .is_some_and(|(at, _)| at <= now)
        {
            self.flaw = Some("a timer is due again at once");
        }
    }

    /// Passes a hint to a machine. One that changes nothing does not count, because the world stays the same.
    fn hint(&mut self, setup: &Setup, client: usize, node: usize) {
        let (now, before) = (self.instant(), Arc::clone(&self.clients[client]));
        let node = NodeId::new(u8::try_from(node).unwrap());
        self.change(setup, client, |state| {
            if setup.plans[client].waits_in_line {
                state.machine.handle_hint_with_full_timeout(now, node);
            } else {
                state.machine.handle_hint(now, node);
            }
        });
        let after = &self.clients[client].machine;
        if *after == before.machine {
            return;
        }
        self.hints_left -= 1;
        if after.state() != before.machine.state() || !self.outcome.events.is_empty() {
            self.flaw = Some("a hint has brought news");
        }
        self.outcome.hinted = after.token() != before.machine.token();
    }

    fn execute(&mut self, setup: &Setup, client: usize, node: usize, position: usize) {
        let pending = self.connection(setup, client, node).in_flight[position].clone();
        let reply = self.carry_out(setup, node, &pending);
        let is_delete = matches!(pending.command.intent, Intent::CompareAndDelete { .. });
        let is_yes = matches!(reply, Reply::Ok | Reply::Int(1..));
        self.connection_mut(setup, client, node).in_flight[position].reply = Some(Ok(reply));

        if is_yes && !is_delete && setup.plans[client].awaits_replicas.is_some() {
            let (now, id) = (self.instant(), pending.command.id);
            let cause = Cause::new(CauseKind::NotReplicated);
            self.change(setup, client, |state| {
                state.machine.handle_unacknowledged(now, id, cause);
            });
        }
    }

    fn exchange(&mut self, setup: &Setup, client: usize, node: usize, ahead: usize) {
        for client in std::iter::repeat_n(other(client), ahead).chain([client]) {
            let position = self
                .connection(setup, client, node)
                .executable(setup.order)
                .next()
                .unwrap();
            self.execute(setup, client, node, position);
            // The checker never sees this intermediate world, so it must be checked here.
            if setup.clocks != Clocks::Wrong && !self.quorum_holds_token(setup) {
                self.flaw = Some("a key went while its holder was sure of it");
            }
        }
        let pending = self.connection_mut(setup, client, node).in_flight.remove(0);
        self.deliver_reply(setup, client, node, pending);
    }

    fn carry_out(&mut self, setup: &Setup, node: usize, pending: &PendingCommand) -> Reply {
        let now = self.instant();
        let server = Arc::make_mut(&mut self.servers[setup.server(node)]);
        server.execute(setup, now, pending)
    }

    fn deliver_reply(
        &mut self,
        setup: &Setup,
        client: usize,
        node: usize,
        pending: PendingCommand,
    ) {
        let PendingCommand {
            command,
            reply,
            overridden,
            ..
        } = pending;
        let Some(reply) = reply else { return };
        let reply = reply.map(|reply| self.alter_number(setup, client, reply));
        self.outcome.answered = overridden;
        self.outcome.repaired = setup.fenced && reply == Ok(Reply::Ok);
        let now = self.instant();
        let id = match self.connection(setup, client, node).newest_acquire {
            Some(newest) if command.intent.acquires() => newest,
            _ => command.id,
        };
        let timer = self.clients[client].machine.next_timeout();
        self.outcome.replied_between_rounds = matches!(timer, Some((_, TimerKind::Renewal)));
        let acquired = command.intent.acquires().then_some(command.intent.token());
        let deletes = self.change(setup, client, |state| {
            state.machine.handle_reply(now, id, reply);
        });
        self.outcome.deleted_again = acquired.is_some_and(|token| deletes.contains(&token));
    }

    /// Breaks a connection. All commands without a reply fail as unknown, and may still be executed.
    fn break_connection(&mut self, setup: &Setup, client: usize, node: usize) {
        self.faults_left.breaks -= 1;
        let kind = if setup.plans[client].stays_open {
            CauseKind::Stale
        } else {
            CauseKind::Disconnected
        };

        let now = self.instant();
        for pending in std::mem::take(&mut self.connection_mut(setup, client, node).in_flight) {
            let id = pending.command.id;
            if pending.reply.is_none() {
                self.connection_mut(setup, client, node)
                    .leftovers
                    .push(pending);
            }
            let broken = Err(Fault::Unknown(Cause::new(kind)));
            self.change(setup, client, |state| {
                state.machine.handle_reply(now, id, broken);
            });
        }
    }

    /// Passes an input to a client and carries out the outputs. Returns the tokens of the deletes that it sends.
    fn change(
        &mut self,
        setup: &Setup,
        client: usize,
        act: impl FnOnce(&mut Client),
    ) -> Vec<Token> {
        let now = self.instant();
        let state = Arc::make_mut(&mut self.clients[client]);
        let was_held = state.machine.is_held(now);
        let before = state.machine.valid_until();
        let is_releasing = state.is_releasing();
        act(state);
        if state.machine.awaits_admission() && !setup.plans[client].waits_for_admission {
            state.machine.admit(now);
        }

        let mut deletes = Vec::new();
        let mut granted = false;
        loop {
            match Arc::make_mut(&mut self.clients[client])
                .machine
                .poll_output()
            {
                Output::Send(command) => {
                    if let Intent::CompareAndDelete { token } = command.intent {
                        deletes.push(token);
                    }
                    self.send(setup, client, command);
                }
                Output::Event(event) => {
                    granted |= matches!(
                        event,
                        Event::Acquired { .. } | Event::Extended { .. } | Event::Renewed { .. }
                    );
                    if !was_held && matches!(event, Event::Extended { .. } | Event::Renewed { .. })
                    {
                        self.flaw = Some("a lease that had ended is back");
                    }
                    if is_releasing && matches!(event, Event::Lost { .. }) {
                        self.flaw = Some("lost after it was given back");
                    }
                    self.on_event(setup, client, event);
                }
                Output::Wait(_) => break,
            }
        }
        let after = self.clients[client].machine.valid_until();
        if after > before && !granted {
            self.flaw = Some("validity has grown without a quorum");
        }
        self.outcome.shortened |= after.is_some() && after < before;
        deletes
    }

    fn send(&mut self, setup: &Setup, client: usize, mut command: Command) {
        let node = command.node.index();
        // Where keys expire at any moment, a delete adds nothing.
        if setup.clocks == Clocks::Wrong && !command.intent.acquires() {
            return;
        }
        if setup.sabotage == Sabotage::OneToken {
            replace_token(&mut command.intent, base_token(client));
        }
        let extras = self.clients[client].machine.extras(&command);
        let overridden = self.clients[client].machine.override_of(&command);
        let delayed_release = self.clients[client]
            .machine
            .delayed_release(&command)
            .filter(|_| setup.sabotage != Sabotage::TokenKept);
        let connection = self.connection_mut(setup, client, node);
        if setup.sabotage == Sabotage::OldReplies && command.intent.acquires() {
            connection.newest_acquire = Some(command.id);
        }
        // The model does not use deadlines. Without them, worlds that behave alike are equal.
        command.deadline = Instant::EPOCH;
        connection.in_flight.push(PendingCommand {
            command,
            extras,
            delayed_release,
            overridden,
            reply: None,
        });
    }

    fn on_event(&mut self, setup: &Setup, client: usize, event: Event) {
        if !Arc::make_mut(&mut self.clients[client]).on_event(
            &setup.plans[client],
            self.now,
            &event,
        ) {
            self.flaw = Some("a request has ended twice");
        }
        match &event {
            Event::Acquired {
                fencing,
                valid_until,
                ..
            } => {
                let validity_left = valid_until.saturating_since(self.instant());
                self.outcome.acquired_overdue =
                    validity_left + ticks(setup.timeout) < ticks(setup.ttl);

                if let Some(flaw) = self.fencing_tokens.on_acquired(setup, client, *fencing) {
                    self.flaw = Some(flaw);
                }
            }
            Event::Released(ReleaseOutcome::Released) => {
                let free = self.free_nodes(setup, self.clients[client].machine.token());
                if free < quorum(setup.nodes) {
                    self.flaw = Some("released, but no quorum is free of the token for good");
                }
            }
            Event::AcquireFailed(failure)
                if setup.plans[client].shares_counter
                    && failure.reason == NotAcquiredReason::FencingDisagreement =>
            {
                self.flaw = Some("different numbers have made a second step fail");
            }
            Event::Lost { .. } if self.clients[client].machine.state() == LeaseState::Held => {
                self.flaw = Some("lost, but held");
            }
            _ => {}
        }
        self.outcome.events.push((client, event));
    }

    /// Returns the number of nodes that do not have the token and cannot get it from a command in flight.
    fn free_nodes(&self, setup: &Setup, token: Token) -> usize {
        let has = |node: usize| self.servers[setup.server(node)].holds(self.instant(), token);
        let expects = |node: usize| {
            (0..self.clients.len())
                .flat_map(|client| self.connection(setup, client, node).unexecuted())
                .any(|command| command.intent.acquires() && command.intent.token() == token)
        };
        (0..setup.nodes)
            .filter(|node| !has(*node) && !expects(*node))
            .count()
    }

    /// Returns the clients that hold the lease.
    pub(crate) fn holders(&self) -> impl Iterator<Item = usize> {
        let now = self.instant();
        (0..self.clients.len()).filter(move |client| self.clients[*client].machine.is_held(now))
    }

    /// Returns whether a majority of servers holds the token of each holder until its lease ends.
    pub(crate) fn quorum_holds_token(&self, setup: &Setup) -> bool {
        let now = self.instant();
        self.holders().all(|client| {
            let machine = &self.clients[client].machine;
            let (token, end) = (machine.token(), machine.valid_until());
            let keeps =
                |server: &Server| server.holds(now, token) && server.expires_at(setup, now) >= end;
            self.servers.iter().filter(|server| keeps(server)).count() >= quorum(self.servers.len())
        })
    }

    /// Returns whether a majority of servers keeps the resource locked for each span that a release has promised.
    pub(crate) fn quorum_keeps_span(&self, setup: &Setup) -> bool {
        let ends = self
            .clients
            .iter()
            .filter_map(|client| client.promised_span_end);
        ends.filter(|end| self.now < *end).all(|end| {
            let keeps =
                |server: &Server| server.expires_at(setup, self.instant()) >= Some(instant(end));
            self.servers.iter().filter(|server| keeps(server)).count() >= quorum(self.servers.len())
        })
    }

    pub(crate) fn connection(&self, setup: &Setup, client: usize, node: usize) -> &Connection {
        &self.connections[client * setup.nodes + node]
    }

    fn connection_mut(&mut self, setup: &Setup, client: usize, node: usize) -> &mut Connection {
        Arc::make_mut(&mut self.connections[client * setup.nodes + node])
    }
}

fn replace_token(intent: &mut Intent, with: Token) {
    match intent {
        Intent::SetNxPx { token, .. }
        | Intent::FencedAcquire { token, .. }
        | Intent::CompareAndDelete { token }
        | Intent::CompareAndPexpire { token, .. } => *token = with,
    }
}

/// Returns the other of the two clients.
pub(crate) const fn other(client: usize) -> usize {
    1 - client
}
