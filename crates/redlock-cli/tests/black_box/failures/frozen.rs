//! Tests of a frozen `redlock` (SIGSTOP), and of a frozen command.

use std::thread;
use std::time::Duration;

use redlock_tests::harness::{Stopwatch, unique, wait_until};
use rustix::process::Signal;

use crate::support::{Files, Running, SLACK, is_anywhere, ms, run_script, shared};

#[test]
fn a_redlock_frozen_beyond_the_ttl_stops_the_command_when_it_continues() {
    // On a busy machine the program may continue late, so only one of five attempts must be fast.
    let sent = (0..5).map(|_| freeze_beyond_the_ttl()).find(|taken| *taken < ms(250));
    assert!(sent.is_some(), "not at once, or the machine had no quiet moment in five tries");
}

/// Returns the time from SIGCONT for `redlock` to SIGTERM for its command.
fn freeze_beyond_the_ttl() -> Duration {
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
    wait_until("the keys are gone", SLACK, || !is_anywhere(&resource, &nodes));
    thread::sleep(ms(100));
    assert!(!files.exists("term"), "a frozen redlock cannot stop the command");

    running.signal(Signal::CONT);
    let continued = Stopwatch::start();
    wait_until("the command got SIGTERM", SLACK, || files.exists("term"));
    let taken = continued.elapsed();
    println!("SIGTERM {taken:?} after redlock went on");
    let finished = running.finish();
    assert_eq!(finished.code, 76, "{finished:?}");
    assert!(finished.stderr.contains("its validity ran out"), "{finished:?}");
    assert!(!is_anywhere(&resource, &nodes), "it must not be taken again");
    taken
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
    let mut running =
        Running::start(&mut run_script(&urls, &resource, &["--ttl", "2s", "--renew", "200ms"], &script));
    let pid = files.await_pid("pid");
    crate::support::send(pid, Signal::STOP);
    thread::sleep(ms(2_500));
    assert!(is_anywhere(&resource, &nodes));
    crate::support::send(pid, Signal::CONT);
    std::fs::write(files.path("go"), "").unwrap();
    assert_eq!(running.finish().code, 6);
}
