//! The tests that need a quiet machine. They run first, one at a time, with nothing beside them.

use std::process::Command;

use super::side_by_side::{Job, Kind};
use crate::cargo::output;

/// Parts of their names. Each adds its whole time to a run, and a test of the suite does so for each adapter.
const QUIET: &[&str] = &[
    // These measure how soon the program acts, within 250 ms or less.
    "redlock_delays_the_command_by_less_than_150_ms",
    "a_redlock_frozen_beyond_the_ttl_stops_the_command_when_it_continues",
    "a_lost_quorum_stops_the_command_when_the_lease_expires",
    // A manager that waits for a processor misses its turns.
    "managers_get_similar_shares",
    // A sentinel must reply to the only attempt within 500 ms.
    "credentials_of_sentinels_and_primary_may_differ",
    // A queue must have left the old primary after 2 s.
    "busy_queue_loses_no_add_from_two_seconds_after_a_planned_failover",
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
    let mut copy = Command::new(command.get_program());
    copy.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    if let Some(folder) = command.get_current_dir() {
        copy.current_dir(folder);
    }
    copy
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
