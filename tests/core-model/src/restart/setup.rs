//! The settings of a model with restarts.

use std::time::Duration;

use redlock_core::{Config, Instant, LeaseMachine, LeaseSpec, Renewal};

use super::property::Situation;
use crate::setup::{FENCING_KEY, RESOURCE, base_token};

/// The settings of a model with restarts. All times are in ticks.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The number of servers.
    pub nodes: usize,
    /// The last tick.
    pub horizon: u8,
    /// The number of restarts on the whole path.
    pub restarts: u8,
    /// How often on the whole path a server loses the key without a restart. If it does, there is
    /// no rival.
    pub key_losses: u8,
    /// The last tick at which a server restarts or loses the key.
    pub last_fault: u8,
    /// How soon the holder reaches a new run.
    pub reach: Reach,
    /// The interval of automatic renewal.
    pub renewal: Option<u8>,
    /// The setting `repair`, or `None` for its default.
    pub repair: Option<bool>,
    /// Whether leases have fencing tokens.
    pub fenced: bool,
    /// Whether the last server misses the acquire of the holder.
    pub misses_last_node: bool,
    /// Whether the path begins while the acquire is in flight. Otherwise the lease is held.
    pub begins_with_acquire: bool,
    /// Whether the holder may release or abandon the lease.
    pub may_end: bool,
    /// Whether other steps can come between the execution of a command and its reply.
    pub has_late_replies: bool,
    /// The number of connections that may have commands in flight when time advances. No command
    /// is late by more than a tick.
    pub behind: usize,
    /// The rule that is taken out.
    pub sabotage: Sabotage,
    /// The situations that must occur on some path.
    pub coverage: Vec<Situation>,
}

/// How soon the holder reaches a new run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// It connects and gets all replies before the guard ends.
    WithinGuard,
    /// It is cut off for any time, but connects to each run.
    Late,
    /// It is cut off for any time, and may miss a whole run.
    MissesRuns,
}

/// A rule that is taken out, so that a check must fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// All rules apply.
    None,
    /// The rival does not wait for the guard.
    NoGuard,
    /// Each restore is sent, and its yes counts without proof.
    NoProof,
    /// The machine is not told of a restart.
    NoRestore,
    /// A repair that has stored the key counts as one that has failed.
    RepairNotCounted,
}

impl Setup {
    /// Creates a model with one restart, whose holder has the default `repair` and reaches the
    /// server within the guard.
    #[must_use]
    pub const fn new(nodes: usize) -> Self {
        Self {
            nodes,
            horizon: 4,
            restarts: 1,
            key_losses: 0,
            last_fault: 2,
            reach: Reach::WithinGuard,
            renewal: Some(2),
            repair: None,
            fenced: false,
            misses_last_node: false,
            begins_with_acquire: nodes == 1,
            may_end: false,
            has_late_replies: nodes == 1,
            behind: if nodes == 1 { 1 } else { 0 },
            sabotage: Sabotage::None,
            coverage: Vec::new(),
        }
    }

    /// Creates the machine of a client, which has read its wall clock at `now`.
    pub(super) fn machine(&self, client: usize, now: u8) -> LeaseMachine {
        let renewal = self.renewal.map(ticks).map_or(Renewal::Off, Renewal::Every);
        let mut config = Config::builder()
            .ttl(ticks(TTL))
            .operation_timeout(ticks(1))
            .auto_renew(renewal);
        if let Some(repair) = self.repair {
            config = config.repair(repair);
        }

        let names: Vec<_> = (0..self.nodes)
            .map(|node| format!("n{node}").into())
            .collect();
        let mut spec = LeaseSpec::new(RESOURCE, names, config.build().unwrap()).unwrap();
        if self.fenced {
            spec = spec.with_fencing(FENCING_KEY).unwrap();
        }

        let mut machine = LeaseMachine::new(spec, base_token(client), 0);
        let wall_clock = instant(now).since_epoch().as_micros() as u64 + client as u64;
        machine.set_wall_clock(instant(now), wall_clock);
        machine
    }
}

/// Lies beyond each horizon, so that no key expires.
const TTL: u8 = 20;

pub(super) fn ticks(number: u8) -> Duration {
    Duration::from_secs(number.into())
}

pub(super) fn instant(tick: u8) -> Instant {
    Instant::from_epoch(Duration::from_secs(1_000) + ticks(tick))
}
