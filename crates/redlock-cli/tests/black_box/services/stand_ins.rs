//! Tests of who gets a signal, with small programs in Perl in place of services and wrappers.

use std::fmt::Display;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::{fs, thread};

use redlock_tests::harness::{HANG_LIMIT, wait_until};
use rustix::process::Signal;

use crate::support::{Pty, Running, await_helper, can_run, ms, only_child, send};
use crate::work::job::Job;

/// Has a worker, or the script of its arguments, and notes each signal. Exits when there is a file
/// `exit`, and leaves the worker.
const SERVICE: &str = r#"
$SIG{$_} = sub { open my $log, '>>', 'got'; print $log "$_[0]\n" } for qw(TERM INT HUP USR1 TSTP);
fork or exec 'sh', @ARGV ? @ARGV : 'worker';
select undef, undef, undef, 0.02 while -e 'service' && !-e 'exit';
exit 1"#;

/// Runs its arguments, and forwards SIGTERM to that child alone. Ignores SIGINT.
const RELAY: &str = "
my $child;
$SIG{TERM} = sub { kill 'TERM', $child };
$SIG{INT} = 'IGNORE';
unless ($child = fork) { $SIG{INT} = 'DEFAULT'; exec @ARGV }
waitpid $child, 0";

fn job() -> Option<Job> {
    can_run("perl -e 1").then(Job::new).inspect(|job| {
        fs::write(job.files.path("service"), SERVICE).unwrap();
        fs::write(job.files.path("relay"), RELAY).unwrap();
    })
}

fn start(options: &[&str], script: &str) -> Option<(Job, Running)> {
    let job = job()?;
    let leader = job.start(&mut job.command(options, script));
    job.await_workers(1);
    Some((job, leader))
}

fn status(pid: impl Display, field: &str) -> String {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    status
        .lines()
        .find_map(|line| line.strip_prefix(field))
        .unwrap()
        .trim()
        .to_owned()
}

/// Checks that the service has got these signals, and that its worker has got none and still
/// writes.
#[track_caller]
fn assert_only_the_service_got(job: &Job, signals: &str) {
    wait_until(signals, HANG_LIMIT, || {
        job.files.read("got").len() >= signals.len()
    });
    let lines = || job.files.read("log").lines().count();
    let before = lines();
    wait_until("the worker writes", HANG_LIMIT, || {
        lines() > before + 6 || !job.has_workers()
    });
    assert!(job.has_workers() && !job.files.exists("signals") && job.is_locked());
    assert_eq!(job.files.read("got"), signals);
}

#[test]
fn worker_gets_sigterm_only_when_its_service_leaves_it() {
    thread::scope(|scope| {
        for script in [
            "exec perl service",
            "perl service; exit 3",
            "trap : TERM; bash -c 'perl service | cat; exit 3'; exit 3",
            "exec flock lock perl service",
            "exec perl relay perl service",
            "exec perl relay sh -c 'trap : TERM; perl service; exit 3'",
            "exec setsid perl service",
            "exec perl service -c 'trap : TERM; sh worker; exit 3'",
        ] {
            let test = move || {
                let Some((job, mut leader)) = start(&[], script) else {
                    return;
                };
                // A shell that has just started its command goes to sleep, which looks as if a
                // signal had woken it.
                let parent = status(job.await_workers(1)[0], "PPid:");
                wait_until("its parent waits", HANG_LIMIT, || {
                    status(&parent, "State:").starts_with('S')
                });
                leader.signal(Signal::TERM);
                assert_only_the_service_got(&job, "TERM\n");
                fs::write(job.files.path("exit"), "").unwrap();
                leader.finish();
                assert_eq!(
                    (job.files.read("signals").as_str(), job.has_workers()),
                    ("worker\n", false)
                );
            };
            thread::Builder::new()
                .name(script.to_owned())
                .spawn_scoped(scope, test)
                .unwrap();
        }
    });
}

