//! Plays faults of several groups at once, with the default settings.
//!
//! Such a mix may fail calls and end leases. The checks in [`checks`] say
//! what must hold all the same.

mod checks;
mod clients;
mod exclusion;
mod plan;

use futures_util::future::join_all;

use self::clients::{Leases, Process};
use self::plan::{AddressFault, Plan, SENTINEL_FAILOVERS};
use super::faults::FaultGroup;
use super::{Deployment, Workload, choose};
use crate::choices::Choices;
use crate::exemptions::tests;
use crate::run::{check_no_leak, end_faults, simulate};
use crate::scenario::Scenario;
use crate::seeds::run_seeds;
use crate::sentinel::operations::Operation;
use crate::world::follower::Follower;
use crate::world::handle::{World, pause};
use crate::world::state::Report;

const SEEDS: u64 = 60;

#[test]
fn seeds_pass_all_checks_in_a_mix_of_faults() {
    let faults = AddressFault::ALL.iter().map(|it| it.name());
    let failovers = SENTINEL_FAILOVERS.map(Operation::name);
    let followers = Follower::ALL.iter().map(|it| it.name());

    run_seeds(
        tests::MIXED,
        run,
        SEEDS,
        faults.chain(followers).chain(failovers),
    );
}

fn run(seed: u64, traces: bool) -> Report {
    let mut choices = Choices::new(seed);
    let scenario = scenario(seed, &mut choices);
    let plan = Plan::choose(&scenario, &mut choices);

    simulate(scenario, choices, traces, |world, choices| {
        phases(world, plan, choices)
    })
}

/// Returns the deployment of a seed. A plain URL has the most faults, and half of the seeds.
const fn deployment(seed: u64) -> Deployment {
    match seed % 4 {
        0 => Deployment::Sentinel,
        1 => Deployment::Cluster,
        _ => Deployment::Plain,
    }
}

fn scenario(seed: u64, choices: &mut Choices) -> Scenario {
    let number = FaultGroup::Replicas.number_in_round(seed / 4);
    let mut scenario = choose(number, deployment(seed), Workload::Locks, choices);

    scenario.clients.truncate(3);
    scenario.node_faults.clear();
    scenario.commands_per_fault *= 5;
    scenario.has_writable_replicas = choices.one_in(2);
    scenario.follower = choices.one_in(2).then(|| choices.one_of(Follower::ALL));
    scenario
}

async fn phases(world: World, plan: Plan, mut choices: Choices) {
    if let Some(follower) = world.scenario.follower {
        world.count(follower.name());
    }

    let leases = Leases::default();
    let clients = 0..world.scenario.clients.len();
    let processes: Vec<_> = clients
        .map(|client| Process::new(&world, client, &leases))
        .collect();

    let mut tasks = vec![world.spawn(checks::compare_with_keys(world.clone(), leases.clone()))];
    for process in &processes {
        tasks.extend(process.start(&mut choices));
    }

    plan.play(&world, &mut choices).await;
    end_faults(&world).await;
    pause(checks::SOON).await;
    leases.end();
    join_all(tasks).await;

    checks::require_progress(&world, &processes).await;
    checks::compare_health(&world, &processes, &mut choices).await;

    drop(processes);
    check_no_leak(&world).await;
}
