//! Runs the queue behind sentinels and on a cluster, and checks that an idle worker gets an item when it is due.

use futures_util::future::join;
use redlock_claims::Claims;

use super::{phases, random_scenario};
use crate::checks::verdict::Bound;
use crate::choices::duration;
use crate::defaults::Deployment;
use crate::run::simulate;
use crate::scenario::ConnectionKind;
use crate::seeds::run_seeds;
use crate::world::cluster::Redirect;
use crate::world::handle::{World, pause};
use crate::world::queue::NAME;
use crate::world::runtime::manager;
use crate::world::sentinel::SentinelAccess;
use crate::world::state::Report;

#[test]
fn queue_passes_all_checks_behind_sentinels() {
    run_seeds(
        "sentinel-queue",
        |seed, traces| run(seed, traces, Deployment::Sentinel),
        40,
        ["Complete", SentinelAccess::LoadBalancer.name()].into_iter(),
    );
}

#[test]
fn queue_passes_all_checks_on_a_cluster() {
    run_seeds(
        "cluster-queue",
        |seed, traces| run(seed, traces, Deployment::Cluster),
        40,
        ["Complete", Redirect::Moved.name()].into_iter(),
    );
}

fn run(seed: u64, traces: bool, deployment: Deployment) -> Report {
    let (scenario, choices) = random_scenario(seed, deployment);
    simulate(scenario, choices, traces, async |world, choices| {
        phases(world.clone(), choices).await;
        wait_for_item_that_is_due_later(&world).await;
    })
}

/// No write announces such an item when it becomes due.
async fn wait_for_item_that_is_due_later(world: &World) {
    let (timeout, manager) = (world.scenario.timeout, manager(world, 0));
    assert_ne!(world.scenario.clients[0].connection, ConnectionKind::Own);
    let (queue, delay) = (Claims::new(&manager, NAME).unwrap(), 300);
    let add = async {
        pause(2 * timeout).await;
        queue.add_in(duration(delay), "later", "").await.unwrap();
        world.now() + delay
    };
    let (claim, due_at) = join(queue.claim_within(duration(60_000)), add).await;
    let mut bound = Bound::new(2 * timeout);
    world.state().delays[0].widen(&mut bound, due_at);
    let late_by = world.now().saturating_sub(due_at);
    world
        .state()
        .require_within("due", late_by, &bound, format_args!("an item is late"));
    claim.unwrap().expect("an item").complete().await.unwrap();
}