#[test]
fn recipe_of_make_gets_a_signal_that_make_does_not_forward() {
    if !can_run("make --version") {
        return;
    }
    let script = "printf 'all:\\n\\tsh worker; true\\n' >Makefile; MAKEFLAGS= exec make";
    let Some((job, mut leader)) = start(&[], script) else {
        return;
    };
    leader.signal(Signal::HUP);
    leader.finish();
    assert!(!job.has_workers());
}

#[test]
fn service_that_has_reloaded_and_then_fails_leaves_its_helper_without_the_lease() {
    let Some((job, mut leader)) = start(&["--grace", "1s"], "exec perl service") else {
        return;
    };
    let mut got = String::new();
    for (signal, name) in [
        (Signal::HUP, "HUP\n"),
        (Signal::USR1, "USR1\n"),
        (Signal::TSTP, "TSTP\n"),
    ] {
        leader.signal(signal);
        got += name;
        assert_only_the_service_got(&job, &got);
    }
    thread::sleep(ms(1_000));
    fs::write(job.files.path("exit"), "").unwrap();
    assert_eq!((leader.finish().code, job.is_locked()), (1, false));

    let messages = job.messages();
    let is_only_the_notice =
        messages.lines().count() == 1 && messages.ends_with("running without the lease\n");
    assert!(is_only_the_notice, "{messages}");
    assert!(job.has_workers() && !job.files.exists("signals"));
}

#[test]
fn service_that_exits_after_sighup_has_stopped() {
    let Some((job, mut leader)) = start(&["--grace", "10m"], "exec perl service") else {
        return;
    };
    leader.signal(Signal::HUP);
    job.files.await_line("got");
    fs::write(job.files.path("exit"), "").unwrap();
    assert_eq!((leader.finish().code, job.has_workers()), (1, false));
}

#[test]
fn worker_gets_sigterm_at_once_with_signal_all_and_after_a_loss() {
    for options in [
        &["--signal-all"][..],
        &["--renew", "100ms", "--grace", "10m"],
    ] {
        let Some((job, mut leader)) = start(options, "exec perl service") else {
            return;
        };
        if options.len() == 1 {
            leader.signal(Signal::TERM);
        } else {
            job.delete_key();
        }
        assert_eq!(
            [job.files.await_line("signals"), job.files.await_line("got")],
            ["worker", "TERM"]
        );
        fs::write(job.files.path("exit"), "").unwrap();
        leader.finish();
    }
}

/// With a redirection, the terminal sends the signal to `redlock`, and not to the command.
#[test]
fn ctrl_c_reaches_the_worker_too() {
    for line in ["exec \"$@\"", "exec \"$@\" >/dev/null"] {
        let Some(job) = job() else { return };
        let (redlock, mut shell) = (job.command(&[], "exec perl service"), Command::new("sh"));
        let mut terminal = Pty::start(
            shell
                .args(["-c", line, "sh", "env"])
                .args(redlock.get_args()),
        );
        job.await_workers(1);
        terminal.type_in("\x03");
        assert_eq!(
            [job.files.await_line("signals"), job.files.await_line("got")],
            ["worker", "INT"]
        );
        fs::write(job.files.path("exit"), "").unwrap();
        assert_eq!(terminal.finish(), 1);
    }
}

