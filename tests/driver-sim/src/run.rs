//! Runs the scenario of one seed: calls and faults, then a time without either, then the last checks.

use futures_util::future::{LocalBoxFuture, join_all};
use redlock_driver::Manager;
use tokio::time::timeout;

use crate::choices::{Choices, Millis, duration, millis};
use crate::clients::caller::Caller;
use crate::clients::recovery::{
    acquire_free_resource, hand_over, leave_useless_connections, report_frozen_node, wait_in_line,
};
use crate::coverage::{Situation, counted};
use crate::defaults::{self, Deployment, Workload};
use crate::scenario::{Feature, Scenario};
use crate::world::faults::disturb_nodes;
use crate::world::handle::{World, pause};
use crate::world::runtime::{Simulated, manager};
use crate::world::state::{BACKGROUND_PAUSE, RECOVERY, Report};

pub(crate) fn run(seed: u64, traces: bool) -> Report {
    let (scenario, choices) = random_scenario(seed);
    simulate(scenario, choices, traces, phases)
}

/// Chooses a scenario with plain URLs.
pub(crate) fn random_scenario(seed: u64) -> (Scenario, Choices) {
    defaults::alternate(seed, Deployment::Plain, Workload::Locks, Scenario::choose)
}

/// Runs `phases` in the world of this scenario.
pub(crate) fn simulate<F>(
    scenario: Scenario,
    mut choices: Choices,
    traces: bool,
    phases: impl FnOnce(World, Choices) -> F,
) -> Report
where
    F: Future<Output = ()> + Send + 'static,
{
    block_on(Box::pin(async {
        let longest = duration(LONGEST_RUN + 3 * scenario.length);
        let world = World::start(scenario, choices.split(), traces);
        let has_ended = timeout(longest, world.spawn(phases(world.clone(), choices)))
            .await
            .is_ok();
        let mut state = world.state();
        state.require("deadline", has_ended, format_args!("a call never ends"));
        std::mem::take(&mut state.report)
    }))
}

/// Runs a future in paused time. It is boxed, so that tokio's code is not compiled for each test.
pub(crate) fn block_on<T>(future: LocalBoxFuture<'_, T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(future)
}

const LONGEST_RUN: Millis = 3_600_000;

pub(crate) async fn phases(world: World, mut choices: Choices) {
    let open = call_among_faults(&world, &mut choices).await;
    check_after_faults(&world, open, choices).await;
}

/// Begins the faults, and runs all callers. Returns the managers that are still open.
pub(crate) async fn call_among_faults(
    world: &World,
    choices: &mut Choices,
) -> Vec<(usize, Manager<Simulated>)> {
    let scenario = &world.scenario;
    scenario
        .features
        .iter()
        .for_each(|feature| world.count(feature.name()));
    if scenario.clients.len() == 64 {
        world.count(Situation::SixtyFourClients.name());
    }
    if scenario.has_replicas && !scenario.has_default_settings() {
        world.state().spread_counters();
    }
    world.spawn(disturb_nodes(world.clone(), choices.split()));
    let clients =
        (0..scenario.clients.len()).map(|client| run_client(world, client, choices.split()));
    join_all(clients).await.into_iter().flatten().collect()
}

/// Ends the faults, and checks that these managers work again and leave nothing behind.
pub(crate) async fn check_after_faults(
    world: &World,
    open: Vec<(usize, Manager<Simulated>)>,
    mut choices: Choices,
) {
    let scenario = &world.scenario;
    end_faults(world).await;
    world.state().check_no_key_is_left();

    outwait_long_guard(world, &open).await;
    (0..scenario.nodes).for_each(|node| world.state().remove_locks(node));

    for (client, manager) in open.iter().take(4) {
        acquire_free_resource(world, *client, manager).await;
    }
    if let [(_, from), (client, to), ..] = &open[..] {
        hand_over(world, from, *client, to).await;
    }
    wait_in_line(world, &open, &mut choices).await;
    if let Some((client, manager)) = open.first() {
        leave_useless_connections(world, *client, manager).await;
        report_frozen_node(world, *client, manager).await;
    }

    for (client, manager) in open {
        if choices.one_in(2) {
            close(world, client, &manager).await;
        }
    }
    check_no_leak(world).await;
}

/// Waits until each server votes for these managers.
async fn outwait_long_guard(world: &World, open: &[(usize, Manager<Simulated>)]) {
    let scenario = &world.scenario;
    let Some(guard) = scenario.restart_guard else {
        return;
    };

    // At a promoted server, the guard of a client begins with its first connection.
    if scenario.has_replicas {
        for (_, manager) in open {
            _ = manager.holder(scenario.resources[0]).await;
        }
        pause(BACKGROUND_PAUSE).await;
    }
    pause(guard).await;
}

/// Checks that no task and no connection stays. All managers must be gone.
pub(crate) async fn check_no_leak(world: &World) {
    // A release without a reply is repeated for the longest life of its key and a minute.
    pause(3 * world.scenario.ttl + 120_000).await;
    let mut state = world.state();
    let (tasks, link) = (
        state.tasks,
        state.links.iter().position(|link| !link.closed_by_client),
    );
    let message =
        format_args!("without a manager, {tasks} tasks run, and this connection is open: {link:?}");
    state.require("leak", tasks == 0 && link.is_none(), message);
}

/// Runs the callers of a client. Returns its manager, unless that was closed or dropped.
async fn run_client(
    world: &World,
    client: usize,
    mut choices: Choices,
) -> Option<(usize, Manager<Simulated>)> {
    let (scenario, manager) = (&world.scenario, manager(world, client));
    let callers = join_all((0..scenario.clients[client].callers).map(|number| {
        let (manager, choices) = (manager.clone(), choices.split());
        world.spawn(
            Caller {
                world: world.clone(),
                manager,
                client,
                number,
                choices,
            }
            .run(),
        )
    }));
    let closes = scenario.has(Feature::Close) && choices.one_in(3);
    if closes {
        let longest = choices.one_of(&[1, 8]) * scenario.timeout;
        pause(choices.within(0..=longest)).await;
        close(world, client, &manager).await;
    }
    let drops = scenario.has(Feature::Drop) && choices.one_in(4);
    let kept = (!closes && !drops).then_some((client, manager));
    callers.await;
    kept
}

async fn close(world: &World, client: usize, manager: &Manager<Simulated>) {
    let begun = world.now();
    world
        .state()
        .note(format_args!("client {client} closes its manager"));
    world.state().closed_at[client] = Some(begun);
    counted!(world, Manager::close(manager)).await;
    world
        .state()
        .check_close_duration(client, begun, millis(manager.config().operation_timeout()));
}

/// Ends the faults, and gives the clients the time to release what they have left.
pub(crate) async fn end_faults(world: &World) {
    // The last releases can have faults too.
    pause(2 * world.scenario.timeout).await;
    while world.state().is_operating {
        pause(100).await;
    }
    world.state().has_faults = false;
    world.state().note(format_args!("no more faults begin"));
    let faults_end_at = world.state().faults_end_at;
    if faults_end_at > 0 {
        // A release that is sent again has pauses of its own, besides those of its connection.
        pause(
            faults_end_at.saturating_sub(world.now())
                + BACKGROUND_PAUSE
                + 2 * (RECOVERY + world.scenario.timeout),
        )
        .await;
    }
}
