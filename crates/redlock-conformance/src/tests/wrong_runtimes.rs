//! Each fault of a runtime fails at the check for it.

use std::time::Duration;

use super::wrong::{Kind, Wrong};
use crate::checks;
use crate::report::Violation;
use crate::run::run_all;

/// The real time that a check may take. On one kind of runtime, a check does not end.
const fn limit(kind: Kind) -> Duration {
    Duration::from_secs(if matches!(kind, Kind::TasksAreDeafToThreads) {
        3
    } else {
        60
    })
}

async fn violation_of(kind: Kind) -> Violation {
    match run_all(checks(), limit(kind), Wrong::new(kind)).await {
        Err(violation) => violation,
        Ok(report) => panic!("{kind:?}: {report}"),
    }
}

async fn all_fail_at(expected: &[(Kind, &str, &str)]) {
    for (kind, check, seen) in expected {
        let violation = violation_of(*kind).await;
        assert_eq!(violation.check, *check, "{kind:?}: {violation}");
        assert!(violation.seen.contains(seen), "{kind:?}: {violation}");
    }
}

#[tokio::test(start_paused = true)]
async fn wrong_clocks() {
    all_fail_at(&[
        (
            Kind::ClockGoesBack,
            "clock::never_goes_back",
            "one reading was 1ms less",
        ),
        (
            Kind::ClockStandsStill,
            "clock::moves_on",
            "the clock stood still",
        ),
        (
            Kind::ClockStartsWithEachClone,
            "clock::is_shared_by_clones",
            "read in turn",
        ),
        (
            Kind::ClockPanicsElsewhere,
            "clock::works_on_other_threads",
            "panicked",
        ),
    ])
    .await;
}

#[tokio::test]
async fn wrong_clocks_in_real_time() {
    all_fail_at(&[
        (
            Kind::ClockGoesBack,
            "clock::never_goes_back",
            "less than the one before",
        ),
        (
            Kind::ClockStandsStill,
            "clock::moves_on",
            "the clock stood still",
        ),
        (Kind::ClockIsSlow, "clock::moves_on", "while"),
        (
            Kind::ClockStartsWithEachThread,
            "clock::works_on_other_threads",
            "another thread read",
        ),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn wrong_sleeps() {
    all_fail_at(&[
        (
            Kind::SleepsEndEarlyBy(5),
            "clock::moves_on",
            "the clock went 35ms during a sleep of 40ms",
        ),
        (
            Kind::SleepsEndLateBy(101),
            "sleep::is_never_early_and_not_late",
            "ended 101ms late",
        ),
        (
            Kind::SleepsTakeAtLeast(60),
            "sleep::ends_at_once_when_its_time_is_over",
            "took 60ms",
        ),
        (
            Kind::SleepsPanicInThePast,
            "sleep::ends_at_once_when_its_time_is_over",
            "panicked: subtraction",
        ),
        (
            Kind::SleepsStartAtTheFirstPoll,
            "sleep::ends_at_once_when_its_time_is_over",
            "took another 30ms",
        ),
        (
            Kind::SleepsEndInTheOrderOfTheirMaking,
            "sleep::ends_in_order",
            "the order [100, 20",
        ),
        (
            Kind::SleepsAreAHundredAtMost,
            "sleep::many_at_once",
            "before its deadline",
        ),
        (
            Kind::SleepsWakeTheFirstWaker,
            "sleep::wakes_whoever_polled_last",
            "did not wake the second",
        ),
        (
            Kind::SleepsEndWhenAnotherIsDropped,
            "sleep::may_be_dropped",
            "before its deadline",
        ),
        (
            Kind::SleepsPanicAtTheEndOfTime,
            "sleep::may_be_for_ever",
            "panicked: addition overflowed",
        ),
        (
            Kind::SleepsEndAtTheEndOfTime,
            "sleep::may_be_for_ever",
            "ended",
        ),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn wrong_tasks() {
    all_fail_at(&[
        (
            Kind::SpawnBlocks,
            "task::spawn_does_not_wait",
            "had not returned",
        ),
        (
            Kind::SpawnBlocksOnAThread,
            "task::spawn_does_not_wait",
            "had not returned",
        ),
        (Kind::SpawnDrops, "task::runs_to_its_end", "was dropped"),
        (Kind::SpawnForgets, "task::runs_to_its_end", "did not end"),
        (Kind::TasksStartLate, "task::runs_to_its_end", "did not end"),
        (
            Kind::TasksRunOneByOne,
            "task::many_run_at_once",
            "not all began",
        ),
        (
            Kind::TasksCannotSpawn,
            "task::may_spawn",
            "no runtime is running",
        ),
        (
            Kind::TasksAreDeafToThreads,
            "task::is_woken_from_other_threads",
            "made no progress",
        ),
        (
            Kind::TasksEndWithAnothersPanic,
            "task::panic_stays_inside",
            "was dropped before its end",
        ),
        (
            Kind::TasksStopWithAnothersPanic,
            "task::panic_stays_inside",
            "did not end and drop",
        ),
        (
            Kind::SpawnPanicsElsewhere,
            "task::is_run_or_refused_elsewhere",
            "panicked",
        ),
        (
            Kind::SpawnDropsElsewhere,
            "task::is_run_or_refused_elsewhere",
            "accepted and dropped",
        ),
        (
            Kind::TasksSayTheyAreElsewhere,
            "task::runs_where_here_says",
            "another runtime",
        ),
    ])
    .await;
}

/// This runtime passes the checks of the single methods, because those are short. It needs real
/// time.
#[tokio::test]
async fn tasks_that_end_too_early() {
    all_fail_at(&[(
        Kind::TasksAreDroppedWhenOld,
        "lease::outlives_its_ttl_by_renewal",
        "was lost: it was dropped",
    )])
    .await;
}

/// Without tasks, no check of leases passes.
#[tokio::test(start_paused = true)]
async fn leases_need_tasks() {
    for check in checks()
        .iter()
        .filter(|check| check.name().starts_with("lease::"))
    {
        let violation = check.run(Wrong::new(Kind::SpawnDrops)).await.unwrap_err();
        assert_eq!(violation.check, check.name());
    }
}
