//! Plays the faults against which the default settings protect: crashes, eviction and failovers.
//!
//! The protections cover one such fault at a time. So each begins only when the last one is over.

use futures_util::future::join;
use redlock_core::RestartGuard;

use super::{Deployment, Workload};
use crate::choices::{Choices, Millis, millis};
use crate::coverage::listed;
use crate::exemptions::Exemption;
use crate::scenario::NodeFault;
use crate::sentinel::{self, operations::Operation};
use crate::world::address::{Data, Routing, SLOWEST_ADDRESS};
use crate::world::cache::{Policy, WITH_ROOM};
use crate::world::cluster::events::{self, ClusterEvent};
use crate::world::handle::{World, pause};
use crate::world::replica::ReplicaState;
use crate::world::state::RECOVERY;

/// Which faults a scenario with the default settings has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultGroup {
    /// Those of all other scenarios, with the operations of sentinels and clusters.
    Connections,
    Restarts,
    Replicas,
    Memory,
}

listed! {
    /// What happens to the primary that has the resources, or to its replica.
    ServerFault {
        RestartWithData,
        RestartEmpty,
        RestartFromSnapshot,
        /// The same, and another process is the first to restore a lease with the shared counter.
        RestartWithRaisedCounter,
        /// The replica takes the place of the primary, with only the writes that it has confirmed.
        Failover,
        /// The same, and the old primary stays a primary behind the same plain URL.
        OldPrimaryStays,
        /// The same after a crash, from which the old primary returns.
        OldPrimaryReturns,
        ReplicaLags,
        ReplicaLoads,
        ReplicaFreezes,
        /// The replica of a cluster seems frozen to its primary, and tells clients `BUSY` or `LOADING`.
        ReplicaIsBusy,
        ReplicaVanishes,
        /// It evicts the locks, and stays full until they would have expired.
        CacheStaysFull,
        /// It evicts the locks, and has room again within a second.
        CacheFillsBriefly,
        /// It is over 90 % full, and evicts nothing.
        CacheIsNearlyFull,
        Flush,
    }
}

/// How soon a holder must be told that its key is gone.
pub(super) const TOLD_WITHIN: Millis = 1_000;

/// For how long a server grants no lease after it may have lost keys.
pub(crate) const GUARD: Millis = millis(RestartGuard::DURATION);

/// A client with a plain URL waits for a silent replica for 7 s. A failover must come sooner.
const LONGEST_FAILOVER: Millis = 5_000;

/// It outlasts the default ttl.
const LONG_REPLICA_FAULT: Millis = 40_000;

impl FaultGroup {
    pub(super) const ALL: [Self; 4] = [
        Self::Connections,
        Self::Restarts,
        Self::Replicas,
        Self::Memory,
    ];

    /// Returns the number of the scenario that has this group, when the groups take their turns.
    pub(super) const fn number_in_round(self, round: u64) -> u64 {
        round * Self::ALL.len() as u64 + self as u64
    }

    /// Returns the faults of this group that a scenario can have.
    pub(super) fn faults(self, deployment: Deployment, workload: Workload) -> Vec<ServerFault> {
        let all = ServerFault::ALL.iter().copied();
        let of_group = all.filter(|fault| fault.group() == self);
        of_group
            .filter(|fault| fault.is_used(deployment, workload))
            .collect()
    }
}

impl ServerFault {
    pub(super) const fn group(self) -> FaultGroup {
        match self {
            Self::RestartWithData
            | Self::RestartEmpty
            | Self::RestartFromSnapshot
            | Self::RestartWithRaisedCounter => FaultGroup::Restarts,
            Self::Failover
            | Self::OldPrimaryStays
            | Self::OldPrimaryReturns
            | Self::ReplicaLags
            | Self::ReplicaLoads
            | Self::ReplicaFreezes
            | Self::ReplicaIsBusy
            | Self::ReplicaVanishes => FaultGroup::Replicas,
            Self::CacheStaysFull
            | Self::CacheFillsBriefly
            | Self::CacheIsNearlyFull
            | Self::Flush => FaultGroup::Memory,
        }
    }

    pub(super) const fn has_two_primaries(self) -> bool {
        matches!(self, Self::OldPrimaryStays | Self::OldPrimaryReturns)
    }

