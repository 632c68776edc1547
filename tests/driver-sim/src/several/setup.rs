//! Starts a world without random faults, and has what the scenarios share.

use std::assert_matches;
use std::time::Duration;

use futures_util::future::join_all;
use redlock_driver::{Config, Error, Lease, Lock, Manager, Renewal};

use crate::choices::{Choices, Millis, duration};
use crate::run::block_on;
use crate::scenario::{Client, ConnectionKind, Scenario};
use crate::world::handle::{World, pause};
use crate::world::history::Role;
use crate::world::runtime::{Simulated, manager};

pub(crate) const HOUR: Duration = Duration::from_secs(3_600);

/// Runs a scenario with managers that have the default settings, and are `distance` from each node.
pub(crate) fn simulate<T>(
    nodes: usize,
    clients: usize,
    distance: Millis,
    scenario: impl AsyncFnOnce(&World, &[Manager<Simulated>]) -> T,
) -> T {
    simulate_with(|_| (), nodes, clients, distance, scenario)
}

/// The same without the restart guard, for figures that depend on the millisecond in which a first command arrives.
pub(crate) fn simulate_unguarded<T>(
    nodes: usize,
    clients: usize,
    distance: Millis,
    scenario: impl AsyncFnOnce(&World, &[Manager<Simulated>]) -> T,
) -> T {
    simulate_with(without_guard, nodes, clients, distance, scenario)
}

/// Turns the restart guard of all clients off.
pub(crate) fn without_guard(scenario: &mut Scenario) {
    for client in &mut scenario.clients {
        let config = client.config.to_builder().restart_guard(Duration::ZERO);
        client.config = config.build().unwrap();
    }
}

/// Does what [`simulate`] does, after a change to the scenario.
pub(crate) fn simulate_with<T>(
    change: impl FnOnce(&mut Scenario),
    nodes: usize,
    clients: usize,
    distance: Millis,
    scenario: impl AsyncFnOnce(&World, &[Manager<Simulated>]) -> T,
) -> T {
    let mut fixed = calm_scenario(nodes, clients, distance);
    change(&mut fixed);
    block_on(Box::pin(async {
        let world = World::start(fixed, Choices::new(1), false);
        world.state().has_faults = false;
        let managers: Vec<_> = (0..clients).map(|client| manager(&world, client)).collect();
        let output = scenario(&world, &managers).await;
        assert_eq!(world.state().report.violation, None);
        output
    }))
}

/// Returns a scenario without random faults, whose clients have the default settings.
pub(crate) fn calm_scenario(nodes: usize, clients: usize, distance: Millis) -> Scenario {
    let chosen = || Scenario::choose(0, &mut Choices::new(0));
    let client = |_| Client {
        config: Config::default(),
        connection: ConnectionKind::Stream,
        distances: vec![distance; nodes],
        shares_timer: true,
        ..chosen().clients.remove(0)
    };
    Scenario {
        nodes,
        clients: (0..clients).map(client).collect(),
        restart_guard: None,
        has_scripts: true,
        splits_bytes: false,
        faulty_nodes: Vec::new(),
        ..chosen()
    }
}

pub(crate) fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("slot:{number}")).collect()
}

/// Acquires these resources for an hour.
pub(crate) async fn hold(manager: &Manager<Simulated>, names: &[String]) -> Vec<Lease<Simulated>> {
    let mut leases = Vec::new();
    for names in names.chunks(1_000) {
        let acquire =
            async |name: &String| manager.lock(&**name).ttl(HOUR).try_acquire().await.unwrap();
        leases.extend(join_all(names.iter().map(acquire)).await);
    }
    leases
}

/// Acquires a lease that is renewed all the time, and is lost if one renewal fails.
pub(crate) async fn hold_renewed(manager: &Manager<Simulated>) -> Lease<Simulated> {
    let lock = manager
        .lock("renewed")
        .ttl(duration(2_000))
        .auto_renew(Renewal::from(duration(1)));
    lock.configure(|settings| settings.renew_attempts(1))
        .acquire()
        .await
        .unwrap()
}

/// Starts a caller that holds a lock for this long, again and again.
pub(crate) fn keep_busy(world: &World, lock: Lock<Simulated>, span: Millis) {
    world.spawn(async move {
        loop {
            let lease = lock.acquire_within(HOUR).await.unwrap();
            pause(span).await;
            lease.release().await.unwrap();
        }
    });
}

/// Returns how long a call takes, and its output.
pub(crate) async fn timed<T>(world: &World, call: impl Future<Output = T>) -> (Millis, T) {
    let begun = world.now();
    let output = call.await;
    (world.now() - begun, output)
}

/// Returns how many acquires the first node has executed.
pub(crate) fn attempts(world: &World) -> usize {
    let state = world.state();
    state
        .history
        .commands
        .values()
        .flatten()
        .filter(|it| it.node == 0 && it.role == Role::Acquire)
        .count()
}

#[track_caller]
pub(crate) fn assert_taken(result: &Result<Lease<Simulated>, Error>) {
    assert_matches!(result, Err(Error::NotAcquired(failure)) if failure.is_taken());
}
