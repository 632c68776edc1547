//! The state of a model with restarts, and how each action changes it.

use std::collections::VecDeque;

use redlock_core::script::SHARED_COUNTER;
use redlock_core::{
    Cause, CauseKind, Command, Event, Fault, FencingToken, Instant, Intent, LeaseMachine,
    LeaseState, LossReason, NodeId, Output, Patience, ReleaseOutcome, Reply,
};

use super::action::Action;
use super::connection::{Answer, Connection, Request};
use super::loss::Gaps;
use super::property::{LATER_KEY_STAYS, LOSS_HAS_CAUSE, NO_FALSE_HOLD, TOKENS_GROW};
use super::rival::{self, Rival};
use super::server::Server;
use super::setup::{Client, Sabotage, Setup, instant, ticks};

/// The state of a model with restarts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    pub(super) now: u8,
    /// The machine of the holder.
    pub(super) machine: LeaseMachine,
    pub(super) connections: Vec<Connection>,
    pub(super) servers: Vec<Server>,
    pub(super) rival: Rival,
    pub(super) restarts_left: u8,
    pub(super) key_losses_left: u8,
    pub(super) snapshots_left: u8,
    /// The server that has restarted last, and whose key it has loaded, if any.
    pub(super) loaded_key: Option<(usize, Client)>,
    /// One bit for each server that has lost the key, until a probe or a restart lets the holder
    /// check it. Only set in a model with a later holder.
    pub(super) unseen_losses: u8,
    /// The fencing token with which the holder has acquired the lease.
    pub(super) fencing: Option<FencingToken>,
    /// The rival has got the lease while the holder relied on it.
    pub(super) has_overlapped: bool,
    /// One bit for each server that the holder has connected to since it was last quiet.
    recovering: u8,
    /// A server has restarted again before the holder had all replies after its last restart.
    pub(super) was_interrupted: bool,
    gaps: Gaps,
    /// The property that a step has broken.
    pub(super) broken: Option<&'static str>,
}

impl World {
    pub(super) fn new(setup: &Setup) -> Self {
        let mut world = Self {
            now: 0,
            machine: setup.machine(Client::Holder, instant(0)),
            connections: vec![Connection::new(&Server::new()); setup.nodes],
            servers: vec![Server::new(); setup.nodes],
            rival: Rival::Waiting,
            restarts_left: setup.restarts,
            key_losses_left: setup.key_losses,
            snapshots_left: setup.snapshots,
            loaded_key: None,
            unseen_losses: 0,
            fencing: None,
            has_overlapped: false,
            recovering: 0,
            was_interrupted: false,
            gaps: Gaps::default(),
            broken: None,
        };
        if let Some(age) = setup.earlier_holder {
            world.save_earlier_key(setup, age);
        }

        let patience = Patience::Attempts(1);
        world.machine.acquire(instant(0), patience).unwrap();
        world.drive(setup, Vec::new());

        for node in 0..setup.nodes {
            if !setup.begins_with_acquire && world.connections[node].has_command() {
                world.execute(node);
                world.reply(setup, node);
            }
            world.connections[node].is_cut_off = setup.is_cut_off;
        }
        world
    }

    /// Lets an earlier holder acquire the lease `age` ticks ago, and release it after a snapshot.
    fn save_earlier_key(&mut self, setup: &Setup, age: u8) {
        let acquired_at = instant(0).saturating_sub(ticks(age));
        rival::acquire(setup, Client::EarlierHolder, acquired_at, &mut self.servers).unwrap();

        for server in &mut self.servers {
            server.take_snapshot();
            if setup.shares_counter {
                server.raise_saved_counter();
            }
            server.remove_key(0);
        }
    }

    /// Returns the world after an action, or `None` if the rival does not get the lease.
    pub(super) fn after(&self, setup: &Setup, action: Action) -> Option<Self> {
        let mut next = self.clone();
        match action {
            Action::Tick => next.tick(setup),
            Action::Execute(node) => {
                next.execute(node);
                while !setup.has_late_replies && next.connections[node].has_reply() {
                    next.reply(setup, node);
                }
            }
            Action::Reply(node) => next.reply(setup, node),
            Action::Snapshot(node) => {
                next.snapshots_left -= 1;
                next.servers[node].take_snapshot();
            }
            Action::Restart(node) => next.restart(node),
            Action::RestartLosingReplies(node) => {
                next.connections[node].lose_replies();
                next.restart(node);
            }
            Action::LoseKey(node) => {
                next.servers[node].remove_key(self.now);
                next.on_key_lost(setup, node);
            }
            Action::Flush(node) => {
                next.servers[node].flush();
                next.on_key_lost(setup, node);
            }
            Action::Connect(node) => next.connect(setup, node),
            Action::Release => next.release(setup),
            Action::Abandon => {
                next.machine.abandon(instant(self.now));
                next.drive(setup, Vec::new());
            }
            Action::RivalAcquires => next.rival_acquires(setup)?,
            Action::RivalReleases => next.rival_releases(),
        }

        if next.is_quiet() {
            next.recovering = 0;
        }
        Some(next)
    }

