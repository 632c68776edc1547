//! The clients, handles and servers of a scenario.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Config, Instant, LeaseMachine, LeaseSpec, Token};

use crate::clock::Clock;
use crate::mode::Mode;
use crate::options::{Options, RESOURCES, overlap};
use crate::system::connection::Connection;
use crate::system::events::Message;
use crate::system::restart_guard::RestartGuard;
use crate::system::sabotage::Sabotage;
use crate::system::server::Server;
use crate::violation::InvariantViolation;

/// A process with a clock of its own.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) clock: Clock,
    /// By how much its wall clock is wrong, in microseconds. `None` if it does not use one.
    pub(crate) wall_clock_error: Option<i64>,
    /// The server behind each node of its configuration.
    pub(crate) route: Vec<usize>,
    /// One restart guard for each server; empty if the client has none.
    pub(crate) guards: Vec<RestartGuard>,
    /// One connection for each server; empty unless the client restores its keys.
    pub(crate) connections: Vec<Connection>,
    pub(crate) paused: bool,
    /// The id of its current or last suspension.
    pub(crate) fault_id: u64,
    /// The messages that arrived while it was suspended.
    pub(crate) inbox: VecDeque<Message>,
}

/// A lease handle: one machine and its user.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) client: usize,
    pub(crate) resource: usize,
    pub(crate) incarnation: u32,
    pub(crate) machine: LeaseMachine,
    pub(crate) sabotage: Sabotage,
    /// The next timeout that the machine asked for.
    pub(crate) next_timeout: Option<Instant>,
    /// The true time at which the timer fires.
    pub(crate) timer: Option<u64>,
    /// How many times its user will still act.
    pub(crate) actions_left: u32,
}

/// All clients, handles and servers, and the true time.
#[derive(Debug)]
pub(crate) struct Participants {
    /// The true time, in nanoseconds since the scenario began.
    pub(crate) now: u64,
    pub(crate) mode: Mode,
    pub(crate) clients: Vec<Client>,
    pub(crate) handles: Vec<Handle>,
    pub(crate) servers: Vec<Server>,
    restart_guard: Option<Duration>,
    /// The settings of each handle's machine, from which a restart creates a new one.
    specs: Vec<LeaseSpec>,
}

/// When the scenario begins, in microseconds since 1970.
const SCENARIO_START: u64 = 1_800_000_000_000_000;
const NAMES: [&[&str]; RESOURCES] = [&["orders"], &["stock"], &["orders", "stock"]];
const NODES: [&str; 5] = ["redis-a", "redis-b", "redis-c", "redis-d", "redis-e"];
const CLIENTS: [&str; 6] = ["A", "B", "C", "D", "E", "F"];

impl Participants {
    pub(crate) fn new(
        options: &Options,
        mode: Mode,
        offsets_ms: impl Fn(usize) -> u64,
    ) -> Result<Self, InvariantViolation> {
        let drifts = options.servers.iter().enumerate();
        let mut participants = Self {
            now: 0,
            mode,
            clients: Vec::with_capacity(CLIENTS.len()),
            handles: Vec::with_capacity(2 * CLIENTS.len()),
            servers: drifts
                .map(|(index, drift)| Server::new(*drift, offsets_ms(index), mode))
                .collect(),
            restart_guard: options.restart_guard,
            specs: Vec::with_capacity(2 * CLIENTS.len()),
        };
        for (client, route) in options.clients.iter().zip(&options.routes) {
            let wall_clock_error = options.wall_clock_error.map(|_| client.wall_clock_error);
            let number =
                participants.add_client(client.clock.clone(), wall_clock_error, route.clone());
            for resource in &client.handles {
                participants.add_handle(
                    number,
                    *resource,
                    client.config.clone(),
                    options.counter(*resource),
                    client.shares_counter,
                )?;
            }
        }
        Ok(participants)
    }

