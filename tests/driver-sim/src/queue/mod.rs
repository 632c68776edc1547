//! Runs producers and workers of one queue, with the connections and faults of the other runs.

mod deployments;
mod worker;

use std::iter::repeat_with;
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use redlock_claims::{Claims, Counts};
use redlock_core::{Config, Renewal};

use self::worker::{HeldBack, Ledger, Worker};
use crate::checks::verdict::Bound;
use crate::choices::{Choices, Millis, duration};
use crate::defaults::{self, Deployment, Workload};
use crate::exemptions::{Exemption, tests};
use crate::run::{check_no_leak, end_faults, simulate};
use crate::scenario::{CommandFault, Feature, NodeFault, Scenario};
use crate::seeds::run_seeds;
use crate::world::faults::disturb_nodes;
use crate::world::handle::{World, pause};
use crate::world::queue::{JOINED, NAME, SCRIPTS};
use crate::world::runtime::manager;
use crate::world::state::Report;

#[test]
fn queue_passes_all_checks() {
    let scripts = SCRIPTS.iter().map(|script| &*script.name).chain(JOINED);
    let held_back = HeldBack::ALL.iter().map(|it| it.name());
    run_seeds(
        tests::QUEUE,
        run,
        200,
        scripts
            .chain(held_back)
            .chain(defaults::expected(Deployment::Plain, Workload::Queue))
            .chain(CommandFault::ALL.iter().map(|fault| fault.name())),
    );
}

/// How often an item is handed out.
const ATTEMPTS: u32 = 2;

fn run(seed: u64, traces: bool) -> Report {
    let (scenario, choices) = random_scenario(seed, Deployment::Plain);
    simulate(scenario, choices, traces, phases)
}

/// Chooses a scenario for a queue.
pub(crate) fn random_scenario(seed: u64, deployment: Deployment) -> (Scenario, Choices) {
    let draw = |seed, choices: &mut Choices| {
        if deployment == Deployment::Plain {
            return scenario(seed, choices);
        }

        // A run waits for two ttls, in which sentinels are asked and shards are probed.
        let mut scenarios = repeat_with(|| scenario(seed, choices));
        let scenario = scenarios.find(|it| it.ttl < 10_000).unwrap();
        deployment.deploy(seed, scenario, choices)
    };
    defaults::alternate(seed, deployment, Workload::Queue, draw)
}

fn scenario(seed: u64, choices: &mut Choices) -> Scenario {
    let mut scenario = Scenario::choose(seed, choices);
    // A queue has one server with scripts, which keeps its data.
    (
        scenario.nodes,
        scenario.has_scripts,
        scenario.restart_guard,
        scenario.focus,
    ) = (1, true, None, None);
    scenario.faulty_nodes.retain(|node| *node == 0);
    scenario.withhold_fault(NodeFault::RestartEmpty, Exemption::TwoFailures);
    for client in &mut scenario.clients {
        let settings = Config::builder()
            .ttl(duration(scenario.ttl))
            .operation_timeout(duration(scenario.timeout))
            .retry_delay(client.config.retry_delay())
            .replicas(client.config.replicas())
            .fencing_by_clock(choices.one_in(4));
        client.config = settings.build().unwrap();
    }
    scenario
}

async fn phases(world: World, mut choices: Choices) {
    let (scenario, ledger) = (
        &world.scenario,
        Arc::new(Mutex::new(Ledger::new(choices.one_in(5)))),
    );
    world.spawn(disturb_nodes(world.clone(), choices.split()));
    let clients = (0..scenario.clients.len())
        .map(|client| run_client(&world, client, &ledger, choices.split()));
    let mut open: Vec<_> = join_all(clients).await.into_iter().flatten().collect();
    end_faults(&world).await;
    check_recovery(&world, &open[0]).await;
    check_no_claim_is_left(&world, &open[0]).await;

    pause(2 * scenario.ttl).await;
    open[0].drain().await;
    let counts @ Counts {
        ready,
        later,
        claimed,
        failed,
        ..
    } = open[0].queue.counts().await.unwrap();
    world.state().require(
        "drained",
        ready + later + claimed + failed == 0,
        format_args!("{counts:?}"),
    );
    ledger
        .lock()
        .unwrap()
        .check_no_item_is_lost(&mut world.state());

    open.truncate(8);
    wake(&world, &open).await;
    if choices.one_in(8) {
        open[0].overload().await;
    }
    drop(open);
    check_no_leak(&world).await;
}

