//! Runs managers with the default settings in a world that is slow and not down. Each seed plays one incident, which a
//! single patient connection would outlast. So no lease may be lost, and no call may fail.

mod close;
mod holder;
mod incidents;
pub(crate) mod open_attempts;
mod workers;

use redlock_core::Config;

use self::incidents::Incident;
use crate::choices::Choices;
use crate::exemptions::tests;
use crate::run::simulate;
use crate::scenario::{Client, ConnectionKind, Scenario};
use crate::seeds::run_seeds;
use crate::world::slowness::Slowness;
use crate::world::state::Report;

#[test]
fn slow_incidents_cause_no_outage() {
    run_seeds(
        tests::SLOW,
        run,
        8 * Incident::ALL.len() as u64,
        Incident::ALL.iter().map(|incident| incident.name()),
    );
}

fn run(seed: u64, traces: bool) -> Report {
    let mut choices = Choices::new(seed);
    let incident = Incident::ALL[seed as usize % Incident::ALL.len()];
    let scenario = scenario(seed, incident, &mut choices);
    simulate(scenario, choices, traces, move |world, choices| {
        incident.play(world, choices)
    })
}

fn scenario(seed: u64, incident: Incident, choices: &mut Choices) -> Scenario {
    let nodes = if incident == Incident::Import {
        1
    } else {
        choices.one_of(&[1, 1, 3])
    };
    let clients = if incident == Incident::RestartUnderHolders {
        choices.one_of(&[15, 40, 80])
    } else {
        2
    };
    let farthest = choices.one_of(&[1, 15]);
    let slowness = Slowness {
        look_up: Some(match incident {
            Incident::SlowResolver => choices.one_of(&[1_300, 5_000, 12_000]),
            _ => choices.one_of(&[0, 20]),
        }),
        handshake: match incident {
            Incident::RestartUnderHolders => Some(60),
            _ => choices.one_of(&[None, Some(2)]),
        },
        rate: (incident == Incident::Import).then(|| choices.one_of(&[500, 1_250])),
        timer_delay: choices.one_of(&[0, 15]),
        // The default `drift_factor` allows for 1 %.
        drifts: (0..clients)
            .map(|_| choices.within(0..=19_000) as i64 - 9_500)
            .collect(),
    };
    let client = |_| Client {
        config: Config::default(),
        connection: choices.one_of(&[ConnectionKind::Stream, ConnectionKind::Multiplexed]),
        distances: (0..nodes).map(|_| choices.within(1..=farthest)).collect(),
        clock_ahead: 0,
        shares_timer: true,
        callers: 1,
        calls: 0,
    };
    Scenario {
        nodes,
        clients: (0..clients).map(client).collect(),
        slowness,
        timeout: 500,
        ttl: 30_000,
        features: Vec::new(),
        restart_guard: None,
        has_replicas: false,
        has_scripts: true,
        splits_bytes: false,
        faulty_nodes: Vec::new(),
        ..Scenario::choose(seed, choices)
    }
}
