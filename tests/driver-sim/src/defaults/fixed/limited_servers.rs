//! Calls go on at proxies and for users that lack some of the commands of the protections.

use super::{calm_scenario, lock, play_cases, require, require_ok};
use crate::choices::{Choices, Millis};
use crate::defaults::Deployment;
use crate::scenario::{NodeFault, Scenario};
use crate::world::handle::{World, pause};
use crate::world::replica::ReplicaState;
use crate::world::runtime::Simulated;
use redlock_driver::Lock;

#[test]
fn proxy_that_closes_connections_at_info_is_not_asked_by_each_dial() {
    play_cases([()], scenario, async |world, ()| {
        world.state().servers[0].closes_at = &["INFO"];
        let lock = lock(&world, 0);
        cycle(&world, &lock).await;

        world.state().begin_fault(NodeFault::KillClients, 0, 0);
        let earlier = world.state().links.len();
        pause(2_000).await;
        cycle(&world, &lock).await;

        let dials = world.state().links.len() - earlier;
        require(&world, "dials", dials == 1);
    });
}

#[test]
fn proxy_that_closes_connections_at_the_count_of_replicas_grants_leases() {
    play_cases([()], scenario, async |world, ()| {
        world.state().servers[0].hides_replicas = true;
        world.state().servers[0].closes_at = &["HELLO"];

        cycle(&world, &lock(&world, 0)).await;
    });
}

/// Without `INFO` the client cannot find another primary, so a pause would gain nothing.
#[test]
fn user_without_info_goes_on_soon_after_the_death_of_the_only_replica() {
    let forbidden: [&[&str]; 2] = [&["INFO"], &["INFO", "ROLE"]];

    play_cases(forbidden, scenario, async |world, forbidden| {
        world.state().servers[0].forbidden = forbidden;
        let lock = lock(&world, 0);
        cycle(&world, &lock).await;

        world.state().disturb_replica(0, ReplicaState::Gone, 60_000);
        let took = cycle(&world, &lock).await;

        let message = format_args!("a call has taken {took} ms");
        world.state().require("deadline", took <= 2_000, message);
    });
}

fn scenario<C>(_: C, choices: &mut Choices) -> Scenario {
    calm_scenario(Deployment::Plain, choices)
}

/// Acquires and releases a lock. Returns how long that has taken.
async fn cycle(world: &World, lock: &Lock<Simulated>) -> Millis {
    let begun = world.now();
    if let Some(lease) = require_ok(world, lock.acquire().await) {
        require_ok(world, lease.release().await);
    }
    world.now() - begun
}
