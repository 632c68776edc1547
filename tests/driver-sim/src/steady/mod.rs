//! Runs steady users beside long holders, for minutes or hours, with long calm times between the faults.

mod incidents;

use std::sync::Arc;

use futures_util::future::join_all;
use redlock_core::{Config, Renewal};

use self::incidents::{Incident, cause_incidents};
use crate::checks::call::LockKind;
use crate::choices::{Choices, Millis, duration};
use crate::clients::caller::Caller;
use crate::clients::steady::Habit;
use crate::exemptions::tests;
use crate::run::{check_after_faults, simulate};
use crate::scenario::{ConnectionKind, Feature, Scenario};
use crate::seeds::run_seeds;
use crate::world::handle::World;
use crate::world::runtime::manager;
use crate::world::state::Report;

const HOUR: Millis = 3_600_000;

const SEVERAL: [LockKind; 4] = [
    LockKind::LockAll,
    LockKind::Locks,
    LockKind::LockAny,
    LockKind::LockAll,
];

#[test]
fn steady_users_are_served_for_minutes() {
    let used = ["Manager::lock_all", "Manager::lock_any", "Locks::new"];
    let incidents = Incident::ALL
        .iter()
        .filter(|it| **it != Incident::FastMove)
        .map(|it| it.name());
    run_seeds(
        tests::STEADY,
        |seed, traces| run(seed, traces, 90_000),
        20,
        incidents.chain(used),
    );
}

#[test]
fn steady_users_are_served_for_hours() {
    let used = ["Manager::lock_all", "Manager::lock_any", "Locks::new"];
    run_seeds(
        "steady-hours",
        |seed, traces| run(seed, traces, if seed % 4 == 0 { 2 * HOUR } else { HOUR }),
        3,
        used.into_iter(),
    );
}

fn run(seed: u64, traces: bool, length: Millis) -> Report {
    let mut choices = Choices::new(seed);
    simulate(
        scenario(seed, length, &mut choices),
        choices,
        traces,
        phases,
    )
}

/// The longest work and pause of a steady user. So each gets some dozen leases, however long the run is.
const fn pace(length: Millis) -> Millis {
    length / 60
}

pub(crate) fn scenario(seed: u64, length: Millis, choices: &mut Choices) -> Scenario {
    let mut scenario = Scenario::choose(seed, choices);
    (scenario.length, scenario.resources, scenario.focus) = (length, &["a", "b", "c"], None);
    // The bounds are tightest with short round trips.
    scenario.timeout = choices.one_of(&[40, 40, 60, 120, 120, 620]);
    scenario.ttl = (5 * scenario.timeout).max(3 * pace(length));
    scenario.restart_guard = scenario.restart_guard.map(|_| 3 * scenario.ttl);
    scenario
        .features
        .retain(|it| matches!(it, Feature::Fencing | Feature::Drop | Feature::Labels));
    scenario.splits_bytes = false;
    let is_long = length >= HOUR;
    scenario.nodes = scenario.nodes.min(if is_long && seed % 4 < 3 {
        1
    } else if seed % 6 == 5 {
        5
    } else {
        3
    });
    scenario.faulty_nodes = (0..scenario.nodes).collect();
    let farthest = scenario.timeout / 20 - 1;
    let clients = choices.one_of(&[2, 4, 8, 8]);
    scenario.clients = (0..clients)
        .map(|_| scenario.client(choices, farthest, false))
        .collect();
    // Polling for hours is expensive, and its bounds are checked by the short runs.
    scenario.has_scripts |= is_long;
    let all_are_woken = is_long || !choices.one_in(4);
    for client in &mut scenario.clients {
        // With a `retry_delay` of many round trips, a caller that is not woken stands out.
        let retry_delay = if is_long {
            3_000
        } else {
            choices.one_of(&[200, 1_000, 1_000, 3_000])
        };
        let mut settings = Config::builder()
            .ttl(choices.span(scenario.ttl..=2 * scenario.ttl))
            .operation_timeout(duration(scenario.timeout))
            .retry_delay(duration(retry_delay))
            .auto_renew(Renewal::ThirdOfTtl)
            .replicas(client.config.replicas())
            .repair(client.config.repair())
            .wake_on_release(all_are_woken || client.config.wake_on_release());
        if let Some(guard) = scenario.restart_guard {
            settings = settings.restart_guard(duration(guard));
        }
        client.config = settings.build().unwrap();
        if all_are_woken && client.connection == ConnectionKind::Own {
            client.connection = ConnectionKind::Stream;
        }
    }
    scenario.habits = habits(seed, &scenario, choices);
    for (number, client) in scenario.clients.iter_mut().enumerate() {
        client.callers = scenario
            .habits
            .iter()
            .filter(|(client, _)| *client == number)
            .count() as u64;
    }
    scenario
}

