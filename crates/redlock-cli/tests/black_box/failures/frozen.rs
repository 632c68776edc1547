//! Tests of a frozen `redlock` (SIGSTOP), and of a frozen command.

use std::thread;

use redlock_tests::harness::{unique, wait_until};
use rustix::process::Signal;

use crate::support::{Files, HAS_LOG_EVENTS, Running, SLACK, is_anywhere, ms, run_script, shared};

#[test]
fn the_command_of_a_frozen_redlock_is_stopped_before_the_lease_ends() {
    let (nodes, urls) = shared(3);
    let (resource, files) = (unique("cli:frozen"), Files::new());
    let script = format!(
        "trap 'echo >{}; exit 9' TERM; echo $$ >{}; while :; do sleep 0.01; done",
        files.text("term"),
        files.text("pid")
    );
    let mut running = Running::start(&mut run_script(&urls, &resource, &["--ttl", "2s"], &script));
    files.await_pid("pid");
    running.signal(Signal::STOP);
    wait_until("the command got SIGTERM", SLACK, || files.exists("term"));
    wait_until("the keys are gone", SLACK, || {
        !is_anywhere(&resource, &nodes)
    });

    running.signal(Signal::CONT);
    let finished = running.finish();
    assert_eq!(finished.code, 76, "{finished:?}");
    assert!(
        finished.stderr.contains("its validity ran out"),
        "{finished:?}"
    );
    assert!(
        !is_anywhere(&resource, &nodes),
        "it must not be taken again"
    );
}

#[test]
fn a_redlock_frozen_within_the_ttl_keeps_the_lease() {
    let (nodes, urls) = shared(1);
    let (resource, files) = (unique("cli:short-pause"), Files::new());
    let script = format!("echo $$ >{}; sleep 1.2; exit 6", files.text("pid"));
    // Several renewals are due during the pause.
    let options = ["--ttl", "60s", "--renew", "200ms"];
    let mut running = Running::start(&mut run_script(&urls, &resource, &options, &script));
    files.await_pid("pid");
    running.signal(Signal::STOP);
    thread::sleep(ms(800));
    running.signal(Signal::CONT);
    let finished = running.finish();
    assert_eq!((finished.code, finished.stderr.as_str()), (6, ""));
    assert!(!is_anywhere(&resource, &nodes));
}

/// `redlock` goes on renewing while its command is stopped.
#[test]
fn a_frozen_command_keeps_its_lease() {
    let (nodes, urls) = shared(1);
    let (resource, files) = (unique("cli:stopped"), Files::new());
    let script = format!(
        "echo $$ >{}; until [ -e {} ]; do sleep 0.02; done; exit 6",
        files.text("pid"),
        files.text("go")
    );
    let mut running = Running::start(&mut run_script(
        &urls,
        &resource,
        &["--ttl", "2s", "--renew", "200ms"],
        &script,
    ));
    let pid = files.await_pid("pid");
    crate::support::send(pid, Signal::STOP);
    // The long job `no-logs` waits for three ttls.
    thread::sleep(ms(if HAS_LOG_EVENTS { 2_500 } else { 6_500 }));
    assert!(is_anywhere(&resource, &nodes));
    crate::support::send(pid, Signal::CONT);
    std::fs::write(files.path("go"), "").unwrap();
    assert_eq!(running.finish().code, 6);
}
