//! Checks that managers work again after the faults have ended.

use futures_util::future::join;
use redlock_driver::{Config, Lock, Manager};

use crate::choices::duration;
use crate::coverage::Situation;
use crate::scenario::ConnectionKind;
use crate::world::handle::{World, pause};
use crate::world::runtime::Simulated;
use crate::world::state::RECOVERY;

/// Checks that a client acquires a free resource, and that all nodes grant it.
pub(crate) async fn acquire_free_resource(world: &World, client: usize, manager: &Manager<Simulated>) {
    world.state().note(format_args!("client {client} acquires a free resource"));
    let lock = plain_lock(world, manager);
    let mut outcome = Ok(0);
    // A client may need one attempt to learn that its connection is silent, or to begin to connect.
    for _ in 0..2 {
        let lease = lock.try_acquire().await;
        // After its release, an acquire that is not written yet may be left out.
        pause(world.scenario.timeout).await;
        let token = lease.map(|lease| lease.token());
        pause(world.scenario.timeout).await;
        outcome = token.map(|token| world.state().history.grants(token).count());
        if outcome == Ok(world.scenario.nodes) {
            return;
        }
        pause(RECOVERY).await;
    }
    let outcome = outcome.map_or_else(|error| error.to_string(), |nodes| format!("granted by {nodes} nodes"));
    world.state().require("recovery", false, format_args!("a free resource of client {client} is {outcome}"));
}

/// Checks that a release wakes a client that waits, long before its next attempt is due.
pub(crate) async fn hand_over(
    world: &World,
    from: &Manager<Simulated>,
    client: usize,
    to: &Manager<Simulated>,
) {
    if world.scenario.clients[client].connection == ConnectionKind::Own || !to.config().wake_on_release() {
        return;
    }
    let timeout = world.scenario.timeout;
    let lock = plain_lock(world, to).configure(|settings| settings.retry_delay(duration(6 * timeout)));
    // When a connection is replaced because of its age, the watches of its node end. That can spoil one wait.
    for _ in 0..2 {
        world.state().note(format_args!("client {client} waits for a release"));
        let begun = world.now();
        let lease = plain_lock(world, from).try_acquire().await;
        let release = async {
            pause(2 * timeout).await;
            lease?.release().await
        };
        let (released, acquired) = join(release, async {
            pause(timeout / 2).await;
            lock.acquire().await
        })
        .await;
        let result = acquired.map(drop).and(released);
        world.state().require("recovery", result.is_ok(), format_args!("a hand-over ends with {result:?}"));
        if world.now() <= begun + 4 * timeout {
            return world.count(Situation::WokenByRelease.name());
        }
        pause(timeout).await;
    }
    world.state().require("wake", false, format_args!("no release wakes client {client}"));
}

/// Makes a lock whose leases neither end early nor stay after their release.
fn plain_lock(world: &World, manager: &Manager<Simulated>) -> Lock<Simulated> {
    let scenario = &world.scenario;
    let settings =
        Config::builder().ttl(duration(scenario.ttl)).operation_timeout(duration(scenario.timeout));
    manager.lock(scenario.resources[0]).configure(|_| match scenario.restart_guard {
        Some(guard) => settings.restart_guard(duration(guard)),
        None => settings,
    })
}