    pub(crate) fn add_client(
        &mut self,
        clock: Clock,
        wall_clock_error: Option<i64>,
        route: Vec<usize>,
    ) -> usize {
        let (guards, inbox) = (self.new_restart_guards(), VecDeque::new());
        let connections = if self.mode.restores() {
            vec![Connection::default(); self.servers.len()]
        } else {
            Vec::new()
        };
        let client = Client {
            clock,
            wall_clock_error,
            route,
            guards,
            connections,
            paused: false,
            fault_id: 0,
            inbox,
        };
        self.clients.push(client);
        self.clients.len() - 1
    }

    pub(crate) fn add_handle(
        &mut self,
        client: usize,
        resource: usize,
        config: Config,
        counter: Option<&str>,
        shares_counter: bool,
    ) -> Result<usize, InvariantViolation> {
        let nodes = self.clients[client].route.len();
        let names: Vec<Arc<str>> = NODES
            .iter()
            .take(nodes)
            .map(|name| Arc::from(*name))
            .collect();
        let keys: Vec<Arc<str>> = NAMES[resource]
            .iter()
            .map(|name| Arc::from(*name))
            .collect();
        let mut spec = LeaseSpec::new(Arc::clone(&keys[0]), names, config)
            .and_then(|spec| spec.for_resources(keys))
            .map_err(InvariantViolation::setup)?;
        if let Some(counter) = counter {
            spec = spec
                .with_fencing(counter)
                .map_err(InvariantViolation::setup)?;
        }
        if shares_counter {
            spec = spec.with_shared_counter();
        }
        let handle = self.handles.len();
        let (machine, sabotage) = self.make_machine(&spec, handle, 0);
        let (incarnation, next_timeout, timer, actions_left) = (0, None, None, 0);
        self.handles.push(Handle {
            client,
            resource,
            incarnation,
            machine,
            sabotage,
            next_timeout,
            timer,
            actions_left,
        });
        self.specs.push(spec);
        Ok(handle)
    }

    /// Creates the restart guards of a new process, which has seen no server yet.
    pub(crate) fn new_restart_guards(&self) -> Vec<RestartGuard> {
        self.restart_guard.map_or_else(Vec::new, |guard| {
            self.servers
                .iter()
                .map(|_| RestartGuard::new(guard))
                .collect()
        })
    }

    /// Replaces a handle's machine, as a restart of its process does. The new one knows nothing of the old.
    pub(crate) fn restart_machine(&mut self, handle: usize) {
        let incarnation = self.handles[handle].incarnation + 1;
        let (machine, sabotage) = self.make_machine(&self.specs[handle], handle, incarnation);
        let handle = &mut self.handles[handle];
        handle.incarnation = incarnation;
        handle.machine = machine;
        handle.sabotage = sabotage;
        handle.next_timeout = None;
        handle.timer = None;
    }

    fn make_machine(
        &self,
        spec: &LeaseSpec,
        handle: usize,
        incarnation: u32,
    ) -> (LeaseMachine, Sabotage) {
        let base = base_token(handle, incarnation);
        let seed = (handle as u64) << 32 | u64::from(incarnation);
        let sabotage = Sabotage::new(self.mode, base, spec.nodes().len());
        (LeaseMachine::new(spec.clone(), base, seed), sabotage)
    }
}

/// Queries.
impl Participants {
    /// Returns the current time as the handle's machine sees it.
    pub(crate) fn machine_time(&self, handle: usize) -> Instant {
        let handle = &self.handles[handle];
        handle
            .sabotage
            .machine_time(self.clients[handle.client].clock.read(self.now))
    }

    /// Returns what the wall clock of the handle's client shows, in microseconds since 1970.
    pub(crate) fn wall_clock(&self, handle: usize) -> Option<u64> {
        let error = self.clients[self.handles[handle].client].wall_clock_error?;
        Some((SCENARIO_START + self.now / 1_000).saturating_add_signed(error))
    }