    pub(super) fn is_held(&self) -> bool {
        self.machine.is_held(instant(self.now))
    }

    pub(super) fn is_connected(&self, node: usize) -> bool {
        let connection = &self.connections[node];
        connection.run == self.servers[node].run && !connection.is_cut_off
    }

    /// Returns whether the holder is connected to each current run, and has all replies.
    pub(super) fn is_quiet(&self) -> bool {
        let is_idle = |node| self.is_connected(node) && !self.connections[node].awaits_reply();
        (0..self.servers.len()).all(is_idle)
    }
}

/// The effects of the actions.
impl World {
    fn tick(&mut self, setup: &Setup) {
        self.now += 1;

        let mut failed = Vec::new();
        for (connection, server) in self.connections.iter_mut().zip(&mut self.servers) {
            server.tick(self.now);
            connection.tick();
            if connection.run == server.run && !connection.is_cut_off {
                connection.probe(self.now, server);
            }
            failed.extend(connection.fail_unsent());
        }

        self.machine.handle_timeout(instant(self.now));
        self.drive(setup, failed);

        if setup.probes_read_key {
            for node in 0..setup.nodes {
                self.read_key(setup, node);
            }
        }
    }

    /// Tells the machine if the probe of this tick has not found its key.
    fn read_key(&mut self, setup: &Setup, node: usize) {
        // During the guard, keys are missing until they are restored.
        if !self.is_connected(node) || self.connections[node].is_guarded() {
            return;
        }
        self.unseen_losses &= !(1 << node);

        let is_missing = !self.servers[node].has(self.now, self.machine.token());
        if is_missing && setup.sabotage != Sabotage::ProbeIgnored {
            self.machine
                .handle_missing_key(instant(self.now), node_id(node));
            self.drive(setup, Vec::new());
        }
    }

    fn execute(&mut self, node: usize) {
        let had_key_of_rival = self.has_key_of_rival(node);
        self.connections[node].execute(self.now, &mut self.servers[node]);

        if had_key_of_rival && !self.has_key_of_rival(node) {
            self.broken = Some(LATER_KEY_STAYS);
        }
    }

    fn has_key_of_rival(&self, node: usize) -> bool {
        let token = self.rival.token();
        token.is_some_and(|token| self.servers[node].has(self.now, token))
    }

    fn reply(&mut self, setup: &Setup, node: usize) {
        let answer = self.connections[node].receive(setup, self.now);
        self.drive(setup, Vec::from_iter(answer));
    }

    fn restart(&mut self, node: usize) {
        self.restarts_left -= 1;
        self.was_interrupted |= self.recovering & 1 << node != 0;
        self.servers[node].restart(self.now);
        self.connections[node].on_restart();
        self.gaps.add(node);
        self.loaded_key = self.owner_of_key(node).map(|owner| (node, owner));
    }

    fn owner_of_key(&self, node: usize) -> Option<Client> {
        let server = &self.servers[node];
        if server.has(self.now, self.machine.token()) {
            Some(Client::Holder)
        } else if self.has_key_of_rival(node) {
            Some(Client::Rival)
        } else if server.has_any_key(self.now) {
            Some(Client::EarlierHolder)
        } else {
            None
        }
    }

    fn on_key_lost(&mut self, setup: &Setup, node: usize) {
        self.key_losses_left -= 1;
        self.gaps.add(node);
        if setup.later_holder.is_some() {
            self.unseen_losses |= 1 << node;
        }
    }

    fn connect(&mut self, setup: &Setup, node: usize) {
        self.recovering |= 1 << node;
        self.unseen_losses &= !(1 << node);

        let has_changed = self.connections[node].connect(self.now, &self.servers[node]);
        if has_changed && setup.sabotage != Sabotage::NoRestore {
            self.machine
                .handle_restart(instant(self.now), node_id(node));
        }
        self.drive(setup, Vec::new());
    }