    fn is_used(self, deployment: Deployment, workload: Workload) -> bool {
        if self.has_two_primaries() {
            return deployment == Deployment::Plain;
        }

        if self == Self::ReplicaIsBusy {
            return deployment == Deployment::Cluster;
        }

        // A flush deletes the items, and leaves nothing to check.
        !matches!((self, workload), (Self::Flush, Workload::Queue))
    }
}

/// Plays the first of the scenario's `server_faults`, and perhaps further ones.
pub(crate) async fn disturb_server(world: &World, choices: &mut Choices) {
    let scenario = &world.scenario;
    if scenario.fault_group == Some(FaultGroup::Memory) {
        let policy = choices.one_of(&[Policy::VolatileLru, Policy::AllKeysLru]);
        world.state().limit_memory(policy);
    }

    let mut fault = scenario.server_faults[0];
    for _ in 0..choices.within(1..=3) {
        pause(choices.within(0..=6 * scenario.timeout)).await;
        if !world.state().has_faults {
            return;
        }

        world.count(fault.name());
        world.state().is_operating = true;
        play(world, fault, choices).await;
        world.state().is_operating = false;

        // The sentinels of one failover do not know the epoch of another.
        if fault == ServerFault::Failover && scenario.sentinels.is_some() {
            return;
        }
        fault = choices.one_of(&scenario.server_faults);
    }
}

/// Plays a fault. Returns when the clients are protected against another one.
pub(super) async fn play(world: &World, fault: ServerFault, choices: &mut Choices) {
    let longest = choices.one_of(&[1, 4, 25]) * world.scenario.timeout;
    let span = choices.within(1..=longest);
    let server = world.state().primary();

    match fault {
        ServerFault::RestartWithData => {
            let end = world.now() + span;
            world.state().restart(server, end);
            await_guard(world, span).await;
        }
        ServerFault::RestartEmpty => {
            world.state().restart_empty(server, span);
            await_guard(world, span).await;
        }
        ServerFault::RestartFromSnapshot | ServerFault::RestartWithRaisedCounter => {
            world.state().take_snapshot(server);
            pause(choices.within(0..=6 * world.scenario.timeout)).await;

            // The members of a cluster share their keys, so a replaced one would undo those of the primary.
            if world.state().primary() != server {
                return;
            }

            if fault == ServerFault::RestartWithRaisedCounter {
                world.state().raise_saved_counter(server);
            }
            world.state().restart_from_snapshot(server, span);
            await_guard(world, span).await;
        }
        ServerFault::Failover => fail_over(world, span, choices).await,
        ServerFault::OldPrimaryStays => keep_old_primary(world, span, choices).await,
        ServerFault::OldPrimaryReturns => restart_old_primary(world, span, choices).await,
        ServerFault::ReplicaLags => {
            let lag = choices.one_of(&[20, 200, 700, 3_000, 20_000]);
            disturb_replica(world, ReplicaState::Lagging(lag), span, choices).await;
        }
        ServerFault::ReplicaLoads => {
            disturb_replica(world, ReplicaState::Loading, span, choices).await;
        }
        ServerFault::ReplicaFreezes => {
            disturb_replica(world, ReplicaState::Frozen, span, choices).await;
        }
        ServerFault::ReplicaIsBusy => {
            let is_loading = choices.one_in(2);
            let freeze = disturb_replica(world, ReplicaState::Frozen, span, choices);
            let reply = async { world.state().make_replica_busy(server, is_loading) };
            join(freeze, reply).await;
        }
        ServerFault::ReplicaVanishes => {
            disturb_replica(world, ReplicaState::Gone, span, choices).await;
        }
        ServerFault::CacheStaysFull => evict(world, 2 * world.scenario.ttl).await,
        ServerFault::CacheFillsBriefly => evict(world, span.min(1_000)).await,
        ServerFault::CacheIsNearlyFull => {
            world.state().fill_cache(server, 91);
            pause(span).await;
            world.state().fill_cache(server, WITH_ROOM);
        }
        ServerFault::Flush => {
            world.state().flush(server);
            pause(TOLD_WITHIN).await;
            world.state().check_holders_are_told();
        }
    }
}

/// Waits until a server that is down for `span` has started, and its guard is over.
async fn await_guard(world: &World, span: Millis) {
    pause(span + RECOVERY + GUARD + 2 * world.scenario.timeout).await;
}

