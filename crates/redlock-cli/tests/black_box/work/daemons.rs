//! Tests of the line between the work and the daemons that it has started.

use std::{fs, thread};

use redlock_tests::harness::{HANG_LIMIT, wait_until};
use rustix::process::Signal;

use super::job::Job;
use crate::support::{Pty, is_alive, ms, run, send};

const SCRIPT: &str = "(setsid sh daemon &); setsid sh worker; exit 3";

#[track_caller]
fn assert_only_the_daemon_is_left(job: &Job) {
    job.await_end_of_workers();
    assert!(is_alive(job.files.await_pid("daemons")) && job.files.read("signals") == "worker\n");
}

#[test]
#[ignore = "slow"]
fn daemon_outlives_a_script_that_redlock_stops() {
    for signal in [
        Some(Signal::TERM),
        Some(Signal::KILL),
        Some(Signal::STOP),
        None,
    ] {
        let job = Job::new();
        let mut leader = job.start(&mut job.command(&["--ttl", "3s", "--renew", "100ms"], SCRIPT));
        job.await_workers(1);
        job.files.await_pid("daemons");
        signal.map_or_else(|| job.delete_key(), |signal| leader.signal(signal));
        job.await_end_of_workers();
        leader.signal(Signal::CONT);
        leader.finish();
        assert_only_the_daemon_is_left(&job);
    }
}

#[test]
fn daemon_of_an_inner_redlock_outlives_the_outer_one() {
    let (job, outer) = (Job::new(), Job::new());
    let inner = job.command(&[], SCRIPT);
    let mut command = run(&outer.urls, &outer.resource, &[]);
    let mut leader = job.start(command.arg(inner.get_program()).args(inner.get_args()));
    job.await_workers(1);
    job.files.await_pid("daemons");
    leader.signal(Signal::TERM);
    assert_eq!(leader.finish().code, 143);
    assert_only_the_daemon_is_left(&job);
}

#[test]
fn zombie_that_a_daemon_leaves_in_the_group_of_the_command_is_not_waited_for() {
    let job = Job::new();
    let script = "(sh -c 'sleep 600 & exec setsid sh -c \"echo >detached; exec tail -f --pid=$0 /dev/null\"' PID &); sh worker";
    // `tail` waits for no child. It ends with the worker of the other job.
    let other = Job::new();
    let _keeper = other.start(&mut other.command(&[], "exec sh worker"));
    let script = script.replace("PID", &other.await_workers(1)[0].to_string());
    let mut leader = job.start(&mut job.command(&[], &script));
    job.await_workers(1);
    job.files.await_line("detached");
    leader.signal(Signal::TERM);
    assert_eq!((leader.finish().code, job.is_locked()), (143, false));
}

/// These signals make orphans before `redlock` learns of them, so it must have seen the daemon
/// before.
#[test]
#[ignore = "slow"]
fn daemon_outlives_ctrl_c_and_a_signal_for_the_script_itself() {
    for keys in ["\x03", "\n"] {
        let job = Job::new();
        let script =
            "(setsid sh daemon &); setsid env --default-signal sh worker & read line; kill $$";
        let mut terminal = Pty::start(&job.command(&[], script));
        job.await_workers(1);
        job.files.await_pid("daemons");
        thread::sleep(ms(1_500));
        terminal.type_in(keys);
        terminal.finish();
        assert!(!job.has_workers() && !job.is_locked());
        assert_only_the_daemon_is_left(&job);
    }
}

#[test]
fn what_a_daemon_starts_later_is_no_work_but_what_the_work_starts_is() {
    let job = Job::new();
    let starter = "echo >detached
        until [ -e signals ]; do [ -e starter ] || exit; sleep 0.02; done; (sh daemon &); sh daemon";
    fs::write(job.files.path("starter"), starter).unwrap();
    let script =
        "(setsid sh starter &); trap '(timeout 1h sh stubborn &)' TERM; sh worker; sh stubborn";
    let mut leader = job.start(&mut job.command(&["--renew", "100ms", "--grace", "100ms"], script));
    job.await_workers(1);
    // Until it has called `setsid`, the starter is in the group of the command, and so a part of
    // the work.
    job.files.await_line("detached");
    leader.signal(Signal::TERM);
    job.await_workers(3);
    wait_until("both daemons run", HANG_LIMIT, || {
        job.files.read("daemons").matches('\n').count() == 2
    });
    job.delete_key();
    assert_eq!(leader.finish().code, 76);
    let signals = job.files.read("signals");
    assert!(
        !job.has_workers() && !signals.contains("daemon"),
        "{signals}"
    );
    assert!(
        job.files
            .read("daemons")
            .lines()
            .all(|pid| is_alive(pid.parse().unwrap()))
    );
}

