//! Draws the options of a scenario. Some scenarios leave out whole kinds of faults, because some failures show only
//! without the others.

pub(crate) mod behaviour;
pub(crate) mod client;
mod fencing;
pub(crate) mod network;
mod restore;

use std::time::Duration;

use redlock_core::{Config, Renewal, Ttl};

use crate::choices::Choices;
use crate::clock::{Clock, MS};
use crate::mode::Mode;
use crate::options::behaviour::{UserBehaviour, longest_extension};
use crate::options::client::ClientOptions;
use crate::options::network::NetworkOptions;

/// How many resources there are.
const SINGLE_RESOURCES: usize = 2;

/// How many different things a lease can be for: one of the resources, or [`BOTH`].
pub(crate) const RESOURCES: usize = SINGLE_RESOURCES + 1;

/// The number of both resources together.
pub(crate) const BOTH: usize = SINGLE_RESOURCES;

/// Whether two leases have a resource in common.
pub(crate) const fn overlap(one: usize, other: usize) -> bool {
    one == other || one == BOTH || other == BOTH
}

#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// By how much the clock of each server runs fast, in parts per million.
    pub(crate) servers: Vec<i32>,
    /// For each client: the server behind each node of its configuration.
    pub(crate) routes: Vec<Vec<usize>>,
    pub(crate) clients: Vec<ClientOptions>,
    pub(crate) fenced: [bool; RESOURCES],
    /// Whether some leases are for both resources. Then all leases with fencing use one counter.
    pub(crate) has_sets: bool,
    /// By how much the wall clocks of clients are wrong at most, in microseconds. `None` if clients do not use them.
    pub(crate) wall_clock_error: Option<u64>,
    pub(crate) drift_ppm: u32,
    /// The unit of all spans of the scenario, in nanoseconds.
    pub(crate) ttl: u64,
    /// The longest ttl that a key can get, in nanoseconds.
    pub(crate) longest_ttl: u64,
    pub(crate) network: NetworkOptions,
    pub(crate) behaviour: UserBehaviour,
    pub(crate) faults: Vec<FaultKind>,
    /// The shortest and the longest time from one fault to the next, in nanoseconds.
    pub(crate) fault_interval: (u64, u64),
    /// How long faults are injected, in nanoseconds.
    pub(crate) fault_phase: u64,
    /// How long a server gives no votes after its start, if clients have a restart guard.
    pub(crate) restart_guard: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    /// Requests, or replies, between one client and one server get lost.
    Cut,
    /// No client can reach one server.
    Isolate,
    /// All messages take longer.
    Slow,
    Freeze,
    CrashKeeping,
    /// A server crashes and loses its data. It stays away for longer than any key could have lived.
    CrashLosing,
    ReadOnly,
    /// A client's machine is suspended.
    Pause,
    /// The process of a client ends, and a new one starts.
    Die,
    /// A server crashes, and is back within seconds without its data. Only the guard and the restores make that safe.
    Restart,
    /// Breaks an assumption: a server loses its data and is back at once.
    Forget,
    /// Breaks an assumption: the clock of a server jumps forward.
    Jump,
    /// Breaks an assumption: a server loses its fencing counters.
    LoseCounters,
}

const TOLERATED: [FaultKind; 9] = [
    FaultKind::Cut,
    FaultKind::Isolate,
    FaultKind::Slow,
    FaultKind::Freeze,
    FaultKind::CrashKeeping,
    FaultKind::CrashLosing,
    FaultKind::ReadOnly,
    FaultKind::Pause,
    FaultKind::Die,
];

impl Options {
    pub(crate) fn draw(choices: &mut Choices, mode: Mode) -> Self {
        let servers = choices.pick(&[1, 3, 3, 5]);
        let scale = if mode.restores() {
            restore::TTL_MS
        } else {
            choices.pick(&[100, 8, 20, 50, 1_000])
        };
        let ttl = scale * MS;
        let drift_ppm = choices.pick(&[10_000, 0, 1_000, 50_000, 200_000]);
        let resources = if choices.chance(200) {
            SINGLE_RESOURCES
        } else {
            1
        };
        let clients: Vec<ClientOptions> = (0..2 + choices.below(3))
            .map(|_| ClientOptions::draw(choices, scale, drift_ppm, resources))
            .collect();
        let longest = clients
            .iter()
            .map(|client| client.config.ttl().as_millis())
            .max()
            .unwrap_or(scale);
        let mut options = Self {
            servers: vec![0; servers],
            routes: vec![(0..servers).collect(); clients.len()],
            clients,
            fenced: [
                servers == 1 && choices.chance(600),
                servers == 1 && choices.chance(600),
                false,
            ],
            has_sets: false,
            wall_clock_error: None,
            drift_ppm,
            ttl,
            longest_ttl: longest_extension(ttl).max(longest * MS),
            network: NetworkOptions::draw(choices, ttl),
            behaviour: UserBehaviour::draw(choices, ttl),
            faults: Vec::new(),
            fault_interval: (ttl / 5, choices.pick(&[2 * ttl, ttl, 4 * ttl])),
            fault_phase: ttl * choices.between(2, 6),
            restart_guard: None,
        };
        options
            .faults
            .extend(TOLERATED.into_iter().filter(|_| choices.chance(250)));
        options.draw_clocks(choices);
        options.apply_mode(choices, mode);
        if options.network.repeat_request > 0 && mode != Mode::TwiceSent {
            // A repeated extension can shorten a later one: see docs/internals/simulator.md.
            options.behaviour.extend_by_config_ttl = true;
        }
        options
    }

