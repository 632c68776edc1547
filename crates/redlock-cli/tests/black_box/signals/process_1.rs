//! Tests in a PID namespace, as in a container: its process 1 becomes the parent of processes that
//! have lost theirs.

use std::process::Command;

use redlock_tests::harness::{HANG_LIMIT, report_not_run, unique, wait_until};
use rustix::process::Signal;

use super::worker::Worker;
use crate::support::{
    Files, Running, await_helper, children, is_anywhere, ms, only_child, run, run_script, send,
    shared,
};

#[test]
fn process_1_holds_the_lease_until_the_worker_has_ended() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let (nodes, urls) = shared(1);
    for shell in ["sh", "bash"] {
        let (resource, worker) = (unique("cli:container"), Worker::new());
        let mut redlock = run(&urls, &resource, &[]);
        redlock.args([shell, "-c", &worker.script()]);
        let mut container = worker.start(&mut namespace.command(&[], &redlock));
        send(only_child(container.pid()), Signal::TERM);
        worker.await_message(&mut container);
        assert!(is_anywhere(&resource, &nodes));
        worker.end();
        assert_eq!(container.finish().code, 143);
        assert!(worker.0.exists("ended") && !is_anywhere(&resource, &nodes));
    }
}

#[test]
fn process_1_ends_before_the_grace_time_if_all_processes_have_ended() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let ((nodes, urls), resource, files) = (shared(1), unique("cli:container-lost"), Files::new());
    let script = format!(
        "(sleep 600 &); echo >{}; sleep 600; exit 3",
        files.text("runs")
    );
    let redlock = run_script(
        &urls,
        &resource,
        &["--renew", "50ms", "--grace", "10m"],
        &script,
    );
    let mut container = Running::start(&mut namespace.command(&[], &redlock));
    files.await_line("runs");
    nodes[0].del(&resource);
    assert_eq!(container.finish().code, 76);
}

#[test]
fn process_1_leaves_no_zombies_while_it_waits_and_while_its_command_runs() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let ((nodes, urls), resource, worker) = (shared(1), unique("cli:zombies"), Worker::new());
    nodes[0].set_px(&resource, "other client", ms(600_000));
    let script = format!(
        "for n in 1 2 3; do (true &); (setsid true &); done; {}",
        worker.script()
    );
    let redlock = run_script(&urls, &resource, &["--wait", "forever"], &script);
    let entry_point = format!("sleep 600 & echo >{}; exec \"$@\"", worker.0.text("begun"));
    let mut container =
        Running::start(&mut namespace.command(&["sh", "-c", &entry_point, "sh"], &redlock));
    worker.0.await_line("begun");
    let first = only_child(container.pid());
    send(only_child(first), Signal::KILL);
    wait_until("no zombie is left", HANG_LIMIT, || {
        children(first).is_empty()
    });

    nodes[0].del(&resource);
    worker.0.await_pid("pid");
    await_helper(first, "lease-witness");
    wait_until(
        "only the guardian and the witness are left",
        HANG_LIMIT,
        || children(first).len() == 2,
    );
    worker.end();
    assert_eq!(container.finish().code, 3);
}

/// Many containers have `sleep` as their process 1. There a zombie stays in its group for ever.
#[test]
fn the_lease_is_released_also_if_process_1_leaves_zombies() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let ((nodes, urls), resource, worker) = (shared(1), unique("cli:no-init"), Worker::new());
    let redlock = run_script(&urls, &resource, &[], &worker.script());
    let entry_point = ["sh", "-c", "\"$@\" & exec sleep 600", "sh"];
    let mut container = worker.start(&mut namespace.command(&entry_point, &redlock));
    send(only_child(only_child(container.pid())), Signal::TERM);
    worker.await_message(&mut container);
    worker.end();
    wait_until("the lease is released", HANG_LIMIT, || {
        !is_anywhere(&resource, &nodes)
    });
}

/// The options with which `unshare` makes a PID namespace for this user.
struct Namespace(Vec<&'static str>);

impl Namespace {
    /// Returns `None` if the user may not make one. The test is then reported as not run, as by
    /// `may_own_servers`.
    fn new() -> Option<Self> {
        let candidates =
            [&[][..], &["--map-root-user"]].map(|user| [user, &["--pid", "--kill-child"]].concat());
        let options = candidates.into_iter().find(|options| {
            Command::new("unshare")
                .args(options)
                .arg("true")
                .output()
                .is_ok_and(|it| it.status.success())
        });
        if options.is_none() {
            report_not_run("unshare cannot make a PID namespace");
        }
        options.map(Self)
    }

    /// Returns a command that runs `entry_point` and then the words of `redlock` as process 1.
    fn command(&self, entry_point: &[&str], redlock: &Command) -> Command {
        let mut command = Command::new("unshare");
        command
            .args(&self.0)
            .args(entry_point)
            .arg(redlock.get_program())
            .args(redlock.get_args());
        for (name, _) in redlock.get_envs() {
            command.env_remove(name);
        }
        command
    }
}
