//! Tests of a `redlock` that gets SIGKILL.

use std::thread;

use redlock_tests::harness::{Stopwatch, unique, wait_until};
use rustix::process::Signal;

use crate::support::{Files, Running, SLACK, is_alive, is_anywhere, ms, run_script, send, shared};

#[test]
fn the_resource_is_free_after_the_ttl() {
    let (nodes, urls) = shared(3);
    let (resource, files) = (unique("cli:killed"), Files::new());
    let script = format!("echo $$ >{}; exec sleep 60", files.text("pid"));
    let mut running = Running::start(&mut run_script(&urls, &resource, &["--ttl", "3s"], &script));
    files.await_pid("pid");
    running.signal(Signal::KILL);
    let killed = Stopwatch::start();
    assert_eq!(running.finish().code, -9);
    assert!(is_anywhere(&resource, &nodes));
    wait_until("the keys are gone", SLACK, || {
        !is_anywhere(&resource, &nodes)
    });
    println!(
        "free {:?} after kill -9, with a ttl of 3s",
        killed.elapsed()
    );
}

#[test]
#[cfg(target_os = "linux")]
fn the_command_gets_the_signal_of_a_lost_lease() {
    let (_, urls) = shared(1);
    for (on_lost, handles_term, ends) in [
        ("term", true, true),
        ("term", false, false),
        ("kill", false, true),
        ("warn", true, false),
    ] {
        let files = Files::new();
        let on_term = if handles_term { "exit" } else { "" };
        let script = format!(
            "trap '{on_term}' TERM; echo $$ >{}; while :; do sleep 0.05; done",
            files.text("pid")
        );
        let options = ["--ttl", "10m", "--grace", "10m", "--on-lost", on_lost];
        let mut command = run_script(&urls, &unique("cli:orphan"), &options, &script);
        let mut running = Running::start(
            command
                .stdout(std::process::Stdio::null())
                .stderr(std::process::Stdio::null()),
        );
        let pid = files.await_pid("pid");
        running.signal(Signal::KILL);
        running.finish();
        if ends {
            let taken = wait_until("the command is gone", SLACK, || !is_alive(pid));
            println!("--on-lost={on_lost}: the command was gone {taken:?} after redlock");
        } else {
            thread::sleep(ms(300));
            assert!(is_alive(pid), "{on_lost}");
            send(pid, Signal::KILL);
        }
    }
}
