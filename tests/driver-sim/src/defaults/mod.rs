//! Chooses the scenarios whose managers have `Config::default()`: every second one of the random
//! calls and of the queues, in each deployment.

pub(crate) mod faults;
mod fixed;

mod line;
pub(crate) mod mixed;
mod protections;

use redlock_core::Config;

use self::faults::FaultGroup;
use crate::choices::{Choices, Millis, millis};
use crate::cluster::{self, on_cluster};
use crate::exemptions::Exemption;
use crate::scenario::{Client, ConnectionKind, Feature, NodeFault, Scenario};
use crate::sentinel::{self, behind_sentinels};
use crate::world::follower::Follower;
use crate::{queue, run};

/// How the clients find their server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deployment {
    Plain,
    Sentinel,
    Cluster,
}

/// What the callers of a scenario use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    Locks,
    Queue,
}

/// At this distance, ten round trips take the default operation timeout.
const FARTHEST: Millis = 24;

impl Deployment {
    const ALL: [Self; 3] = [Self::Plain, Self::Sentinel, Self::Cluster];

    /// Puts the clients of a scenario into this deployment.
    pub(crate) fn deploy(self, seed: u64, scenario: Scenario, choices: &mut Choices) -> Scenario {
        match self {
            Self::Plain => behind_one_address(scenario),
            Self::Sentinel => behind_sentinels(seed, scenario, choices),
            Self::Cluster => on_cluster(scenario, choices),
        }
    }

    /// Returns the scenario of a seed in the random test of this deployment.
    fn random_scenario(self, seed: u64, workload: Workload) -> (Scenario, Choices) {
        match (workload, self) {
            (Workload::Locks, Self::Plain) => run::random_scenario(seed),
            (Workload::Locks, Self::Sentinel) => sentinel::random_scenario(seed),
            (Workload::Locks, Self::Cluster) => cluster::random_scenario(seed),
            (Workload::Queue, _) => queue::random_scenario(seed, self),
        }
    }
}

/// Chooses a scenario with the default settings for an odd seed. For an even seed, it calls `draw`
/// with half of it.
pub(crate) fn alternate(
    seed: u64,
    deployment: Deployment,
    workload: Workload,
    draw: impl FnOnce(u64, &mut Choices) -> Scenario,
) -> (Scenario, Choices) {
    let number = seed / 2;
    if seed.is_multiple_of(2) {
        let mut choices = Choices::new(number);
        return (draw(number, &mut choices), choices);
    }

    let mut choices = Choices::new(!number);
    (choose(number, deployment, workload, &mut choices), choices)
}

/// Returns the names of the faults that the scenarios with the default settings must use.
pub(crate) fn expected(
    deployment: Deployment,
    workload: Workload,
) -> impl Iterator<Item = &'static str> {
    let groups = FaultGroup::ALL.into_iter();
    let faults = groups.flat_map(move |group| group.faults(deployment, workload));
    faults.map(|fault| fault.name())
}

/// Chooses a scenario with the default settings. The groups of faults take turns.
fn choose(
    number: u64,
    deployment: Deployment,
    workload: Workload,
    choices: &mut Choices,
) -> Scenario {
    let group = FaultGroup::ALL[number as usize % FaultGroup::ALL.len()];
    let round = number / FaultGroup::ALL.len() as u64;

    // Some choices follow from the remainders of a seed, and must not depend on the group.
    let drawn = Scenario::choose(choices.within(0..=198), choices);
    let mut scenario = with_default_times(drawn, group);

    let allows_redlock = deployment == Deployment::Plain && workload == Workload::Locks;
    if !allows_redlock || group != FaultGroup::Connections {
        scenario.nodes = 1;
    }
    scenario.faulty_nodes.retain(|node| *node < scenario.nodes);
    scenario.has_scripts |= workload == Workload::Queue;
    scenario.has_replicas =
        deployment != Deployment::Plain || group == FaultGroup::Replicas || choices.one_in(2);

    restrict_to_group(&mut scenario, group, deployment, choices);

    // The first fault is not left to chance, so that a few seeds have each.
    scenario.server_faults = group.faults(deployment, workload);
    if let Some(first) = (round as usize).checked_rem(scenario.server_faults.len()) {
        scenario.server_faults.rotate_left(first);
    }

    if !scenario.has_info && scenario.withholds(Exemption::NoInfo) {
        scenario.server_faults.retain(|it| !it.has_two_primaries());
    }

    let clients = 0..choices.within(2..=4);
    scenario.clients = clients
        .map(|_| client(&mut scenario, workload, choices))
        .collect();
    deployment.deploy(round, scenario, choices)
}

