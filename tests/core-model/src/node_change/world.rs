//! The state of the model, its actions, and what must hold.

use std::sync::Arc;

use redlock_core::{Cause, CauseKind, Fault, FencingToken};
use stateright::{Model, Property};

use super::client::{Client, instant};
use super::server::Server;
use super::setup::{HORIZON, Lease, SPAN, Setup, Step, TTL};
use crate::check::{shortest_path, visit};
use crate::property::ONE_HOLDER;

/// The second lease has a larger fencing token than the first.
pub const TOKENS_GROW: &str = "fencing tokens grow";

/// The state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    now: u8,
    /// The client with the old list, and that with the new one.
    clients: [Arc<Client>; 2],
    /// `None` while a server does not run.
    servers: Vec<Option<Arc<Server>>>,
    /// How many steps the operator has taken.
    steps_taken: usize,
    /// The tick of the last step that was no wait, while a wait follows.
    waits_since: u8,
    first_token: Option<FencingToken>,
}

/// One thing that happens. Clients have the numbers 0 for the old list, and 1 for the new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Time advances.
    Tick,
    /// The operator takes the next step.
    Operator(Step),
    /// A client begins its acquire.
    Acquire(usize),
    /// The client with the old list extends, releases or hands over its lease.
    SecondCall,
    /// The client with the new list takes the ticket over.
    TakeOver,
    /// The round of a client reaches some servers.
    Round {
        /// The number of the client.
        client: usize,
        /// A bit for each server that it reaches.
        reached: u8,
    },
}

const OLD: usize = 0;
const NEW: usize = 1;

/// Visits every world, and checks that all properties hold and that both clients get the lease.
///
/// # Panics
/// If a property does not hold, with the steps of a counterexample. Also if the number of worlds is
/// not `pinned`.
pub fn verify(setup: &Setup, pinned: usize) {
    let (broken, worlds) = visit(setup);
    if let Some(property) = broken.first() {
        panic!("{property}?\n{:?}", counterexample(setup, property));
    }
    assert_eq!(worlds, pinned, "worlds");
}

/// Returns the steps of a shortest path to a world in which the property does not hold.
///
/// # Panics
/// If the property holds everywhere.
#[must_use]
pub fn counterexample(setup: &Setup, property: &'static str) -> Vec<Action> {
    shortest_path(setup, property).into_actions()
}

impl Model for Setup {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(self)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        if world.now < HORIZON {
            actions.push(Action::Tick);
        }
        actions.extend(world.next_step(self).map(Action::Operator));
        world.add_calls(self, actions);
        world.add_rounds(actions);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        next.apply(self, action);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDER, |_, world: &World| {
                !world.clients.iter().all(|it| it.has_resource(world.now))
            }),
            Property::always(TOKENS_GROW, |_, world: &World| world.do_tokens_grow()),
            Property::sometimes("both get the lease", |setup: &Self, world: &World| {
                let is_done = world.steps_taken == setup.steps.len();
                is_done && world.tokens().is_some()
            }),
        ]
    }
}

/// What can happen.
impl World {
    fn new(setup: &Setup) -> Self {
        let (old_list, new_list) = (setup.change.old_list(), setup.change.new_list());
        let server = |number| old_list.contains(&number).then(|| Arc::new(Server::used()));

        Self {
            now: 0,
            servers: (0..old_list.end.max(new_list.end)).map(server).collect(),
            clients: [
                Arc::new(Client::new(OLD, old_list, setup.lease)),
                Arc::new(Client::new(NEW, new_list, Lease::Plain)),
            ],
            steps_taken: 0,
            waits_since: 0,
            first_token: None,
        }
    }

    /// Returns the next step of the operator, unless that is a wait which is not over.
    fn next_step(&self, setup: &Setup) -> Option<Step> {
        let step = *setup.steps.get(self.steps_taken)?;
        let wait = match (step, setup.lease) {
            (Step::AwaitTtl, _) => TTL,
            (Step::AwaitSpans, Lease::AtLeast | Lease::Ticket) => SPAN,
            _ => 0,
        };
        (self.now >= self.waits_since + wait).then_some(step)
    }

    fn add_calls(&self, setup: &Setup, actions: &mut Vec<Action>) {
        let has_taken = |step| setup.steps[..self.steps_taken].contains(&step);
        let [old, new] = &self.clients;

        if !has_taken(Step::EndRollout) {
            if old.is_new() {
                actions.push(Action::Acquire(OLD));
            }
            if old.may_make_second_call(self.now) {
                actions.push(Action::SecondCall);
            }
        }

        if has_taken(Step::BeginRollout) && new.is_new() {
            actions.push(Action::Acquire(NEW));
            if old.has_ticket() {
                actions.push(Action::TakeOver);
            }
        }
    }