async fn fail_over(world: &World, span: Millis, choices: &mut Choices) {
    if world.scenario.sentinels.is_some() {
        return sentinel::fail_over(world, Operation::FrozenPrimary, choices).await;
    }

    let is_late = span > LONGEST_FAILOVER;
    let span = if is_late && world.state().withholds(Exemption::TwoFailures) {
        LONGEST_FAILOVER
    } else {
        span
    };

    if world.scenario.is_cluster {
        let event = [
            ClusterEvent::Killed,
            ClusterEvent::Frozen,
            ClusterEvent::Gone,
        ];
        events::play(world, choices.one_of(&event), 0, span, choices).await;
        return pause(events::DOWN_AFTER_PROMOTION).await;
    }

    world.state().begin_fault(NodeFault::Failover, 0, span);
    pause(span + 1).await;
}

/// Promotes the replica behind a plain URL. The old primary stays a primary for `span`, after the
/// address has begun to lead to the new one.
async fn keep_old_primary(world: &World, span: Millis, choices: &mut Choices) {
    withhold_fault_until_replica_is_healthy(world).await;

    world.state().cut_links_that_miss_replica();

    // A client that dials before the address follows cannot find the new primary.
    let mut clients = 0..world.scenario.clients.len();
    let are_connected = clients.all(|client| world.state().is_connected(client));
    let may_dial = !are_connected || !world.scenario.command_faults.is_empty();
    let delay = if may_dial && world.state().withholds(Exemption::OldPrimary) {
        0
    } else {
        choices.within(0..=SLOWEST_ADDRESS)
    };

    let end = world.now() + delay + span;
    world.state().expect_search(end);
    world.state().promote_beside_primary(end);
    pause(delay).await;

    let routing = choices.one_of(&[Routing::Current, Routing::Both]);
    world.state().set_routing(routing);
    pause(span).await;

    world.state().demote_behind_address();
    await_healthy_replica(world).await;
}

/// Crashes the primary behind a plain URL, and promotes its replica. The old primary returns, and
/// stays a primary for `span` after its guard.
async fn restart_old_primary(world: &World, span: Millis, choices: &mut Choices) {
    withhold_fault_until_replica_is_healthy(world).await;

    let (outage, returns_after) = (choices.within(1..=3_000), choices.within(0..=2_000));
    let promoted_at = world.now() + outage;
    world.state().crash_behind_address(promoted_at);
    pause(outage).await;

    let end = promoted_at + returns_after + GUARD + span;
    world.state().promote_without_replica(end);
    pause(returns_after).await;

    world
        .state()
        .restart_former(choices.one_of(&[Data::Empty, Data::Snapshot]));

    // Only a client that dials can meet the old primary.
    let dial_after = choices.within(0..=GUARD + span);
    pause(dial_after).await;
    world.state().begin_fault(NodeFault::KillClients, 0, 0);
    pause(GUARD + span - dial_after).await;

    world.state().demote_behind_address();
    await_healthy_replica(world).await;
}

/// Puts the replica into this state for `span` or longer, and waits until each write needs it again.
async fn disturb_replica(
    world: &World,
    replica_state: ReplicaState,
    span: Millis,
    choices: &mut Choices,
) {
    let span = choices.one_of(&[span, span, LONG_REPLICA_FAULT]);
    let (server, end) = (world.state().primary(), world.now() + span);
    {
        let mut state = world.state();
        state.disturb_replica(server, replica_state, span);
        state.faults_end_at = state.faults_end_at.max(end);
        state.expect_late_confirmations(end);

        if replica_state == ReplicaState::Gone && state.scenario.has_one_address() {
            state.expect_search(end);
        }
    }
    await_healthy_replica(world).await;
}

async fn withhold_fault_until_replica_is_healthy(world: &World) {
    let server = world.state().primary();
    let is_healthy = world.state().has_healthy_replica(server);

    if !is_healthy && world.state().withholds(Exemption::TwoFailures) {
        await_healthy_replica(world).await;
    }
}

async fn await_healthy_replica(world: &World) {
    let server = world.state().primary();
    while !world.state().has_healthy_replica(server) {
        pause(100).await;
    }
}

/// Lets the cache evict, and gives it room after `span`.
async fn evict(world: &World, span: Millis) {
    let server = world.state().primary();

    // A client that has seen the eviction refuses for a ttl, of which this is the longest.
    let refused_until = world.now() + span + 2 * world.scenario.ttl;
    {
        let mut state = world.state();
        state.evict(server);
        state.disturb_node(0, refused_until);
        state.faults_end_at = state.faults_end_at.max(refused_until);
    }

    pause(span).await;
    world.state().fill_cache(server, WITH_ROOM);
}
