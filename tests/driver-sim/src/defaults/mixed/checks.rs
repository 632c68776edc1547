//! Checks what must hold in any mix of faults.

use std::collections::BTreeMap;

use redlock_driver::{Hazard, Protection};

use super::clients::{Leases, Process};
use crate::choices::{Choices, Millis, duration, millis};
use crate::exemptions::Exemption;
use crate::world::follower::Follower;
use crate::world::handle::{World, pause};
use crate::world::history::Short;
use crate::world::replica::ReplicaState;

/// For how long a lease may outlast its key, while its client reaches only the current primary.
pub(super) const SOON: Millis = 7_000;

/// Requires that no lease stays valid for longer than its key on the current primary.
pub(super) async fn compare_with_keys(world: World, leases: Leases) {
    let mut outlasting_since = BTreeMap::new();

    while !leases.has_ended() {
        pause(500).await;

        for (client, lease) in leases.valid() {
            let token = lease.token();
            let valid_until = world.now() + millis(lease.valid_for());
            let mut state = world.state();

            let key = state.lock_at(0, lease.resource());
            let is_backed = key.is_some_and(|(value, end)| value == token && end >= valid_until);
            let is_disturbed = state.is_disturbed(client, 0, state.now);
            let is_at_former = state.is_connected_to_former(client);

            // An exemption also postpones the check for the time that follows it.
            if is_backed || is_disturbed || is_at_former {
                outlasting_since.remove(&token);
            } else {
                outlasting_since.entry(token).or_insert(state.now);
            }

            let since = outlasting_since.get(&token);
            let is_recent = since.is_some_and(|at| state.now < at + SOON);
            let exemptions = [
                (Exemption::RenewalAtOldPrimary, is_at_former),
                (Exemption::Outage, is_disturbed),
            ];
            let (name, end) = (Short(token), key.map(|(_, end)| end));
            let message =
                format_args!("{name} is valid until {valid_until}, its key until {end:?}");
            state.require_unless("outlasts", is_backed || is_recent, &exemptions, message);
        }
    }
}

/// Requires that a call has not succeeded by a write to a server that had said that it is a replica.
/// `word` is the token or the item of the call.
pub(super) fn require_primary(world: &World, word: &str, begun: Millis) {
    let mut state = world.state();
    let is_of_call = |(at, words): &(Millis, Vec<String>)| {
        *at >= begun && words.iter().any(|it| it.starts_with(word))
    };

    let is_at_replica = state.history.writes_at_replicas.iter().any(is_of_call);
    let message = format_args!("a replica has executed the write of {word}");
    state.require("replica", !is_at_replica, message);
}

/// Requires that each process gets a lease and adds an item, at the current primary.
pub(super) async fn require_progress(world: &World, processes: &[Process]) {
    for process in processes {
        let name = format!("{{a}}last.{}", process.client);
        let lease = process.manager.lock(&*name).acquire().await;
        let added = process.queue.add(&name, "").await;

        let mut state = world.state();
        let is_stored = state.lock_at(0, &name).is_some() && state.has_item(0, &name);
        let has_succeeded = lease.is_ok() && added.is_ok();
        let errors = (lease.as_ref().err(), added.err());
        let message = format_args!("{name} is stored: {is_stored}, {errors:?}");
        state.require("progress", has_succeeded && is_stored, message);

        // A dropped lease writes to its socket.
        drop(state);
    }
}

/// Lets the replica fail, or not. Requires that a protection is in force only if it works.
pub(super) async fn compare_health(world: &World, processes: &[Process], choices: &mut Choices) {
    let faults = [
        ReplicaState::Gone,
        ReplicaState::Frozen,
        ReplicaState::Loading,
    ];
    let primary = world.state().primary();
    if !choices.one_in(4) {
        let fault = choices.one_of(&faults);
        world.state().disturb_replica(primary, fault, 50_000);
        world
            .state()
            .expect_late_confirmations(world.now() + 50_000);
    }

    for process in processes {
        let name = format!("{{a}}health.{}", process.client);
        let lock = process.manager.lock(&*name);
        let begun = world.now();
        let acquired = lock.acquire_within(duration(15_000)).await;
        world.state().require(
            "progress",
            acquired.is_ok(),
            format_args!("client {} gets {acquired:?}", process.client),
        );
        let Ok(lease) = acquired else { continue };

        // A connection that is being replaced may have ruled out the replica. The next one does so
        // at the renewal that follows.
        pause(2 * world.scenario.timeout).await;
        let health = process.manager.health();
        let protections = health.nodes()[0].protections();
        let is_in_force = |hazard| *protections.against(hazard) == Protection::InForce;

        let mut state = world.state();
        let key = state.lock_in(state.replica_of(primary).keys(), &name);
        let is_replicated = key.is_some() || state.is_followed_by_second_member(primary);
        let is_standby_unknown = state.scenario.follower.is_some_and(Follower::has_port)
            && state.scenario.sentinels.is_none();
        let is_uncounted = state.scenario.follower.is_some() && !state.scenario.has_info;

        let message = format_args!("client {} is told {protections:?}", process.client);

        let is_true = is_replicated || !is_in_force(Hazard::Failover);
        let follower = (
            Exemption::UnknownFollower,
            is_standby_unknown || is_uncounted,
        );
        let no_info = (
            Exemption::NoInfo,
            state.has_link_unaware_of_replica(process.client, begun),
        );
        state.require_unless("health", is_true, &[follower, no_info], message);

        let is_true = state.scenario.has_info || !is_in_force(Hazard::Eviction);
        state.require("health", is_true, message);

        drop(state);
        drop(lease);
    }
}
