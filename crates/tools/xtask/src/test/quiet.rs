//! The tests that need a quiet machine. They run first, one at a time, beside only jobs with a low priority.

use std::process::Command;

use super::side_by_side::{Job, Kind, in_environment_of};
use crate::cargo::output;

/// Parts of their names. Each adds its whole time to a run, and a test of the suite does so for each adapter.
const QUIET: &[&str] = &[
    // These measure how soon the program acts, within 250 ms or less.
    "redlock_delays_the_command_by_less_than_150_ms",
    "a_lost_quorum_stops_the_command_when_the_lease_expires",
    // `/health` must be right within a second, and each probe has 500 ms.
    "outages::",
    // A manager that waits for a processor misses its turns.
    "managers_get_similar_shares",
    // It compares a time with that of 64 round trips.
    "burst_of_items_reaches_many_distant_managers_at_once",
    // A sentinel must reply to the only attempt within 500 ms.
    "credentials_of_sentinels_and_primary_may_differ",
    // The server must reply within the default timeout, and these would slow down other tests.
    "burst_of_adds_succeeds_with_the_default_timeout",
    // A second signal counts as a repetition within 500 ms.
    "does_not_interrupt_the_clean_up",
    // A wait of a second or less must include replies, or a report of its progress.
    "wait_for_a_held_resource_at_a_distance_ends_as_taken",
    "all_resources_are_locked_while_the_command_runs",
    "the_progress_line_is_erased_before_the_command_starts",
    // Claims and delays of 300 ms or less. These tests are also released ones, which are never edited.
    "known_id_keeps_its_payload",
    "delayed_item_comes_when_it_is_due",
    "item_that_kills_its_workers_is_set_aside",
    "replaced_worker_can_change_nothing",
    // Their processes would stall other tests.
    "fifty_programs_on_three_nodes_never_overlap",
    "one_of_64_clients_gets_a_ticket",
    // No call may fail in a failover, beside 64 clients.
    "cluster_is_failed_over_and_resharded_under_64_clients",
    // It has a real server, so it must not get the low priority of the simulator.
    "model_agrees_with_the_script",
    // It counts late replies, and its 128 callers would slow down other tests.
    "frozen_node_under_load_uses_bounded_resources",
];

/// Moves these tests out of the jobs of test programs, into jobs that run alone.
pub(super) fn set_apart(jobs: &mut Vec<Job>) -> Result<(), String> {
    let mut alone = Vec::new();
    for job in jobs.iter_mut() {
        // With its arguments, because they may leave out tests.
        let list = output(without_arguments(&job.command).args(job.command.get_args()).arg("--list"))?;
        let tests = list.lines().filter_map(|line| line.strip_suffix(": test"));
        for test in tests.filter(|test| QUIET.iter().any(|part| test.contains(part))) {
            let mut command = without_arguments(&job.command);
            command.args(["--exact", test]);
            alone.push(Job { name: format!("{}, alone: {test}", job.name), command, kind: Kind::Alone });
            job.command.args(["--skip", test]);
        }
    }
    jobs.extend(alone);
    Ok(())
}

/// Checks that each of these tests has a job. Otherwise a test that was renamed would run beside others unnoticed.
pub(super) fn check_names(jobs: &[Job]) -> Result<(), String> {
    let missing = QUIET.iter().find(|part| !jobs.iter().any(|job| job.name.contains(*part)));
    missing.map_or(Ok(()), |part| Err(format!("no test is called {part}: see {}", file!())))
}

fn without_arguments(command: &Command) -> Command {
    in_environment_of(command, command.get_program())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_test_runs_once_and_alone() {
        let test = format!("a::{}", QUIET[0]);
        let script = format!("echo 'other: test'; echo '{test}: test'");
        let mut command = Command::new("sh");
        command.args(["-c", &script]).env("SERVER", "valkey");
        let mut jobs = vec![Job { name: "program".to_owned(), command, kind: Kind::Tests }];
        set_apart(&mut jobs).unwrap();

        let [others, alone] = &jobs[..] else { panic!("{jobs:?}") };
        assert_eq!((others.kind, alone.kind), (Kind::Tests, Kind::Alone));
        assert!(others.command.get_args().eq(["-c", &script, "--skip", &test]));
        assert!(alone.command.get_args().eq(["--exact", &test]));
        assert!(alone.command.get_envs().eq(others.command.get_envs()));
        assert!(check_names(&jobs).unwrap_err().contains(QUIET[1]));
    }
}
