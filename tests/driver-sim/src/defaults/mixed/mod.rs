//! Plays faults of several groups at once, with the default settings.
//!
//! Such a mix may fail calls, end leases, and even give two holders. The checks in [`checks`] say
//! what must hold all the same.

mod checks;
mod clients;
mod plan;

use futures_util::future::join_all;

use self::clients::{Leases, Process};
use self::plan::{AddressFault, Plan};
use super::faults::FaultGroup;
use super::{Deployment, Workload, choose};
use crate::choices::Choices;
use crate::run::{check_no_leak, end_faults, simulate};
use crate::scenario::Scenario;
use crate::seeds::run_seeds;
use crate::world::follower::Follower;
use crate::world::handle::{World, pause};
use crate::world::state::Report;

/// A rule of the library that the servers can undo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cure {
    /// Undone by executing the extensions that an old primary has got at the new one too.
    NoResentExtension,
    /// Undone by a replica that says that it is a primary.
    NoWriteToReplica,
    /// Undone by a promoted server that has its mark from the start.
    GuardAfterPromotion,
}

const SEEDS: u64 = 60;

#[test]
fn seeds_pass_all_checks_in_a_mix_of_faults() {
    let faults = AddressFault::ALL.iter().map(|it| it.name());
    let followers = Follower::ALL.iter().map(|it| it.name());

    let run = |seed, traces| run(seed, None, traces);
    run_seeds("mixed", run, SEEDS, faults.chain(followers));
}

#[test]
fn random_run_that_resends_extensions_has_a_lease_that_outlasts_its_key() {
    let fault = AddressFault::CutOffReplicaIsPromoted;
    require_failure(Cure::NoResentExtension, fault, "outlasts", 14);
}

#[test]
fn random_run_that_ignores_the_role_has_a_call_that_succeeds_at_a_replica() {
    let fault = AddressFault::ReplicaIsExposed;
    require_failure(Cure::NoWriteToReplica, fault, "replica", 43);
}

#[test]
fn random_run_without_the_guard_after_a_promotion_has_two_holders() {
    let fault = AddressFault::Crash;
    require_failure(Cure::GuardAfterPromotion, fault, "exclusion", 750);
}

/// Requires that a seed with this fault fails the check without the cure, and passes with it.
///
/// The search takes minutes, so it begins with the seed that it has `last_found`.
fn require_failure(cure: Cure, fault: AddressFault, check: &str, last_found: u64) {
    let has_fault = |seed: &u64| choose_run(*seed).1.has(fault);
    let fails = |seed: &u64| run(*seed, Some(cure), false).failed_checks.contains(check);

    let seeds = std::iter::once(last_found).chain(0..20 * SEEDS);
    let seed = seeds.filter(has_fault).find(fails).unwrap();
    println!("{cure:?}: seed {seed} fails the check {check}");
    assert_eq!(run(seed, None, false).violation, None);
}

fn run(seed: u64, lacks: Option<Cure>, traces: bool) -> Report {
    let (mut scenario, plan, choices) = choose_run(seed);
    scenario.lacks = lacks;
    simulate(scenario, choices, traces, |world, choices| {
        phases(world, plan, choices)
    })
}

fn choose_run(seed: u64) -> (Scenario, Plan, Choices) {
    let mut choices = Choices::new(seed);
    let scenario = scenario(seed, &mut choices);
    let plan = Plan::choose(&scenario, &mut choices);
    (scenario, plan, choices)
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

    let leases = Leases::new(plan.may_give_two_holders(&world.scenario));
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