    /// Decides whether clients send commands together. `choices` must be a fork: scenarios that do not send together
    /// then stay the same as without this option.
    pub(crate) fn draw_batching(&mut self, choices: &mut Choices) {
        if choices.chance(400) {
            self.network.batch_window =
                Some(choices.pick(&[self.ttl / 100, self.ttl / 1_000, self.ttl / 20]));
        }
    }

    /// Decides whether some leases are for both resources. `choices` must be a fork, as for
    /// [`draw_batching`](Self::draw_batching).
    pub(crate) fn draw_sets(&mut self, choices: &mut Choices) {
        if choices.chance(250) {
            self.has_sets = true;
            self.fenced = [self.fenced[0]; RESOURCES];
            let handles = self
                .clients
                .iter_mut()
                .flat_map(|client| &mut client.handles);
            handles.for_each(|resource| *resource = choices.index(RESOURCES));
        }
    }

    /// Decides which clients use `hold_at_least`, or else whether leases are handed over. `choices` must be a
    /// fork, as for [`draw_batching`](Self::draw_batching).
    pub(crate) fn draw_spans(&mut self, choices: &mut Choices) {
        if !choices.chance(300) {
            self.behaviour.hand_over = choices.pick(&[0, 0, 400]);
            return;
        }
        for client in &mut self.clients {
            if choices.chance(700) {
                let span = choices.between(MS, 4 * self.ttl);
                let config = client
                    .config
                    .to_builder()
                    .hold_at_least(Duration::from_nanos(span));
                client.config = config.build().unwrap_or_default();
                self.longest_ttl = self.longest_ttl.max(span.next_multiple_of(MS));
            }
        }
    }

    /// Draws the rate of each clock. The fastest possible rate is `1 + drift / 2`, the slowest `1 - drift / 2`. Their
    /// ratio is less than `1 / (1 - drift)`, which leases tolerate.
    fn draw_clocks(&mut self, choices: &mut Choices) {
        let limit = i32::try_from(self.drift_ppm / 2).unwrap_or_default();
        let worst = choices.chance(400);
        let mut rate = |slowest_or_fastest: i32| {
            let speed = i32::try_from(choices.below(u64::from(limit.unsigned_abs()) + 1))
                .unwrap_or_default();
            let slow = choices.chance(500);
            if worst {
                slowest_or_fastest
            } else if slow {
                -speed
            } else {
                speed
            }
        };
        for server in &mut self.servers {
            *server = rate(limit);
        }
        for client in &mut self.clients {
            let drift = rate(-limit);
            client.clock = Clock::new(0, drift);
        }
        for client in &mut self.clients {
            client.clock.set_offset(choices.below(10_000) * MS);
        }
    }