#[test]
fn what_a_command_leaves_in_another_session_goes_on_and_is_named_after_a_failure() {
    for (end, code, words) in [
        ("exit 0", 0, None),
        ("exit 5", 5, Some("the command leaves process")),
        (
            "kill -KILL $$",
            137,
            Some("killed by SIGKILL; it leaves process"),
        ),
    ] {
        let job = Job::new();
        let script = format!("setsid sh stubborn & until [ -s pids ]; do sleep 0.02; done; {end}");
        assert_eq!(
            job.start(&mut job.command(&[], &script)).finish().code,
            code
        );
        assert!(job.has_workers() && !job.is_locked() && !job.files.exists("signals"));
        let (messages, name) = (job.messages(), format!(" {} (sh)", job.await_workers(1)[0]));
        let is_right = match words {
            Some(words) => {
                messages.contains(words)
                    && messages.contains(&name)
                    && messages.lines().count() == 1
            }
            None => messages.is_empty(),
        };
        assert!(is_right, "{messages}");
    }
}

#[test]
fn sigusr1_reaches_other_groups_only_if_it_ends_the_command() {
    let job = Job::new();
    let script = "trap 'trap - USR1; echo >handled' USR1; setsid sh worker & wait; wait";
    let mut leader = job.start(&mut job.command(&[], script));
    job.await_workers(1);
    leader.signal(Signal::USR1);
    job.files.await_line("handled");
    thread::sleep(ms(200));
    assert!(!job.files.exists("signals"));
    leader.signal(Signal::USR1);
    assert_eq!(leader.finish().code, 138);
    assert!(!job.has_workers());
}

#[test]
fn daemon_is_named_after_a_loss_and_with_verbose() {
    for (option, end, code) in [
        ("--verbose", "exit 5", 5),
        ("--renew=100ms", "sh worker", 76),
    ] {
        let job = Job::new();
        let script =
            format!("(setsid sh daemon &); until [ -s daemons ]; do sleep 0.02; done; {end}");
        let mut leader = job.start(&mut job.command(&[option], &script));
        if code == 76 {
            job.await_workers(1);
            job.delete_key();
        }
        assert_eq!(leader.finish().code, code);

        let messages = job.messages();
        let line = messages
            .lines()
            .find(|line| line.ends_with("running without the lease"));
        let name = format!(" {} (sh)", job.files.await_pid("daemons"));
        assert!(line.is_some_and(|line| line.contains(&name)), "{messages}");
    }
}

#[test]
fn background_process_is_named_only_after_a_failure() {
    for (code, is_named) in [(0, false), (3, true)] {
        let job = Job::new();
        let script = format!("sh daemon & until [ -s daemons ]; do sleep 0.02; done; exit {code}");
        let mut leader = job.start(&mut job.command(&[], &script));
        assert_eq!(leader.finish().code, code);

        let messages = job.messages();
        let name = format!(" {} (sh)", job.files.await_pid("daemons"));
        assert_eq!(messages.contains(&name), is_named, "{messages}");
        assert_eq!(messages.is_empty(), !is_named, "{messages}");
    }
}

#[test]
fn script_with_a_trap_keeps_the_lease_for_its_background_processes() {
    let job = Job::new();
    let script = "set -e; trap wait EXIT; sh worker & (exit 3)";
    let mut leader = job.start(&mut job.command(&[], script));

    let workers = job.await_workers(1);
    thread::sleep(ms(300));
    assert!(leader.is_running() && job.is_locked());

    send(workers[0], Signal::TERM);
    assert_eq!(leader.finish().code, 3);
    assert_eq!(job.messages(), "");
}
