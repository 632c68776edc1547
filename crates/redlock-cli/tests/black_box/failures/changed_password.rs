//! Tests of a password that changes while the program runs.

use std::collections::BTreeMap;
use std::fs;

use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers, unique, wait_until};

use crate::support::{Files, Running, redlock};

const FIRST: &str = "open-sesame-1";
const SECOND: &str = "open-sesame-2";

/// Starts `redlock run` with a password file. The command creates the file `runs`, and ends when `go` exists.
fn run(node: &Server, files: &Files, resource: &str, options: &[&str]) -> Running {
    let script = format!(
        "echo >{}; while [ ! -e {} ]; do sleep 0.05; done",
        files.text("runs"),
        files.text("go")
    );
    let mut command = redlock();
    command.args([
        "run",
        "--node",
        &format!("redis://{}", node.address()),
        "--resource",
        resource,
    ]);
    command
        .args([
            "--password-file",
            &files.text("password"),
            "--ttl",
            "10m",
            "--timeout",
            "5s",
        ])
        .args(options);
    Running::start(command.args(["--", "sh", "-c", &script]))
}

/// Changes the password on the server and closes all connections.
fn change_password(admin: &mut redis::Connection) {
    redis::cmd("CONFIG")
        .arg(&["SET", "requirepass", SECOND])
        .exec(admin)
        .unwrap();
    redis::cmd("CLIENT")
        .arg(&["KILL", "TYPE", "normal"])
        .exec(admin)
        .unwrap();
}

fn rejected_logins(admin: &mut redis::Connection) -> usize {
    let log: Vec<BTreeMap<String, redis::Value>> =
        redis::cmd("ACL").arg("LOG").query(admin).unwrap();
    let counts = log.iter().map(|entry| entry["count"].clone());
    counts
        .map(|it| redis::from_redis_value::<usize>(it).unwrap())
        .sum()
}

#[test]
fn renewals_use_the_new_password_and_the_rejection_is_printed_once() {
    if !may_own_servers() {
        return;
    }
    let node = Server::builder().password(FIRST).start();
    let (mut admin, files, resource) = (node.connection(), Files::new(), unique("cli:password"));
    fs::write(files.path("password"), FIRST).unwrap();
    let mut running = run(&node, &files, &resource, &["--renew", "100ms"]);
    files.await_line("runs");
    change_password(&mut admin);
    // A read of the key may cause a dial too, whose failure no renewal meets.
    wait_until("the old password is refused", HANG_LIMIT, || {
        rejected_logins(&mut admin) > 3
    });
    fs::write(files.path("password"), format!("{SECOND}\n")).unwrap();
    let left = |admin: &mut redis::Connection| {
        redis::cmd("PTTL")
            .arg(&resource)
            .query::<i64>(admin)
            .unwrap()
    };
    let before = left(&mut admin);
    wait_until("the lease is renewed again", HANG_LIMIT, || {
        left(&mut admin) > before
    });
    fs::write(files.path("go"), "").unwrap();
    let finished = running.finish();
    assert_eq!(finished.code, 0, "{finished:?}");
    assert_eq!(
        finished.stderr.matches("connection rejected").count(),
        1,
        "{finished:?}"
    );
    assert!(!finished.stderr.contains("open-sesame"), "{finished:?}");
    assert!(
        !redis::cmd("EXISTS")
            .arg(&resource)
            .query::<bool>(&mut admin)
            .unwrap()
    );
}

#[test]
fn a_standby_acquires_with_the_new_password() {
    if !may_own_servers() {
        return;
    }
    let node = Server::builder().password(FIRST).start();
    let (mut admin, files, resource) = (node.connection(), Files::new(), unique("cli:password"));
    fs::write(files.path("password"), FIRST).unwrap();
    node.set_px(&resource, "another client", HANG_LIMIT);
    let mut running = run(&node, &files, &resource, &["--wait", "forever"]);
    wait_until("it asks", HANG_LIMIT, || node.command_calls("set") > 1);
    change_password(&mut admin);
    wait_until("the old password is refused", HANG_LIMIT, || {
        rejected_logins(&mut admin) > 0
    });
    fs::write(files.path("password"), SECOND).unwrap();
    redis::cmd("DEL").arg(&resource).exec(&mut admin).unwrap();
    files.await_line("runs");
    fs::write(files.path("go"), "").unwrap();
    let finished = running.finish();
    assert_eq!(finished.code, 0, "{finished:?}");
}

#[test]
fn a_password_file_that_is_gone_costs_no_lease_and_is_reported_once() {
    if !may_own_servers() {
        return;
    }
    let node = Server::builder().password(FIRST).start();
    let (mut admin, files) = (node.connection(), Files::new());
    fs::write(files.path("password"), FIRST).unwrap();
    let mut running = run(&node, &files, "r", &["--renew", "100ms"]);
    files.await_line("runs");
    fs::remove_file(files.path("password")).unwrap();
    for _ in 0..2 {
        redis::cmd("CLIENT")
            .arg(&["KILL", "TYPE", "normal"])
            .exec(&mut admin)
            .unwrap();
        redis::cmd("PEXPIRE")
            .arg(("r", 300_000))
            .exec(&mut admin)
            .unwrap();
        wait_until("a renewal on a new connection", HANG_LIMIT, || {
            node.pttl("r") > 300_000
        });
    }
    fs::write(files.path("go"), "").unwrap();
    let finished = running.finish();
    assert_eq!(
        (
            finished.code,
            finished.stderr.matches("the previous password").count()
        ),
        (0, 1),
        "{finished:?}"
    );
}
