//! Tests of scripts that handle a stop: entrypoints, clean-ups, logs and pipelines.

use std::fs;

use rustix::process::Signal;

use crate::support::{Finished, Running, is_alive, run};
use crate::work::job::Job;

const SPARING_MODES: [&[&str]; 2] = [&[], &["--signal-main"]];

/// Starts a script of bash, and waits for its worker.
fn start(job: &Job, options: &[&str], script: &str) -> Running {
    let mut redlock = run(&job.urls, &job.resource, options);
    let leader = job.start(redlock.args(["bash", "-c", script]).current_dir(&job.files));
    job.await_workers(1);
    leader
}

#[test]
fn with_signal_main_a_worker_gets_one_signal_from_its_entrypoint_or_after_it() {
    for script in [
        "trap 'sleep 0.2; kill $!' TERM; sh worker & wait; wait",
        "setsid sh worker; exit 3",
    ] {
        let job = Job::new();
        let mut leader = start(&job, &["--signal-main"], script);
        leader.signal(Signal::TERM);
        leader.finish();
        assert_eq!(job.files.read("signals"), "worker\n", "{script}");
        assert!(!job.has_workers());
    }
}

#[test]
fn signal_main_and_signal_all_exclude_each_other() {
    let mut command = Job::new().command(&["--signal-main", "--signal-all"], "true");
    Finished::of(&mut command).assert(64, "--signal-main");
}

#[test]
fn process_without_the_signal_is_named_once_and_stopped_by_a_loss() {
    let job = Job::new();
    let options = ["--signal-main", "--grace=100ms", "--renew=100ms"];
    let mut leader = start(&job, &options, "trap : TERM; sh stubborn; exit 3");
    leader.signal(Signal::TERM);
    job.await_message(&format!(" {} (sh)", job.await_workers(1)[0]));
    assert!(!job.files.exists("signals"));

    job.delete_key();
    assert_eq!(leader.finish().code, 76);
    assert!(!job.has_workers());
    assert_eq!(job.messages().matches("--signal-all").count(), 1);
}

#[test]
fn what_a_trap_starts_gets_no_signal_and_is_waited_for() {
    // `flock` keeps the group from getting the signal as a whole.
    let script = "trap '(sleep 1 && echo >alert) & exit 1' TERM; flock lock sh worker & wait";
    for options in SPARING_MODES {
        let job = Job::new();
        let mut leader = start(&job, options, script);
        leader.signal(Signal::TERM);
        assert_eq!(leader.finish().code, 1);
        assert!(job.files.exists("alert"), "{options:?}");
        assert_eq!(job.files.read("signals"), "worker\n");
    }
}

#[test]
fn daemon_that_a_trap_starts_outlives_a_stop_and_max_hold() {
    let script = "trap 'setsid sh daemon &' EXIT; sh worker";
    for (option, code) in [
        ("--verbose", 143),
        ("--signal-main", 143),
        ("--max-hold=4s", 76),
    ] {
        let job = Job::new();
        let mut leader = start(&job, &[option], script);
        if code == 143 {
            leader.signal(Signal::TERM);
        }
        assert_eq!(leader.finish().code, code);
        assert!(is_alive(job.files.await_pid("daemons")), "{option}");
        assert_eq!(job.files.read("signals"), "worker\n");
        assert!(!job.is_locked());
    }
}

#[test]
fn trap_can_write_to_the_reader_of_its_log() {
    for redirection in [
        "exec > >(cat | tee out) 2>&1",
        "mkfifo pipe; tee out <pipe & exec >pipe",
    ] {
        for options in SPARING_MODES {
            let job = Job::new();
            let script =
                format!("{redirection}; trap 'sleep 0.2; echo tidied' EXIT; echo; sh worker");
            let mut leader = start(&job, options, &script);
            job.files.await_line("out");
            leader.signal(Signal::TERM);
            assert_eq!(leader.finish().code, 143);
            assert!(
                job.files.read("out").contains("tidied"),
                "{options:?} {script}"
            );
        }
    }
}

#[test]
fn reader_that_a_daemon_keeps_alive_does_not_keep_the_lease() {
    let job = Job::new();
    let script = "exec > >(tee out); (setsid sh daemon 3>&1 &); echo; sh worker; exit 3";
    let mut leader = start(&job, &["--grace=100ms"], script);
    let daemon = job.files.await_pid("daemons");
    job.files.await_line("out");
    leader.signal(Signal::TERM);
    assert_eq!(leader.finish().code, 143);
    assert!(is_alive(daemon));
}

#[test]
fn consumer_of_a_stopped_pipeline_reports_no_success() {
    let consumer = "echo $$ >pids; cat >/dev/null && echo >success";
    for options in [&[][..], &["--signal-main"], &["--signal-all"]] {
        for log in [":", "exec > >(tee out)"] {
            let job = Job::new();
            fs::write(job.files.path("consumer"), consumer).unwrap();
            let script = format!("{log}; sleep 600 | gzip | sh consumer; exit 3");
            let mut leader = start(&job, options, &script);
            leader.signal(Signal::TERM);
            assert_eq!(leader.finish().code, 143);
            assert!(!job.files.exists("success"), "{options:?} {script}");
        }
    }
}