/// Makes a scenario expect the times and the protections of `Config::default()`.
fn with_default_times(scenario: Scenario, group: FaultGroup) -> Scenario {
    let config = Config::default();
    Scenario {
        fault_group: Some(group),
        timeout: millis(config.operation_timeout()),
        ttl: config.ttl().as_millis(),
        restart_guard: None,
        has_second_replica: false,
        focus: None,
        ..scenario
    }
}

/// Removes the faults that the default settings do not cover together with those of the group.
fn restrict_to_group(
    scenario: &mut Scenario,
    group: FaultGroup,
    deployment: Deployment,
    choices: &mut Choices,
) {
    for fault in [
        NodeFault::RestartEmpty,
        NodeFault::ReplicaCut,
        NodeFault::Failover,
    ] {
        scenario.withhold_fault(fault, Exemption::TwoFailures);
    }

    if group == FaultGroup::Connections {
        return;
    }

    // A lost key matters only if a rival wants it soon.
    scenario.resources = &scenario.resources[..scenario.resources.len().min(2)];
    scenario.features.retain(|it| *it != Feature::LongPauses);

    scenario.has_scripts = true;
    scenario.faulty_nodes = vec![0];
    // A holder must reach a server that has lost its key.
    let keeps_command_faults = group == FaultGroup::Replicas && !choices.one_in(2);
    if scenario.withholds(Exemption::TwoFailures) {
        scenario.node_faults.clear();
        scenario.command_faults.retain(|_| keeps_command_faults);
    }

    if group == FaultGroup::Replicas {
        scenario.has_second_replica = deployment == Deployment::Cluster && choices.one_in(2);
        scenario.has_info = deployment != Deployment::Plain || !choices.one_in(4);
    }

    if group == FaultGroup::Replicas && scenario.has_info && choices.one_in(2) {
        let lacks_port =
            deployment == Deployment::Plain && scenario.withholds(Exemption::UnknownFollower);
        let has_port = !lacks_port && choices.one_in(2);
        scenario.follower = Some(match has_port {
            true => Follower::SlowStandby,
            false => Follower::SlowTool,
        });
    }

    // With this fault, a failover may follow right behind any write.
    if group == FaultGroup::Replicas && deployment == Deployment::Plain && choices.one_in(3) {
        scenario.node_faults.push(NodeFault::Failover);
    }
}

/// Gives the clients the distance to the old primary that their address may lead to.
fn behind_one_address(mut scenario: Scenario) -> Scenario {
    if scenario.has_one_address() {
        for client in &mut scenario.clients {
            client.distances.push(client.distances[0]);
        }
    }
    scenario
}

fn client(scenario: &mut Scenario, workload: Workload, choices: &mut Choices) -> Client {
    let farthest = choices.one_of(&[1, 5, FARTHEST]);
    let mut client = scenario.client(choices, farthest, false);
    client.config = Config::default();
    if scenario.fault_group == Some(FaultGroup::Connections) {
        return client;
    }

    client.callers = client.callers.min(2);

    // A worker takes four steps for each call.
    client.calls = match workload {
        Workload::Locks => choices.within(2..=5),
        Workload::Queue => choices.within(1..=2),
    };

    if client.clock_ahead > 0 && scenario.withholds(Exemption::LostCounter) {
        client.clock_ahead = 0;
    }

    if client.connection == ConnectionKind::Own && scenario.withholds(Exemption::OwnConnection) {
        client.connection = ConnectionKind::Stream;
    }
    client
}

#[test]
fn half_of_the_random_scenarios_have_the_default_settings() {
    let is_default = |client: &Client| client.config == Config::default();

    for deployment in Deployment::ALL {
        for workload in [Workload::Locks, Workload::Queue] {
            let scenarios = (0..40).map(|seed| deployment.random_scenario(seed, workload).0);
            let scenarios: Vec<_> = scenarios.collect();

            // Redlock mode must not make up for too few scenarios with one URL.
            for most_nodes in [1, usize::MAX] {
                let counted = scenarios.iter().filter(|it| it.nodes <= most_nodes);
                let all = counted.clone().count();
                let defaults = counted.filter(|it| it.clients.iter().all(is_default));
                let defaults = defaults.count();

                let share = format!("{deployment:?}, {workload:?}: {defaults} of {all}");
                assert!(defaults > 0 && 2 * defaults >= all, "{share}");
            }
        }
    }
}
