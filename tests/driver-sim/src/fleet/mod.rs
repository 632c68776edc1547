//! Runs many managers with few calls each, on servers that pay for each connection and byte. The fleet's reaction to a
//! late server must not keep that server late.

mod figures;
mod plan;
mod pod;
mod service;

use self::plan::{Call, Event, Plan};
use crate::choices::Choices;
use crate::exemptions::{Exemption, tests};
use crate::run::simulate;
use crate::scenario::ConnectionKind;
use crate::seeds::{require_used_exemptions, run_seeds, size, variable};
use crate::world::state::Report;

#[test]
fn drawn_fleets_pass_all_checks() {
    let run_seed = |seed, traces| {
        print!("seed {seed}: ");
        let mut choices = Choices::new(seed);
        run(Plan::choose(seed, &mut choices), choices, traces)
    };
    let calls = Call::ALL.iter().map(|call| call.name());
    let events = Event::ALL.iter().map(|event| event.name());
    run_seeds("fleet", run_seed, 7, calls.chain(events));
}

#[test]
fn recovers_from_a_stall() {
    check(Plan::STALL);
}

#[test]
fn ten_managers_recover_from_a_stall() {
    check(Plan {
        managers: 10,
        ..Plan::STALL
    });
}

#[test]
fn thousand_managers_recover_from_a_stall() {
    check(Plan {
        managers: 1_000,
        capacity: 2_000,
        ..Plan::STALL
    });
}

#[test]
fn thousand_managers_on_a_small_server_recover_later() {
    check_exempt(
        tests::SMALL_SERVER,
        Plan {
            managers: 1_000,
            ..Plan::STALL
        },
    );
}

#[test]
fn recovers_from_a_peak() {
    check(Plan {
        managers: 50,
        ..Plan::PEAK
    });
}

#[test]
fn recovers_under_a_cpu_quota() {
    for (event, seconds) in [(Event::Stall, 5), (Event::ColdStart, 0)] {
        check(Plan {
            managers: 300,
            period: 100,
            event,
            seconds,
            ..Plan::STALL
        });
    }
}

#[test]
fn workers_recover_from_a_cold_start() {
    check(Plan {
        managers: 534,
        call: Call::Queue,
        capacity: 1_602,
        load: 23,
        event: Event::ColdStart,
        seconds: 0,
        ..Plan::STALL
    });
}

#[test]
fn workers_recover_from_a_long_stall() {
    // This fleet is too small to be scaled down.
    let plan = Plan {
        managers: 20,
        call: Call::Queue,
        capacity: 200,
        load: 23,
        seconds: 10,
        ..Plan::STALL
    };

    let report = run(plan, Choices::new(0), false);
    assert_eq!(report.violation, None);
    require_used_exemptions(tests::STALLED_WORKERS, &report.tally);
}

#[test]
fn reads_are_served_in_a_peak() {
    check(Plan {
        managers: 4,
        call: Call::Holder,
        capacity: 5_500,
        load: 18,
        peak: 145,
        seconds: size(20, 35),
        ..Plan::PEAK
    });
}

#[test]
fn recovers_from_a_long_peak() {
    check(Plan {
        peak: 430,
        seconds: 20,
        ..Plan::PEAK
    });
}

#[test]
fn single_attempts_are_served_in_a_long_peak() {
    check(Plan {
        call: Call::TryAcquire,
        seconds: 20,
        ..Plan::PEAK
    });
}

#[test]
fn three_hundred_managers_recover_from_a_long_peak() {
    for call in [Call::Acquire, Call::TryAcquire] {
        check(Plan {
            managers: 300,
            call,
            seconds: 20,
            ..Plan::PEAK
        });
    }
}

#[test]
fn recovers_at_seven_tenths_of_the_capacity() {
    for plan in [Plan::STALL, Plan::PEAK] {
        check(Plan { load: 70, ..plan });
    }
}

#[test]
fn recovers_on_connections_of_the_user() {
    for plan in [Plan::STALL, Plan::PEAK] {
        check(Plan {
            connection: ConnectionKind::Own,
            ..plan
        });
    }
}

#[test]
fn recovers_on_connections_of_the_user_that_are_too_many_for_one_attempt_each() {
    check(Plan {
        managers: 500,
        connection: ConnectionKind::Own,
        ..Plan::STALL
    });
}

#[test]
fn recovers_behind_sidecars_that_hide_tls() {
    check(Plan {
        managers: 400,
        connection: ConnectionKind::Multiplexed,
        has_sidecar: true,
        ..Plan::STALL
    });
}

#[test]
fn waiters_are_served_in_a_peak() {
    check(Plan {
        managers: 20,
        call: Call::AcquireWithin,
        resources: 1_000,
        load: 29,
        ..Plan::PEAK
    });
}

#[test]
fn capacity_is_served_at_twice_the_load() {
    check(Plan {
        seconds: size(20, 60),
        ..Plan::PEAK
    });
}

#[test]
fn capacity_is_served_at_ten_times_the_load() {
    check(Plan {
        peak: 1_000,
        seconds: size(8, 60),
        ..Plan::PEAK
    });
}

#[test]
fn replaces_connections_that_die_silently() {
    check(Plan {
        managers: 20,
        event: Event::SilentCut,
        seconds: 0,
        ..Plan::STALL
    });
}

/// Returns whether a fleet behind sidecars misses its bounds after a cold start.
pub(crate) fn fails_behind_sidecars() -> bool {
    let plan = Plan {
        managers: 90,
        capacity: 100,
        load: 40,
        connection: ConnectionKind::Multiplexed,
        has_sidecar: true,
        event: Event::ColdStart,
        seconds: 0,
        ..Plan::STALL
    };

    let report = run(plan, Choices::new(0), false);
    assert_eq!(report.violation, None);
    report.tally.has_used(Exemption::ColdStartBehindSidecars)
}

fn check(plan: Plan) {
    assert_eq!(run_fixed(plan).violation, None);
}

/// Checks a fixed case that needs the exemptions of this test at its full size.
fn check_exempt(test: &str, plan: Plan) {
    let report = run_fixed(plan);
    assert_eq!(report.violation, None);

    if divisor() == 1 {
        require_used_exemptions(test, &report.tally);
    }
}

fn run_fixed(plan: Plan) -> Report {
    run(plan.divided_by(divisor()), Choices::new(0), false)
}

/// Returns by how much a fixed case is scaled down. Only a long run has its full size.
fn divisor() -> u64 {
    variable("REDLOCK_FLEET_DIVISOR").unwrap_or_else(|| size(10, 1))
}

fn run(plan: Plan, choices: Choices, traces: bool) -> Report {
    simulate(plan.scenario(), choices, traces, |world, choices| {
        service::play(plan, world, choices)
    })
}
