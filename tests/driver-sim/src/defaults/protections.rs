//! Turns each default protection off, to show that the random runs depend on it.

use std::time::Duration;

use redlock_core::{Config, ConfigBuilder};

use super::faults::ServerFault;
use super::{Deployment, Workload};
use crate::run::{call_among_faults, simulate};
use crate::world::state::Report;

/// Each deployment must have two holders within this many seeds.
const SEEDS: u64 = 2_000;

#[test]
fn random_run_without_the_short_guard_has_two_holders() {
    let settings = Config::builder().restart_guard(Duration::ZERO);
    check_two_holders(ServerFault::RestartEmpty, settings);
}

#[test]
fn random_run_without_confirmation_has_two_holders() {
    check_two_holders(ServerFault::Failover, Config::builder().replicas(0));
}

#[test]
fn random_run_that_allows_eviction_has_two_holders() {
    check_two_holders(
        ServerFault::CacheStaysFull,
        Config::builder().allow_eviction(true),
    );
}

/// Checks that each deployment has a seed that passes with the default settings, and has two
/// holders with these.
fn check_two_holders(fault: ServerFault, settings: ConfigBuilder) {
    let unprotected = settings.build().unwrap();

    for deployment in Deployment::ALL {
        let begins_with_fault = |seed: &u64| {
            let (scenario, _) = deployment.random_scenario(*seed, Workload::Locks);
            scenario.server_faults.first() == Some(&fault)
        };
        // Behind a plain URL, the guard of the promoted server lets the holder hear of its loss first.
        let check = match (deployment, fault) {
            (Deployment::Plain, ServerFault::Failover) => "lost",
            _ => "exclusion",
        };
        let has_two_holders = |seed: &u64| {
            let report = run(deployment, *seed, &unprotected);
            report.failed_checks.contains(check)
        };

        let Some(seed) = (0..SEEDS).filter(begins_with_fault).find(has_two_holders) else {
            panic!("{deployment:?}: none of {SEEDS} seeds has two holders");
        };
        println!("{deployment:?}: seed {seed} has two holders");

        let protected = run(deployment, seed, &Config::default());
        assert_eq!(protected.violation, None, "{deployment:?}, seed {seed}");
    }
}

/// Runs the calls of a seed with these settings.
fn run(deployment: Deployment, seed: u64, config: &Config) -> Report {
    let (mut scenario, choices) = deployment.random_scenario(seed, Workload::Locks);
    for client in &mut scenario.clients {
        client.config = config.clone();
    }
    simulate(scenario, choices, false, async |world, mut choices| {
        call_among_faults(&world, &mut choices).await;
    })
}