    /// Breaks the assumption of the mode, and makes it likely that this has an effect.
    fn apply_mode(&mut self, choices: &mut Choices, mode: Mode) {
        match mode {
            Mode::Sound => return,
            Mode::ClockJump => self.faults = vec![FaultKind::Jump],
            Mode::RestartEmpty => self.faults = vec![FaultKind::Forget],
            Mode::GuardedRestart => {
                self.faults = vec![FaultKind::Forget];
                self.guard_restarts();
            }
            Mode::ShortGuard => {
                self.faults = vec![FaultKind::Forget];
                self.restart_guard = Some(Duration::from_nanos(self.ttl / 4));
            }
            Mode::SameServer | Mode::SharedServer => self.share_a_server(choices, mode),
            Mode::OldReplies | Mode::OneToken => {
                self.network.in_order = false;
                self.network.straggler = 200;
            }
            Mode::ExcessDrift => {
                self.servers.fill(300_000);
                for client in &mut self.clients {
                    client.clock = Clock::new(0, -300_000);
                }
            }
            Mode::ReplyTime => self.network.delay.1 = self.ttl / 3,
            Mode::TwiceSent => {
                self.network.repeat_request = 500;
                self.network.straggler_delay = self.ttl;
                self.behaviour.extend = 700;
                self.behaviour.extend_by_config_ttl = false;
                self.behaviour.acquire_until = 1_000;
                self.behaviour.think_time.1 = self.ttl / 4;
                self.faults.clear();
            }
            Mode::LateExtension | Mode::NamedRevision => {
                self.network.in_order = false;
                self.network.straggler = 300;
                self.network.straggler_delay = self.ttl;
                self.behaviour.extend = 700;
                // With different ttls, Redis has the same problem.
                self.behaviour.extend_by_config_ttl = true;
                self.faults.clear();
            }
            Mode::Restore | Mode::RestoreWithoutGuard | Mode::CutOff | Mode::CutOffWithoutProof => {
                self.draw_restores(choices);
            }
            Mode::StoppedClock => self.faults = vec![FaultKind::Pause],
            Mode::LostCounter => {
                if self.servers.len() == 1 {
                    self.servers = vec![0; 3];
                    self.routes = vec![vec![0, 1, 2]; self.clients.len()];
                }
                self.faults = vec![FaultKind::LoseCounters];
            }
        }
        // All handles compete for the same resource.
        self.clients
            .iter_mut()
            .for_each(|client| client.handles.fill(0));
    }

    /// Gives all clients the shortest restart guard that the settings with the longest ttl accept.
    fn guard_restarts(&mut self) {
        let longest = Duration::from_nanos(self.longest_ttl);
        for client in &mut self.clients {
            let drift = client.config.drift();
            let guard = longest + Ttl::new(longest).map_or(Duration::ZERO, |ttl| drift.drift(ttl));
            client.config = client
                .config
                .to_builder()
                .restart_guard(guard)
                .build()
                .unwrap_or_default();
            self.restart_guard = client.config.restart_guard();
        }
    }

    /// Returns how long the lease can stay taken after the last fault, when all users have finished: until the longest
    /// key has expired.
    pub(crate) fn longest_wait(&self) -> Duration {
        Duration::from_nanos(2 * self.longest_ttl)
    }

    /// Returns the settings of the client that checks, at the end, that the lease can be acquired.
    pub(crate) fn newcomer_config(&self) -> Config {
        let span = Duration::from_nanos(self.ttl);
        let by_clock = self.wall_clock_error.is_some();
        let builder = Config::builder().ttl(span).fencing_by_clock(by_clock);
        let builder = builder.drift_factor(f64::from(self.drift_ppm) / 1e6);
        builder
            .auto_renew(Renewal::Off)
            .repair(false)
            .retry_delay(span / 10)
            .operation_timeout(span)
            .build()
            .unwrap_or_default()
    }

    fn share_a_server(&mut self, choices: &mut Choices, mode: Mode) {
        if self.servers.len() == 1 {
            self.servers = vec![0; 3];
            self.routes = vec![vec![0, 1, 2]; self.clients.len()];
            self.fenced = [false; RESOURCES];
        }
        // The lease must outlive its key on the server that two nodes share.
        self.faults = vec![FaultKind::Cut, FaultKind::Cut, FaultKind::Isolate];
        for client in &mut self.clients {
            let renewed = client
                .config
                .to_builder()
                .auto_renew(Renewal::ThirdOfTtl)
                .build();
            client.config = renewed.unwrap_or_default();
        }
        let from = choices.index(self.servers.len());
        let to = (from + 1) % self.servers.len();
        for route in &mut self.routes {
            if mode == Mode::SharedServer || choices.chance(500) {
                route[from] = to;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drawn_configs_are_valid_and_fit_the_scenarios_ttl() {
        for seed in 0..2_000 {
            let options = Options::draw(&mut Choices::from_seed(seed), Mode::Sound);
            for client in &options.clients {
                let millis = client.config.ttl().as_millis();
                assert!(millis <= 2 * options.ttl / MS, "seed {seed}: {client:?}");
            }
        }
    }

    #[test]
    fn server_clocks_stay_within_half_the_drift_factor() {
        for seed in 0..2_000 {
            let options = Options::draw(&mut Choices::from_seed(seed), Mode::Sound);
            let limit = i32::try_from(options.drift_ppm / 2).unwrap();
            assert!(options.servers.iter().all(|server| server.abs() <= limit));
        }
    }

    #[test]
    fn empty_input_makes_the_quietest_scenario() {
        let options = Options::draw(&mut Choices::from_bytes(&[]), Mode::Sound);
        assert_eq!(options.servers, [0]);
        assert_eq!(options.clients.len(), 2);
        assert_eq!(options.faults, []);
        assert_eq!(options.network.lose_request, 0);
    }
}