/// Checks that the first call after all faults succeeds.
async fn check_recovery(world: &World, worker: &Worker) {
    // After a stall, a client leaves an idle connection untested for this long at most.
    const MEMORY_OF_STALL: Millis = 10_000;

    let has_untested_link = {
        let state = world.state();
        let mut links = state.links.iter().filter(|it| it.client == worker.client);
        let has_silent_link = links.any(|it| it.is_silent && !it.closed_by_client);
        has_silent_link && state.now < state.faults_end_at + MEMORY_OF_STALL
    };

    let counts = worker.queue.counts().await;
    world.state().require_unless(
        "recovery",
        counts.is_ok(),
        &[(Exemption::Outage, has_untested_link)],
        format_args!("client {} gets {counts:?}", worker.client),
    );
    if counts.is_err() {
        pause(MEMORY_OF_STALL).await;
    }
}

/// Checks that each claim has ended, unless its own client has had a fault.
async fn check_no_claim_is_left(world: &World, worker: &Worker) {
    let claimed = worker.queue.claimed(u32::MAX).await.unwrap();

    let mut state = world.state();
    if claimed.is_empty() {
        state.require("leftover", true, format_args!("no claim is left"));
    }
    for item in claimed {
        let client = state.history.claimers[&*item.id];

        // A closed queue repeats nothing that only an old primary has got.
        let has_closed_at_former =
            state.closed_at[client].is_some() && state.has_used_former(client);
        let exemptions = [
            (Exemption::Outage, state.is_disturbed(client, 0, 0)),
            (Exemption::LostRelease, has_closed_at_former),
        ];

        let message = format_args!("client {client} has left {item:?}");
        state.require_unless("leftover", false, &exemptions, message);
    }
}

/// Runs the callers of a client. Returns a further one, unless the queue was closed. That of the first client never is.
async fn run_client(
    world: &World,
    client: usize,
    ledger: &Arc<Mutex<Ledger>>,
    mut choices: Choices,
) -> Option<Worker> {
    let (scenario, manager) = (&world.scenario, manager(world, client));
    let queue = Claims::new(&manager, NAME).unwrap();
    let [renewed, unrenewed] = [Renewal::ThirdOfTtl, Renewal::Off].map(|renewal| {
        queue
            .clone()
            .configure(|settings| settings.attempts(ATTEMPTS).auto_renew(renewal))
            .unwrap()
    });
    let worker = |mut choices: Choices| {
        let queue = choices.one_of(&[&renewed, &renewed, &unrenewed]).clone();
        Worker {
            world: world.clone(),
            client,
            queue,
            ledger: Arc::clone(ledger),
            choices,
        }
    };
    let callers = join_all(
        (0..scenario.clients[client].callers).map(|_| world.spawn(worker(choices.split()).run())),
    );
    let closes = client > 0 && scenario.has(Feature::Close) && choices.one_in(2);
    if closes {
        pause(choices.within(0..=8 * scenario.timeout)).await;
        let begun = world.now();
        world.state().note(format_args!("client {client} closes"));
        world.state().closed_at[client] = Some(begun);
        if choices.one_in(2) {
            manager.close().await;
        } else {
            queue.close().await;
        }
        world
            .state()
            .check_close_duration(client, begun, scenario.timeout);
    }
    callers.await;
    (!closes).then(|| worker(choices))
}

/// Adds an item for each of these idle workers. They get them before they would look by themselves.
async fn wake(world: &World, workers: &[Worker]) {
    // The first claim at a promoted server waits for its guard.
    for worker in workers {
        let claimed = worker.queue.try_claim().await;
        let message = format_args!("client {} gets {claimed:?}", worker.client);
        let is_empty = matches!(claimed, Ok(None));
        world.state().require("recovery", is_empty, message);
    }

    let timeout = world.scenario.timeout;
    let wait = workers.iter().map(|worker| async {
        let claim = worker
            .queue
            .claim_within(duration(60_000))
            .await
            .unwrap()
            .expect("an item");
        claim.complete().await.unwrap();
    });
    let add = async {
        pause(2 * timeout).await;
        let ids: Vec<_> = (0..workers.len())
            .map(|number| format!("wake{number}"))
            .collect();
        join_all(
            ids.iter()
                .map(|id| async { workers[0].queue.add(id, "").await.unwrap() }),
        )
        .await;
        world.now()
    };
    let (_, added_at) = futures_util::future::join(join_all(wait), add).await;
    // A worker on a connection of the user's looks after each retry delay.
    let mut bound = Bound::new((3 + workers.len() as u64) * timeout);
    let mut state = world.state();
    let delays = workers.iter().map(|worker| &state.delays[worker.client]);
    delays
        .max_by_key(|it| it.until())
        .unwrap()
        .widen(&mut bound, added_at);

    let took = state.now - added_at;
    state.require_within(
        "wake",
        took,
        &bound,
        format_args!("idle workers get their items late"),
    );
}