/// Chooses the users and their clients: one resource is held for long, and the others are busy.
fn habits(seed: u64, scenario: &Scenario, choices: &mut Choices) -> Vec<(usize, Habit)> {
    let (length, pace) = (scenario.length, pace(scenario.length));
    // The order of the names decides in which order a caller of several resources asks for them.
    let [busy, held, spare] = if seed % 3 == 2 { [2, 1, 0] } else { [0, 1, 2] };
    let habit = |kind, resources: &[usize], work, pause| {
        let resources = resources
            .iter()
            .map(|place| Arc::from(scenario.resources[*place]))
            .collect();
        Habit {
            kind,
            resources,
            work,
            pause,
        }
    };
    let is_long = length >= HOUR;
    let mut habits = vec![habit(
        LockKind::Lock,
        &[held],
        length / 3..=length * 2 / 3,
        pace,
    )];
    let users = if is_long { 2 } else { choices.within(2..=4) };
    habits.extend((0..users).map(|_| habit(LockKind::Lock, &[busy], 0..=pace / 2, pace)));
    if !is_long {
        habits.extend(
            (0..choices.one_of(&[0, 2, 3, 3]))
                .map(|_| habit(LockKind::Lock, &[held], 0..=pace / 2, 8 * pace)),
        );
    }
    // A caller of several resources may keep free ones for a while, so some runs have none, and tighter bounds.
    for number in 0..if is_long {
        1
    } else {
        [1, 0, 1, 2, 0][seed as usize % 5]
    } {
        let kind = SEVERAL[(seed + number) as usize % SEVERAL.len()];
        let kind = if kind == LockKind::LockAll && !scenario.has_scripts {
            LockKind::Locks
        } else {
            kind
        };
        let other = if is_long {
            held
        } else {
            [spare, held, spare][(seed + number) as usize / 2 % 3]
        };
        habits.push(habit(kind, &[busy, other], 0..=pace / 2, pace));
        if other == spare {
            // A `lock_all` reserves the busy resource while this one changes its holder, who may then stay for long.
            habits.extend(
                [pace, length / 4].map(|work| habit(LockKind::Lock, &[spare], 0..=work, pace)),
            );
        }
    }
    let first = choices.below(scenario.clients.len());
    (first..)
        .zip(habits)
        .map(|(number, habit)| (number % scenario.clients.len(), habit))
        .collect()
}

pub(crate) async fn phases(world: World, mut choices: Choices) {
    world.state().has_faults = false;
    let managers: Vec<_> = (0..world.scenario.clients.len())
        .map(|it| (it, manager(&world, it)))
        .collect();
    let users = (0..)
        .zip(&world.scenario.habits)
        .map(|(number, (client, habit))| {
            let (client, manager) = managers[*client].clone();
            let caller = Caller {
                world: world.clone(),
                manager,
                client,
                number,
                choices: choices.split(),
            };
            world.spawn(caller.follow(habit.clone()))
        });
    let users = join_all(users);
    cause_incidents(&world, &mut choices).await;
    users.await;
    check_after_faults(&world, managers, choices).await;
}
