//! Tests of `--max-hold`, `--restart-guard` and `--replicas`.

use redlock_tests::harness::{own_servers, unique};

use crate::support::{Finished, call, is_anywhere, run, shared, urls};

#[test]
fn max_hold_stops_a_job_that_hangs() {
    let ((nodes, urls), resource) = (shared(1), unique("cli:hung"));
    let mut job = run(
        &urls,
        &resource,
        &["--ttl", "10m", "--max-hold", "1s", "--wait", "1m"],
    );
    Finished::of(job.args(["sleep", "600"])).assert(76, "--max-hold is over");
    assert!(!is_anywhere(&resource, &nodes));
}

#[test]
fn at_least_keeps_the_resource_locked_after_max_hold() {
    let ((nodes, urls), resource) = (shared(1), unique("cli:hung"));
    let mut job = run(
        &urls,
        &resource,
        &["--ttl", "10m", "--max-hold", "1s", "--at-least", "1h"],
    );
    Finished::of(job.args(["sleep", "600"])).assert(76, "--max-hold is over");
    assert!(nodes[0].pttl(&resource) > 3_000_000);
    nodes[0].del(&resource);
}

#[test]
fn a_new_server_without_replicas_gives_no_guarded_or_replicated_lease() {
    let Some(nodes) = own_servers(1) else { return };
    for (options, code, words) in [
        (
            &["--restart-guard", "1h"][..],
            69,
            "until --restart-guard is over",
        ),
        (
            &["--restart-guard", "10s"],
            64,
            "--restart-guard 10s is too short",
        ),
        // On a busy machine the cause can be the timeout.
        (
            &["--replicas", "1", "--timeout", "1s"],
            69,
            "was not acquired",
        ),
    ] {
        for (subcommand, rest) in [("run", ["--", "true"]), ("acquire", ["--ttl", "30s"])] {
            let line = [&[subcommand, "--resource", subcommand], options, &rest].concat();
            call(&urls(&nodes), &line).assert(code, words);
        }
    }
}