    fn add_rounds(&self, actions: &mut Vec<Action>) {
        for (client, state) in self.clients.iter().enumerate() {
            if state.servers_of_round().next().is_none() {
                continue;
            }

            let running = state
                .servers_of_round()
                .filter(|&server| self.servers[server].is_some());
            let reachable = running.fold(0, |bits, server| bits | 1 << server);

            let subsets = (0..=reachable).filter(|bits| bits & !reachable == 0);
            actions.extend(subsets.map(|reached| Action::Round { client, reached }));
        }
    }

    /// Returns the fencing tokens, if both clients have one.
    fn tokens(&self) -> Option<[FencingToken; 2]> {
        let [old, new] = &self.clients;
        Some([old.fencing_token()?, new.fencing_token()?])
    }

    fn do_tokens_grow(&self) -> bool {
        let is_later = |token| Some(token) > self.first_token;
        self.tokens().is_none_or(|it| it.into_iter().any(is_later))
    }
}

/// The effects of the actions.
impl World {
    fn apply(&mut self, setup: &Setup, action: Action) {
        let now = self.now;
        match action {
            Action::Tick => self.tick(),
            Action::Operator(step) => self.take_step(setup, step),
            Action::Acquire(client) => self.acquire(client),
            Action::SecondCall => self.client_mut(OLD).make_second_call(now),
            Action::TakeOver => {
                let [old, new] = self.clients.each_mut().map(Arc::make_mut);
                new.take_over(now, old);
            }
            Action::Round { client, reached } => self.run_round(client, reached),
        }

        if self.first_token.is_none() {
            self.first_token = self.clients.iter().find_map(|it| it.fencing_token());
        }
    }

    fn tick(&mut self) {
        self.now += 1;

        for server in self.servers.iter_mut().flatten() {
            Arc::make_mut(server).drop_expired(instant(self.now));
        }
        for client in &mut self.clients {
            Arc::make_mut(client).on_tick(self.now);
        }
    }

    fn acquire(&mut self, client: usize) {
        let now = self.now;
        if self.clients.iter().all(|it| it.is_new()) {
            self.client_mut(client).set_clock_ahead(now);
        }
        self.client_mut(client).acquire(now);
    }

    fn run_round(&mut self, client: usize, reached: u8) {
        for _ in 0..self.clients[client].servers_of_round().count() {
            self.run_command(client, reached);
        }

        // A key that stays can only keep the other client out, so each delete runs at once.
        while self.clients[client].has_delete_next() {
            self.run_command(client, u8::MAX);
        }
    }

    fn run_command(&mut self, client: usize, reached: u8) {
        let now = self.now;
        let (number, sent) = self.clients[client].next_command();
        let is_reached = reached & (1 << number) != 0;

        let result = match &mut self.servers[number] {
            Some(server) if is_reached => Ok(Arc::make_mut(server).execute(instant(now), sent)),
            _ => Err(Fault::NotExecuted(Cause::new(CauseKind::Unreachable))),
        };
        self.client_mut(client).on_result(now, result);
    }

    fn take_step(&mut self, setup: &Setup, step: Step) {
        let (old_list, new_list) = (setup.change.old_list(), setup.change.new_list());

        match step {
            Step::StopOldNodes => {
                for server in old_list.filter(|it| !new_list.contains(it)) {
                    self.servers[server] = None;
                }
            }
            Step::StartNewNodes => {
                for server in new_list.filter(|it| !old_list.contains(it)) {
                    self.servers[server] = Some(Arc::new(Server::empty()));
                }
            }
            Step::RaiseAtOldList => raise_counters(self.now, &mut self.servers[old_list]),
            Step::RaiseAtNewList => raise_counters(self.now, &mut self.servers[new_list]),
            Step::BeginRollout | Step::EndRollout | Step::AwaitTtl | Step::AwaitSpans => {}
        }
        self.steps_taken += 1;

        let is_wait = |step: &Step| matches!(step, Step::AwaitTtl | Step::AwaitSpans);
        if !setup.steps.get(self.steps_taken).is_some_and(is_wait) {
            self.waits_since = 0;
        } else if !is_wait(&step) {
            self.waits_since = self.now;
        }
    }

    fn client_mut(&mut self, client: usize) -> &mut Client {
        Arc::make_mut(&mut self.clients[client])
    }
}

/// Copies the largest counter to all of these servers, as `redlock fence --raise` does.
fn raise_counters(now: u8, servers: &mut [Option<Arc<Server>>]) {
    let counters = servers.iter().flatten().map(|it| it.counter(instant(now)));
    let largest = counters.max().unwrap();

    for server in servers.iter_mut().flatten() {
        Arc::make_mut(server).raise_counter(instant(now), largest);
    }
}
