//! Tests of long work and of a crashed holder, with no option but the node and the resource.

use std::process::Command;
use std::thread;

use redlock_tests::harness::{Stopwatch, unique};
use rustix::process::Signal;

use crate::support::{Files, Finished, Running, ms, redlock, shared};

#[test]
#[ignore = "slow"]
fn work_that_outlasts_the_default_ttl_keeps_its_lease() {
    let (_nodes, urls) = shared(1);
    let (resource, files) = (unique("cli:long"), Files::new());
    let mut holder = start_holder(&urls[0], &resource, &files);

    thread::sleep(ms(TTL_MS + 2_000));

    let rival = Finished::of(run(&urls[0], &resource).args(["--", "true"]));
    assert_eq!(rival.code, 75, "{rival:?}");

    std::fs::write(files.path("end"), "").unwrap();
    assert_eq!(holder.finish().code, 0);
}

#[test]
#[ignore = "slow"]
fn lock_of_a_crashed_holder_is_free_after_the_default_ttl() {
    let (nodes, urls) = shared(1);
    let (resource, files) = (unique("cli:crashed"), Files::new());
    let mut holder = start_holder(&urls[0], &resource, &files);

    holder.signal(Signal::KILL);
    assert_eq!(holder.finish().code, -9);

    let watch = Stopwatch::start();
    let time_left = u64::try_from(nodes[0].pttl(&resource)).unwrap();
    assert!(time_left <= TTL_MS, "{time_left}");

    let mut next = run(&urls[0], &resource);
    Finished::of(next.args(["--wait", "50s", "--", "true"])).succeeded();
    assert!(watch.elapsed() >= ms(time_left));
}

fn run(url: &str, resource: &str) -> Command {
    let mut command = redlock();
    command.args(["run", "--node", url, "--resource", resource]);
    command
}

/// Starts a job that ends when the file `end` exists, and waits until it runs.
fn start_holder(url: &str, resource: &str, files: &Files) -> Running {
    let (pid, end) = (files.text("pid"), files.text("end"));
    let script = format!("echo $$ >{pid}; until [ -e {end} ]; do sleep 0.2; done");

    let holder = Running::start(run(url, resource).args(["--", "sh", "-c", &script]));
    files.await_pid("pid");
    holder
}

const TTL_MS: u64 = 30_000;