    fn release(&mut self, setup: &Setup) {
        if self.machine.state() == LeaseState::Held {
            self.begin_round(setup);
        }
        self.machine.release(instant(self.now)).unwrap();
        self.drive(setup, Vec::new());
    }

    fn rival_acquires(&mut self, setup: &Setup) -> Option<()> {
        let machine = rival::acquire(setup, Client::Rival, instant(self.now), &mut self.servers)?;
        if setup.fenced && machine.fencing_token() <= self.fencing {
            self.broken = Some(TOKENS_GROW);
        }

        self.rival = Rival::Holding(machine.token());
        self.has_overlapped = self.is_held();
        Some(())
    }

    fn rival_releases(&mut self) {
        if let Rival::Holding(token) = self.rival {
            for server in &mut self.servers {
                if server.has(self.now, token) {
                    server.remove_key(self.now);
                }
            }
            self.rival = Rival::Done(token);
        }
    }
}

/// The loop of the holder's driver.
impl World {
    /// Passes the answers to the machine, and carries out all that follows at this moment.
    fn drive(&mut self, setup: &Setup, answers: Vec<Answer>) {
        let now = instant(self.now);
        let mut answers = VecDeque::from(answers);
        loop {
            let timer = self.take_outputs(setup, &mut answers);
            for node in 0..setup.nodes {
                if self.is_connected(node) {
                    answers.extend(self.connections[node].send(setup, self.now));
                }
            }

            if let Some(answer) = answers.pop_front() {
                if answer.is_restore && answer.result != Ok(Reply::Ok) {
                    self.gaps.on_restore_failed();
                }
                self.machine.handle_reply(now, answer.id, answer.result);
            } else if timer.is_some_and(|at| at <= now) {
                self.machine.handle_timeout(now);
            } else {
                return;
            }
        }
    }

    /// Takes all outputs of the machine, and returns its next timer.
    fn take_outputs(&mut self, setup: &Setup, answers: &mut VecDeque<Answer>) -> Option<Instant> {
        loop {
            match self.machine.poll_output() {
                Output::Send(command) => answers.extend(self.enqueue(setup, command)),
                Output::Event(event) => self.on_event(setup, &event),
                Output::Wait(timer) => return timer,
            }
        }
    }

    /// Passes a command to its connection. Returns its result if it is the acquire that is missed.
    fn enqueue(&mut self, setup: &Setup, mut command: Command) -> Option<Answer> {
        let node = command.node.index();
        if node == 0 && matches!(command.intent, Intent::CompareAndPexpire { .. }) {
            self.begin_round(setup);
        }

        // The model does not use deadlines. Without them, worlds that behave alike are equal.
        command.deadline = Instant::EPOCH;
        let is_last_acquire = command.id.get() + 1 == setup.nodes as u64;
        let request = Request {
            extras: self.machine.extras(&command),
            overridden: self.machine.override_of(&command),
            command,
            replaced: if setup.shares_counter {
                SHARED_COUNTER
            } else {
                ""
            }
            .to_owned(),
            is_late: false,
        };

        if is_last_acquire && setup.misses_last_node {
            self.gaps.add(node);
            let fault = Fault::NotExecuted(Cause::new(CauseKind::Unreachable));
            return Some(request.answer(Err(fault)));
        }
        self.connections[node].enqueue(request);
        None
    }

    fn begin_round(&mut self, setup: &Setup) {
        self.gaps.begin_round();

        for node in 0..setup.nodes {
            let has_key = self.servers[node].has(self.now, self.machine.token());
            if !has_key || self.connections[node].is_restoring() {
                self.gaps.add(node);
            }
        }
    }

    fn on_event(&mut self, setup: &Setup, event: &Event) {
        let claims_missing_keys = matches!(
            event,
            Event::Released(ReleaseOutcome::AlreadyExpired)
                | Event::Lost {
                    reason: LossReason::Refused
                }
        );
        if claims_missing_keys && !self.gaps.rule_out_quorum(setup.nodes) {
            self.broken = Some(LOSS_HAS_CAUSE);
        }

        match event {
            Event::Acquired { fencing, .. } => {
                self.fencing = *fencing;
                self.gaps.on_granted();
            }
            Event::Renewed { .. } if self.has_overlapped => self.broken = Some(NO_FALSE_HOLD),
            Event::Renewed { .. } => self.gaps.on_granted(),
            _ => {}
        }
    }
}

fn node_id(node: usize) -> NodeId {
    NodeId::new(u8::try_from(node).unwrap())
}
