//! Runs clients behind three sentinels, while these replace the primary, give up, or disagree.

mod evidence;
mod fixed;
mod history;
pub(crate) mod operations;
mod probes;

use std::iter::repeat_with;

use self::operations::{Deployment, Operation};
use crate::choices::Choices;
use crate::coverage::Situation;
use crate::defaults::{self, Workload};
use crate::exemptions::{Exemption, tests};
use crate::run::{self, simulate};
use crate::scenario::{CommandFault, ConnectionKind, NodeFault, Scenario};
use crate::seeds::run_seeds;
use crate::world::handle::{World, pause};
use crate::world::sentinel::{SENTINELS, SentinelAccess};

#[test]
fn random_calls_pass_all_checks() {
    let run = |seed, traces| {
        let (scenario, choices) = random_scenario(seed);
        simulate(scenario, choices, traces, run::phases)
    };
    let access = SentinelAccess::ALL.iter().map(|access| access.name());
    let waking = [Situation::WokenByRelease, Situation::ServedInOrder].map(Situation::name);
    let faults = CommandFault::ALL.iter().map(|fault| fault.name());
    let failovers = [Operation::Planned, Operation::PlannedWithBlockedClients].map(Operation::name);
    run_seeds(
        tests::SENTINEL_CALLS,
        run,
        100,
        faults
            .chain(waking)
            .chain(access)
            .chain(failovers)
            .chain(defaults::expected(
                defaults::Deployment::Sentinel,
                Workload::Locks,
            )),
    );
}

/// Chooses a scenario behind sentinels.
pub(crate) fn random_scenario(seed: u64) -> (Scenario, Choices) {
    let draw = |seed, choices: &mut Choices| {
        // Here a promoted replica has the id of its primary, so a restart guard would see no failover.
        let mut scenarios = repeat_with(|| Scenario::choose(seed, choices));
        let scenario = scenarios
            .find(|scenario| scenario.restart_guard.is_none())
            .unwrap();
        behind_sentinels(seed, scenario, choices)
    };
    defaults::alternate(seed, defaults::Deployment::Sentinel, Workload::Locks, draw)
}

/// Puts the clients of a scenario behind sentinels.
pub(crate) fn behind_sentinels(
    seed: u64,
    mut scenario: Scenario,
    choices: &mut Choices,
) -> Scenario {
    scenario.sentinels = Some(SentinelAccess::ALL[seed as usize % SentinelAccess::ALL.len()]);
    scenario.nodes = 1;
    scenario.faulty_nodes.retain(|node| *node == 0);
    // A replica would copy the empty primary.
    scenario.withhold_fault(NodeFault::RestartEmpty, Exemption::TwoFailures);
    // Idle clients ask each sentinel once a second, which makes a run with many of them expensive.
    scenario.clients.truncate(4);
    // An operation may need connections to a sentinel, to those that it names, and to the primary.
    let farthest = (scenario.timeout / 40).max(2) - 1;
    for client in &mut scenario.clients {
        client.distances = (0..SENTINELS.end)
            .map(|_| choices.within(1..=farthest))
            .collect();
        if client.connection == ConnectionKind::Own {
            client.connection = ConnectionKind::Stream;
        }
    }
    scenario
}

/// Plays the first failover of a run.
pub(crate) async fn fail_over(world: &World, operation: Operation, choices: &mut Choices) {
    let mut deployment = Deployment::new(world, 0);
    deployment.play(operation, choices).await;
    deployment.tidy_up().await;
}

/// Plays `SENTINEL FAILOVER` as the first failover of a run.
pub(crate) async fn fail_over_on_command(world: &World) {
    let mut deployment = Deployment::new(world, 0);
    deployment
        .play(Operation::Planned, &mut Choices::new(0))
        .await;
    deployment.tidy_up().await;
}

/// Plays random operations, beside the other faults, for as long as faults begin.
pub(crate) async fn operate(world: World, mut choices: Choices) {
    let mut deployment = Deployment::new(&world, 0);
    world
        .scenario
        .sentinels
        .iter()
        .for_each(|access| world.count(access.name()));
    pause(choices.within(0..=4 * world.scenario.timeout)).await;
    for _ in 0..2 {
        if !world.state().has_faults {
            return;
        }
        world.state().is_operating = true;
        deployment
            .play(choices.one_of(Operation::ALL), &mut choices)
            .await;
        deployment.tidy_up().await;
        world.state().is_operating = false;
    }
}
