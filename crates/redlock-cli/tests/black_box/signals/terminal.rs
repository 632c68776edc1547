//! Tests on a terminal, with and without a shell that has job control.

use std::process::Command;
use std::thread;

use redlock_tests::harness::{unique, wait_until};
use rustix::process::Signal;

use super::worker::{WAITS, Worker};
use crate::support::{Files, Pty, SLACK, is_anywhere, ms, run, run_script, shared};

// Scripts that Ctrl-Z stops must not start another program at that moment. A shell that does so by vfork cannot be
// stopped until the new process has called exec.

/// Starts a shell with job control on a new terminal. Its variable `REDLOCK` is the path of the program.
fn shell() -> Pty {
    let mut command = Command::new("bash");
    command.args(["--norc", "--noprofile", "--noediting", "-i"]);
    command
        .env("PS1", "ready> ")
        .env("REDLOCK", env!("CARGO_BIN_EXE_redlock"));
    let shell = Pty::start(&command);
    shell.expect("ready> ");
    shell
}

fn redlock_line(url: &str, resource: &str, options: &str, command: &str) -> String {
    format!("$REDLOCK run --node {url} --timeout 60s --resource {resource} {options} -- {command}")
}

#[test]
fn the_command_reads_from_the_terminal_and_gets_ctrl_c() {
    let (nodes, urls) = shared(1);
    let resource = unique("cli:reads");
    let script = "trap 'exit 9' INT; read line; echo got:$line; while :; do sleep 0.05; done";
    let mut session = Pty::start(&run_script(&urls, &resource, &[], script));
    session.type_in("hello\n");
    session.expect("got:hello");
    session.type_in("\x03");
    assert_eq!(session.finish(), 9);
    assert!(!is_anywhere(&resource, &nodes));
}

/// The command is in the foreground before its first instruction.
#[test]
fn the_command_starts_in_the_foreground() {
    let (_, urls) = shared(1);
    for _ in 0..10 {
        let script = r#"set -- $(cat /proc/self/stat); [ "$5" = "$8" ] || exit 1"#;
        let mut session = Pty::start(&run_script(&urls, &unique("cli:first"), &[], script));
        assert_eq!(session.finish(), 0);
    }
}

#[test]
fn ctrl_z_stops_the_job_and_fg_continues_it() {
    let (_, urls) = shared(1);
    let mut shell = shell();
    let script = "sh -c 'echo begun; read line; echo got:$line; exit 7'";
    shell.type_in(&format!(
        "{}\n",
        redlock_line(&urls[0], &unique("cli:job"), "", script)
    ));
    shell.expect("begun\r");
    shell.type_in("\x1a");
    shell.expect("Stopped");
    shell.expect("ready> ");
    shell.type_in("echo $((6*7))\n");
    shell.expect("42\r");
    shell.type_in("fg\n");
    shell.expect("$REDLOCK");
    shell.type_in("again\n");
    shell.expect("got:again");
    shell.expect("ready> ");
    shell.type_in("echo code=$?\n");
    shell.expect("code=7\r");
}

#[test]
fn a_job_stopped_beyond_the_ttl_is_ended_when_it_continues() {
    let (nodes, urls) = shared(1);
    let (resource, files) = (unique("cli:stopped-job"), Files::new());
    let mut shell = shell();
    let script = format!(
        "sh -c 'trap \"echo >{}; exit 9\" TERM; sleep 60 & echo begun; wait'",
        files.text("term")
    );
    shell.type_in(&format!(
        "{}\n",
        redlock_line(&urls[0], &resource, "--ttl 2s", &script)
    ));
    shell.expect("begun\r");
    shell.type_in("\x1a");
    shell.expect("ready> ");
    wait_until("the lease is over", SLACK, || {
        !is_anywhere(&resource, &nodes)
    });
    thread::sleep(ms(50));
    assert!(!files.exists("term"), "it is stopped");
    shell.type_in("fg\n");
    shell.expect("is lost: its validity ran out");
    shell.expect("ready> ");
    shell.type_in("echo code=$?\n");
    shell.expect("code=76\r");
    assert!(files.exists("term"));
}