#[test]
#[ignore = "slow"]
fn script_below_a_wrapper_stops_and_its_worker_gets_the_signal_once() {
    const BLOCKS: &str = "perl -MPOSIX -e 'fork or exec @ARGV; sigprocmask SIG_BLOCK, POSIX::SigSet->new(SIGTERM); wait' ./job";
    for (probe, signal, trap, command) in [
        ("true", Signal::TERM, "", "perl relay ./job"),
        ("true", Signal::TERM, "trap exit TERM;", "perl relay ./job"),
        ("true", Signal::INT, "trap exit INT;", "perl relay ./job"),
        ("true", Signal::TERM, "trap exit TERM;", BLOCKS),
        // These arguments do not name the script.
        (
            "(sleep 0.1; grep -q wait /proc/$$/wchan) || exit",
            Signal::TERM,
            "trap exit TERM;",
            "perl relay sh -c 'exec ./j?b'",
        ),
    ] {
        let script = format!(
            "printf '#!/bin/sh\\n{trap} sh worker; echo >next' >job; chmod +x job; exec {command}"
        );
        let Some((job, mut leader)) = can_run(probe).then(|| start(&[], &script)).flatten() else {
            continue;
        };
        wait_until("the script waits", HANG_LIMIT, || {
            job.files.read("log").lines().count() > 2
        });
        leader.signal(signal);
        leader.finish();
        assert_eq!(job.files.read("signals"), "worker\n", "{script}");
        assert!(!job.has_workers() && !job.files.exists("next"), "{script}");
    }
}

#[test]
fn script_can_signal_its_group_by_its_own_id() {
    let script =
        "trap : TERM; sh worker & until [ -s pids ]; do sleep 0.02; done; kill -TERM -$$ && wait";
    let Some((job, mut leader)) = start(&[], script) else {
        return;
    };
    assert_eq!(
        (leader.finish().code, job.files.read("signals").as_str()),
        (0, "worker\n")
    );
}

#[test]
#[ignore = "slow"]
fn signal_of_timeout_reaches_the_whole_group_once() {
    for (name, option) in [
        ("TERM", "--verbose"),
        ("USR1", "--verbose"),
        ("TERM", "--signal-main"),
    ] {
        let Some(job) = job() else { return };
        let redlock = job.command(&[option], "exec perl service");
        let mut command = Command::new("timeout");
        let mut timeout = job.start(
            command
                .args(["-s", name, "1h", "env"])
                .args(redlock.get_args()),
        );
        job.await_workers(1);
        let witness = await_helper(only_child(timeout.pid()), "lease-witness");
        wait_until("the witness listens", HANG_LIMIT, || {
            status(witness, "State:").starts_with('S')
        });

        // This is the end of the hour.
        timeout.signal(Signal::ALARM);
        job.await_end_of_workers();
        fs::write(job.files.path("exit"), "").unwrap();
        assert_eq!(timeout.finish().code, 124);
        assert_eq!(job.files.read("signals"), "worker\n");
        assert_eq!(job.files.read("got").trim(), name);
    }
}

#[test]
fn signal_for_each_process_of_redlock_is_none_for_the_group() {
    let Some((job, leader)) = start(&[], "exec perl service") else {
        return;
    };
    let helpers = ["lease-witness", "lease-guardian"].map(|name| await_helper(leader.pid(), name));
    for helper in helpers {
        send(helper, Signal::TERM);
    }
    leader.signal(Signal::TERM);
    assert_only_the_service_got(&job, "TERM\n");
}

#[test]
fn each_reload_is_forwarded_also_without_the_witness() {
    let Some((job, leader)) = start(&[], "exec perl service") else {
        return;
    };
    let witness = await_helper(leader.pid(), "lease-witness");
    for count in 1..=4 {
        if count == 3 {
            send(witness, Signal::KILL);
        }
        leader.signal(Signal::HUP);
        wait_until("the reload", HANG_LIMIT, || {
            job.files.read("got") == "HUP\n".repeat(count)
        });
    }
}

#[test]
fn sigcont_continues_what_sigtstp_has_stopped() {
    let job = Job::new();
    let mut redlock = job.command(&[], "echo $$ >pids; exec sleep 600");
    // In the foreground of a terminal, `redlock` would stop its group, and with it the tests.
    let mut leader = job.start(redlock.process_group(0));
    let command = job.await_workers(1)[0];
    for (signal, state) in [(Signal::TSTP, 'T'), (Signal::CONT, 'S')] {
        leader.signal(signal);
        wait_until("the state changes", HANG_LIMIT, || {
            status(command, "State:").starts_with(state)
        });
    }
    leader.signal(Signal::TERM);
    assert_eq!(leader.finish().code, 143);
}
