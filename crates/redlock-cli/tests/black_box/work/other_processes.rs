//! Tests of processes that `redlock` cannot signal, and of those that it must not.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use rustix::process::Signal;

use super::job::Job;
use crate::support::{Running, can_run};

/// Starts a worker as another user, under a `redlock` that lacks the capability to signal it. That is the position of a
/// user whose command is `sudo`, and needs no entry in `sudoers`.
fn start_protected(job: &Job, options: &[&str], script: &str) -> Option<(Running, String)> {
    const OTHER_USER: &str = "setpriv --reuid 65534";
    if !can_run(&format!(
        "[ $(id -u) = 0 ] && setpriv --bounding-set -kill {OTHER_USER} true"
    )) {
        return None;
    }
    fs::set_permissions(&job.files, Permissions::from_mode(0o777)).unwrap();
    let redlock = job.command(
        options,
        &script.replace("WORK", &format!("{OTHER_USER} sh worker")),
    );
    let mut command = Command::new("setpriv");
    command
        .args(["--bounding-set", "-kill"])
        .arg(redlock.get_program())
        .args(redlock.get_args());
    let running = job.start(&mut command);
    Some((running, format!(" {} (sh)", job.await_workers(1)[0])))
}

#[test]
fn process_that_cannot_be_signalled_is_named_and_keeps_the_lease() {
    let job = Job::new();
    let Some((mut leader, name)) = start_protected(&job, &[], "WORK; exit 3") else {
        return;
    };
    leader.signal(Signal::TERM);
    job.await_message("still has processes");
    let messages = job.messages();
    assert!(
        messages
            .lines()
            .any(|line| line.contains("no permission") && line.contains(&name)),
        "{messages}"
    );
    assert!(leader.is_running() && job.is_locked());
    fs::remove_file(job.files.path("worker")).unwrap();
    assert_eq!(
        (leader.finish().code, job.has_workers(), job.is_locked()),
        (143, false, false)
    );
}

#[test]
fn process_that_cannot_be_signalled_is_named_after_a_loss() {
    for (script, on_lost) in [
        ("WORK; exit 3", "term"),
        ("exec WORK", "term"),
        ("setsid WORK; exit 3", "kill"),
    ] {
        let job = Job::new();
        let options = ["--renew", "100ms", "--grace", "100ms", "--on-lost", on_lost];
        let Some((mut leader, name)) = start_protected(&job, &options, script) else {
            return;
        };
        job.delete_key();
        assert_eq!((leader.finish().code, job.has_workers()), (76, true));
        let messages = job.messages();
        assert!(
            messages
                .lines()
                .any(|line| line.contains("could not stop") && line.contains(&name)),
            "{messages}"
        );
    }
}

#[test]
fn signal_that_the_system_refuses_is_not_reported_as_sent() {
    let job = Job::new();
    let options = ["--verbose", "--renew", "100ms", "--on-lost", "kill"];
    let Some((mut leader, _)) = start_protected(&job, &options, "exec WORK") else {
        return;
    };
    leader.signal(Signal::TERM);
    job.await_message("no permission");
    job.delete_key();
    assert_eq!(leader.finish().code, 76);
    assert!(
        !job.messages().contains("SIG") && !job.messages().contains("kill"),
        "{}",
        job.messages()
    );

    let mut leader = job.start(&mut job.command(&options, "kill $PPID; exec sleep 600"));
    assert!(
        leader.finish().code == 143 && job.messages().contains("sent SIGTERM"),
        "{}",
        job.messages()
    );
}

/// A shell that ends with `exec redlock` leaves its children to `redlock`, and their orphans too.
#[test]
fn processes_that_redlock_has_inherited_get_no_signal() {
    let job = Job::new();
    let redlock = job.command(&[], "sh worker; exit 3");
    let script = "(until [ -e signals ]; do [ -e daemon ] || exit; sleep 0.02; done; sh daemon &) & sh daemon & exec \"$@\"";
    let mut command = Command::new("sh");
    command
        .current_dir(&job.files)
        .args(["-c", script, "sh"])
        .arg(redlock.get_program())
        .args(redlock.get_args());
    let mut leader = job.start(&mut command);
    job.await_workers(1);
    job.files.await_line("daemons");
    leader.signal(Signal::TERM);
    assert_eq!(
        (leader.finish().code, job.files.read("signals").as_str()),
        (143, "worker\n")
    );
}

/// In a PID namespace, the ids of the command, of its group and of a step are given to other processes during the wait.
#[test]
fn later_processes_with_the_ids_of_the_work_get_no_signal() {
    const UNSHARE: &str = "unshare --map-root-user --pid --kill-child --mount-proc";
    if !can_run(&format!(
        "{UNSHARE} sh -c 'echo 9 >/proc/sys/kernel/ns_last_pid'"
    )) {
        return;
    }
    let job = Job::new();
    let work = "setsid sleep 600 & echo $$ $! >ids; setsid sh -c 'trap \"\" TERM; echo >ready; exec sleep 600'; exit 3";
    let redlock = job.command(&["--renew", "100ms", "--grace", "100ms"], work);
    let script = "\"$@\" & redlock=$!; until [ -s ready ]; do sleep 0.02; done; kill $redlock
        until grep -q 'still has' messages; do sleep 0.02; done
        for id in $(cat ids); do
            echo $((id - 1)) >/proc/sys/kernel/ns_last_pid; setsid sleep 600 & [ $! = $id ] || exit 1
        done
        echo >reused; wait $redlock; [ $? = 76 ] || exit 2
        for id in $(cat ids); do grep -q '^State:.[RSD]' /proc/$id/status || exit 3; done";
    let mut command = Command::new("unshare");
    command
        .current_dir(&job.files)
        .args(UNSHARE.split(' ').skip(1))
        .args(["sh", "-c", script, "sh"]);
    let mut container = job.start(command.arg(redlock.get_program()).args(redlock.get_args()));
    job.files.await_line("reused");
    job.delete_key();
    assert_eq!(container.finish().code, 0, "{}", job.messages());
}