#[test]
fn with_on_lost_warn_a_job_stopped_beyond_the_ttl_continues() {
    let ((nodes, urls), resource) = (shared(1), unique("cli:warned-job"));
    let mut shell = shell();
    let script = "sh -c 'echo begun; read line; echo got:$line; exit 7'";
    shell.type_in(&format!(
        "{}\n",
        redlock_line(&urls[0], &resource, "--ttl 2s --on-lost warn", script)
    ));
    shell.expect("begun\r");
    shell.type_in("\x1a");
    shell.expect("ready> ");
    wait_until("the lease is over", SLACK, || {
        !is_anywhere(&resource, &nodes)
    });
    shell.type_in("fg\n");
    shell.expect("goes on without it");
    shell.type_in("again\n");
    shell.expect("got:again");
    shell.expect("ready> ");
    shell.type_in("echo code=$?\n");
    shell.expect("code=7\r");
}

/// The terminal sends the first SIGINT to the group of the command, and not to `redlock`.
#[test]
fn workers_that_outlive_ctrl_c_keep_the_lease_and_get_ctrl_z_and_a_second_ctrl_c() {
    let ((nodes, urls), resource) = (shared(1), unique("cli:left"));
    let mut shell = shell();
    let script = "sh -c '(echo begun; exec sleep 100) & (echo begun; exec sleep 100) & wait'";
    shell.type_in(&format!(
        "{}\n",
        redlock_line(&urls[0], &resource, "--ttl 10m", script)
    ));
    shell.expect("begun\r");
    shell.expect("begun\r");
    shell.type_in("\x03");
    shell.expect(WAITS);
    shell.type_in("\x1a");
    shell.expect("Stopped");
    shell.expect("ready> ");
    assert!(is_anywhere(&resource, &nodes));
    shell.type_in("fg\n");
    shell.expect("$REDLOCK");
    // The shell prints the command before it passes the terminal on, and ignores Ctrl-C until then.
    wait_until("the key is gone", SLACK, || {
        shell.type_in("\x03");
        thread::sleep(ms(200));
        !is_anywhere(&resource, &nodes)
    });
}

#[test]
fn a_worker_that_outlives_the_command_can_read_from_the_terminal() {
    let ((_, urls), worker) = (shared(1), Worker::new());
    let script = format!(
        "(trap '' TERM; {}; read line; echo got:$line); exit 3",
        worker.command()
    );
    let mut session = Pty::start(&run_script(&urls, &unique("cli:asks"), &[], &script));
    worker.0.await_pid("pid");
    crate::support::send(session.pid(), Signal::TERM);
    session.expect(WAITS);
    worker.end();
    session.type_in("yes\n");
    session.expect("got:yes");
    assert_eq!(session.finish(), 143);
}

/// In a pipeline other programs may need the terminal too, so the command gets it only when it tries to read from it.
#[test]
fn a_command_in_a_pipeline_gets_the_terminal_when_it_reads() {
    let (_, urls) = shared(1);
    let mut shell = shell();
    let script = "sh -c 'echo begun; read line </dev/tty; echo got:$line'";
    shell.type_in(&format!(
        "{} | cat\n",
        redlock_line(&urls[0], &unique("cli:pipeline"), "", script)
    ));
    shell.expect("begun\r");
    shell.type_in("piped\n");
    shell.expect("got:piped");
    shell.expect("ready> ");
    // The shell is in the foreground again.
    shell.type_in("echo $((6*7))\n");
    shell.expect("42\r");
}

#[test]
fn ctrl_c_in_a_pipeline_reaches_the_command() {
    let (nodes, urls) = shared(1);
    let resource = unique("cli:pipeline-int");
    let files = Files::new();
    let mut shell = shell();
    let script = format!(
        "sh -c 'trap \"echo >{}; exit 1\" INT; echo begun; while :; do sleep 0.02; done'",
        files.text("int")
    );
    shell.type_in(&format!(
        "{} | (trap '' INT; cat)\n",
        redlock_line(&urls[0], &resource, "", &script)
    ));
    shell.expect("begun\r");
    shell.type_in("\x03");
    shell.expect("ready> ");
    assert!(files.exists("int"));
    wait_until("the key is gone", SLACK, || !is_anywhere(&resource, &nodes));
}