    /// Returns the true time at which the handle's machine will see `machine_time`.
    pub(crate) fn true_time(&self, handle: usize, machine_time: Instant) -> u64 {
        let handle = &self.handles[handle];
        self.clients[handle.client]
            .clock
            .true_time(handle.sabotage.local_time(machine_time))
    }

    /// Returns whether the handle holds the lease, by its own clock.
    pub(crate) fn is_held(&self, handle: usize) -> bool {
        self.handles[handle]
            .machine
            .is_held(self.machine_time(handle))
    }

    /// Returns the keys of the handle's lease.
    pub(crate) fn keys(&self, handle: usize) -> &[Arc<str>] {
        self.handles[handle].machine.spec().resources()
    }

    /// Returns the names of the handle's resources, for reports.
    pub(crate) fn key_names(&self, handle: usize) -> String {
        self.keys(handle).join(" and ")
    }

    /// Returns whether the server has the token at all keys of the handle.
    pub(crate) fn has_all(&self, server: &Server, handle: usize, token: Token) -> bool {
        let token = token.to_hex();
        self.keys(handle)
            .iter()
            .all(|key| server.value(self.now, key) == Some(token.as_str()))
    }

    /// Returns whether the server has the token at any key of the handle.
    pub(crate) fn has_any(&self, server: &Server, handle: usize, token: Token) -> bool {
        let token = token.to_hex();
        self.keys(handle)
            .iter()
            .any(|key| server.value(self.now, key) == Some(token.as_str()))
    }

    /// Returns when the last of the handle's keys expires at the server. `None` if the server has none of them.
    pub(crate) fn expires_at(&self, server: usize, handle: usize) -> Option<u64> {
        self.keys(handle)
            .iter()
            .filter_map(|key| self.servers[server].expires_at(self.now, key))
            .max()
    }

    /// Returns the handles that compete for a resource of this handle, and the handle itself.
    pub(crate) fn rivals(&self, handle: usize) -> impl Iterator<Item = usize> {
        let resource = self.handles[handle].resource;
        (0..self.handles.len())
            .filter(move |other| overlap(self.handles[*other].resource, resource))
    }

    /// Returns the letter of the handle's client, with a `'` for its second handle.
    pub(crate) fn name(&self, handle: usize) -> String {
        let client = self.handles[handle].client;
        let strokes = self.handles[..handle]
            .iter()
            .filter(|other| other.client == client)
            .count();
        format!("{}{}", CLIENTS[client], "'".repeat(strokes))
    }

    pub(crate) fn client_name(client: usize) -> &'static str {
        CLIENTS[client]
    }

    /// Returns the name of a token: the handle's name and the number of the attempt, such as `A3`. After a restart of
    /// the process `~2` follows, then `~3`.
    pub(crate) fn token_name(&self, token: Token) -> String {
        let [handle, e, f, g, h, .., a, b, c, d] = *token.as_bytes();
        let (incarnation, attempt) = (
            u32::from_be_bytes([e, f, g, h]),
            u32::from_be_bytes([a, b, c, d]),
        );
        let incarnation = if incarnation == 0 {
            String::new()
        } else {
            format!("~{}", incarnation + 1)
        };
        format!("{}{attempt}{incarnation}", self.name(handle.into()))
    }
}

/// Returns a token that no other machine has, and from which [`token_name`](Participants::token_name) reads the handle.
fn base_token(handle: usize, incarnation: u32) -> Token {
    let mut bytes = [0; Token::LEN];
    bytes[0] = u8::try_from(handle).unwrap_or(u8::MAX);
    bytes[1..5].copy_from_slice(&incarnation.to_be_bytes());
    Token::from_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_have_distinct_tokens() {
        assert_ne!(base_token(1, 0), base_token(0, 0));
        assert_ne!(base_token(1, 0), base_token(1, 1));
        assert_eq!(base_token(3, 2).for_attempt(7).as_bytes()[0], 3);
        assert_eq!(base_token(3, 2).for_attempt(7).as_bytes()[19], 7);
    }
}
