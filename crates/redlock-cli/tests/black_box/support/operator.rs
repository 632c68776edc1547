//! What an operator does on any deployment.

use std::process::Command;

use redlock_tests::harness::unique;
use serde_json::Value;

use super::{Files, Finished, Running};

/// Finds a stuck job among other leases and ends it. `redlock` makes the command for a subcommand and its arguments.
pub(crate) fn find_and_end_a_stuck_job(redlock: impl Fn(&[&str]) -> Command) {
    let call = |words: &[&str]| Finished::of(&mut redlock(words));
    let (prefix, files) = (unique("cli:operator") + ":", Files::new());
    let others: Vec<_> = (0..4).map(|number| format!("{prefix}{number}")).collect();
    let acquire =
        |name: &String| call(&["acquire", "--resource", name, "--ttl", "10m"]).succeeded();
    let tickets: Vec<_> = others.iter().map(acquire).collect();
    let (stuck, script) = (
        format!("{prefix}stuck"),
        format!("echo >{}; exec sleep 600", files.text("runs")),
    );
    let mut job = redlock(&[
        "run",
        "--resource",
        &stuck,
        "--label",
        "night shift",
        "--ttl",
        "10m",
    ]);
    let mut job = Running::start(job.args(["--renew", "100ms", "--", "sh", "-c", &script]));
    files.await_line("runs");

    let list = call(&["list", "--prefix", &prefix, "--json"]).succeeded();
    let locks: Vec<Value> = list
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let names = locks.iter().map(|lock| lock["resource"].as_str().unwrap());
    assert!(names.eq(others.iter().chain([&stuck])), "{list}");
    let host = Command::new("uname").arg("-n").output().unwrap().stdout;
    let host = str::from_utf8(&host).unwrap().trim();
    assert!(
        locks[4]["host"] == host && locks[4]["pid"] == job.pid() && locks[4]["ended"] == false,
        "{list}"
    );
    assert!(
        locks[4]["age_ms"].as_u64().unwrap() < 600_000 && locks[0]["host"].is_null(),
        "{list}"
    );

    let holder = format!("process {} on {host} (night shift)", job.pid());
    let status = call(&["status", "--resource", &stuck]).succeeded();
    assert!(
        status.contains(&holder) && status.contains(" ago, for "),
        "{status}"
    );
    call(&["run", "--resource", &stuck, "-v", "--", "true"]).assert(75, &holder);
    call(&["release", "--force", "--resource", &stuck]).assert(0, &holder);
    job.finish().assert(76, "is lost");

    for (name, ticket) in others.iter().zip(&tickets) {
        call(&["release", "--resource", name, "--token", ticket]).assert(0, "is released");
    }
    assert_eq!(call(&["list", "--prefix", &prefix]).succeeded(), "");
}
