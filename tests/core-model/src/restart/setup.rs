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
    /// no rival, unless `later_holder` is set.
    pub key_losses: u8,
    /// The number of snapshots on the whole path. A server restarts from its last one.
    pub snapshots: u8,
    /// If set, each server begins with a snapshot that has the key of an earlier holder. That
    /// holder has acquired the lease this many ticks before the path begins.
    pub earlier_holder: Option<u8>,
    /// If set, the rival may get the lease after a server has lost the key.
    pub later_holder: Option<LaterHolder>,
    /// Whether the probe of each tick reads the key of the holder. Otherwise it reads that of
    /// another lease.
    pub probes_read_key: bool,
    /// Whether the holder is cut off from the first run of each server, once it has the lease.
    pub is_cut_off: bool,
    /// The last tick at which a server restarts or loses the key.
    pub last_fault: u8,
    /// How soon the holder reaches a new run.
    pub reach: Reach,
    /// The interval of automatic renewal.
    pub renewal: Option<u8>,
    /// Whether leases have fencing tokens.
    pub fenced: bool,
    /// Whether their counter is shared. Another resource has then raised it in the snapshot of an
    /// earlier holder, as its restore would.
    pub shares_counter: bool,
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

/// The settings of a rival that gets the lease after a server has lost the key of the holder.
#[derive(Clone, Copy, Debug)]
pub struct LaterHolder {
    /// The ttl of its lease.
    pub ttl: u8,
    /// For how long after its acquire no server restarts.
    pub ticks_before_restart: u8,
    /// Whether a server may restart from a snapshot that lacks its key.
    pub may_be_forgotten: bool,
    /// Whether it may release a key that a server has loaded, before the holder has lost the lease.
    pub may_release_unseen: bool,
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
    /// A restore replaces no key.
    NoReplacement,
    /// A restore replaces a key whenever that expires.
    ReplacesAnyKey,
    /// A restore replaces a key although the holder has not seen the previous run end.
    ReplacesAfterSilence,
    /// The machine is not told that a probe has not found its key.
    ProbeIgnored,
}

impl Setup {
    /// Creates a model with one restart, whose holder reaches the server within the guard.
    #[must_use]
    pub const fn new(nodes: usize) -> Self {
        Self {
            nodes,
            horizon: 4,
            restarts: 1,
            key_losses: 0,
            snapshots: 0,
            earlier_holder: None,
            later_holder: None,
            probes_read_key: false,
            is_cut_off: false,
            last_fault: 2,
            reach: Reach::WithinGuard,
            renewal: Some(2),
            fenced: false,
            shares_counter: false,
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
    pub(super) fn machine(&self, client: Client, now: Instant) -> LeaseMachine {
        let renewal = self.renewal.map(ticks).map_or(Renewal::Off, Renewal::Every);
        let ttl = match (client, self.later_holder) {
            (Client::Rival, Some(later)) => later.ttl,
            _ => TTL,
        };
        let config = Config::builder()
            .ttl(ticks(ttl))
            .operation_timeout(ticks(1))
            .auto_renew(renewal);

        let names: Vec<_> = (0..self.nodes)
            .map(|node| format!("n{node}").into())
            .collect();
        let mut spec = LeaseSpec::new(RESOURCE, names, config.build().unwrap()).unwrap();
        if self.fenced {
            spec = spec.with_fencing(FENCING_KEY).unwrap();
        }

        let mut machine = LeaseMachine::new(spec, base_token(client as usize), 0);
        let wall_clock = now.since_epoch().as_micros() as u64 + client as u64;
        machine.set_wall_clock(now, wall_clock);
        machine
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Client {
    Holder,
    Rival,
    EarlierHolder,
}

/// The ttl of the holder. It lies beyond each horizon, so that no key expires.
pub const TTL: u8 = 20;

pub(super) fn ticks(number: u8) -> Duration {
    Duration::from_secs(number.into())
}

pub(super) fn instant(tick: u8) -> Instant {
    Instant::from_epoch(Duration::from_secs(1_000) + ticks(tick))
}