#[test]
fn a_background_job_stops_when_it_reads() {
    let (_, urls) = shared(1);
    let mut shell = shell();
    let script = "sh -c 'echo begun; read line; echo got:$line'";
    shell.type_in(&format!(
        "{} &\n",
        redlock_line(&urls[0], &unique("cli:background"), "", script)
    ));
    shell.expect("begun\r");
    loop {
        shell.type_in("jobs; echo $((6*7))\n");
        if shell.expect("42\r").contains("Stopped") {
            break;
        }
        thread::sleep(ms(50));
    }
    shell.type_in("fg\n");
    shell.expect("$REDLOCK");
    shell.type_in("later\n");
    shell.expect("got:later");
    shell.expect("ready> ");
}

/// `redlock` is the first program of its session, so no shell could continue it.
#[test]
fn ctrl_z_is_ignored_without_a_shell() {
    let (_, urls) = shared(1);
    let script = "echo begun; exec sleep 2";
    let mut session = Pty::start(&run_script(&urls, &unique("cli:leader"), &[], script));
    session.expect("begun\r");
    session.type_in("\x1a");
    assert_eq!(session.finish(), 0);
}

#[test]
fn ctrl_c_after_a_lost_lease_kills() {
    let Some(nodes) = redlock_tests::harness::own_servers(1) else {
        return;
    };
    let script = "trap '' TERM INT; echo begun; while :; do sleep 0.05; done";
    let options = ["--ttl", "10m", "--renew", "100ms", "--grace", "10m"];
    let mut session = Pty::start(&run_script(
        &crate::support::urls(&nodes),
        "r",
        &options,
        script,
    ));
    session.expect("begun\r");
    nodes[0].del("r");
    session.expect("is lost");
    session.type_in("\x03");
    assert_eq!(session.finish(), 76);
}

/// Runs alone, because a wait of a second or less must include a report of its progress.
#[test]
#[ignore = "needs a quiet machine"]
fn serial_the_progress_line_is_erased_before_the_command_starts() {
    let (nodes, urls) = shared(1);
    let resource = unique("cli:shown");
    nodes[0].set_px(&resource, "0123456789abcdef", ms(60_000));
    let mut session =
        Pty::start(run(&urls, &resource, &["--wait", "forever"]).args(["echo", "my turn"]));
    let line = format!("redlock: waiting for {resource} for 0s: locked by 01234567… (for ");
    session.expect(&line);
    session.expect("for 1s");
    nodes[0].del(&resource);
    let before = session.expect("my turn");
    assert!(before.ends_with("\r\u{1b}[K"), "{before:?}");
    assert_eq!(session.finish(), 0);
}

#[test]
fn a_taken_resource_is_reported_on_a_terminal() {
    let (nodes, urls) = shared(1);
    let resource = unique("cli:said");
    nodes[0].set_px(&resource, "other client", ms(60_000));
    let mut session = Pty::start(run(&urls, &resource, &[]).arg("true"));
    session.expect("is locked by another client (for ");
    assert_eq!(session.finish(), 75);
}

#[test]
fn a_hang_up_is_forwarded_to_the_command() {
    let (nodes, urls) = shared(1);
    let (resource, files) = (unique("cli:hangup"), Files::new());
    let script = format!(
        "trap 'echo >{}; exit 1' HUP; echo begun; while :; do sleep 0.02; done",
        files.text("hup")
    );
    let mut session = Pty::start(&run_script(&urls, &resource, &[], &script));
    session.expect("begun\r");
    crate::support::send(session.pid(), Signal::HUP);
    assert_eq!(session.finish(), 1);
    assert!(files.exists("hup") && !is_anywhere(&resource, &nodes));
}

#[test]
fn status_watch_overwrites_the_screen() {
    let (nodes, urls) = shared(1);
    let resource = unique("cli:live");
    let mut command = crate::support::redlock();
    command
        .arg("status")
        .args(crate::support::node_options(&urls))
        .args(["--resource", &resource]);
    let mut session = Pty::start(command.args(["--watch", "--interval", "50ms"]));
    session.expect(&format!("\u{1b}[H{resource}"));
    session.expect("is free");
    nodes[0].set_px(&resource, "0123456789abcdef", ms(60_000));
    session.expect("is locked by 01234567…");
    session.expect(&format!("\u{1b}[J\u{1b}[H{resource}"));
    session.type_in("\x03");
    // `status` holds no lease, so it handles no signals and dies of this one.
    session.finish();
    nodes[0].del(&resource);
}
