//! Tests of what the command gets: streams, arguments, environment variables.

use std::io::Write as _;
use std::process::Stdio;

use redlock_tests::harness::{Server, may_own_servers, unique};

use crate::support::{Files, Finished, Running, is_anywhere, redlock, run, run_script, shared};

#[test]
fn the_command_has_the_standard_streams() {
    let (_, urls) = shared(1);
    let mut command = run_script(&urls, &unique("cli:streams"), &[], "cat; echo two >&2");
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"one\n").unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success());
    assert_eq!(
        (output.stdout.as_slice(), output.stderr.as_slice()),
        (&b"one\n"[..], &b"two\n"[..])
    );
}

#[test]
fn arguments_are_passed_unchanged() {
    let (_, urls) = shared(1);
    let mut command = run(&urls, &unique("cli:arguments"), &[]);
    command.args(["printf", "[%s]", "", "a b", "--wait", "-v", "*", "--", "ü"]);
    let finished = Finished::of(&mut command);
    assert_eq!(
        (finished.code, finished.stdout.as_str()),
        (0, "[][a b][--wait][-v][*][--][ü]")
    );
}

#[test]
fn the_environment_has_resource_token_and_fencing_token() {
    let (nodes, urls) = shared(1);
    let (resource, fence) = (unique("cli:environment"), unique("cli:fence"));
    let files = Files::new();
    let script = format!(
        "echo $REDLOCK_RESOURCE $REDLOCK_TOKEN $REDLOCK_FENCING_TOKEN >{out}; \
         while [ ! -e {seen} ]; do sleep 0.02; done",
        out = files.text("environment"),
        seen = files.text("seen"),
    );
    for round in 1..=2 {
        let mut running = Running::start(&mut run_script(
            &urls,
            &resource,
            &["--fence", &fence, "--fence-by-clock=false"],
            &script,
        ));
        let printed = files.await_line("environment");
        let held = nodes[0].get(&resource).unwrap();
        assert_eq!(printed, format!("{resource} {held} {round}"));
        assert_eq!(held.len(), 40);
        std::fs::write(files.path("seen"), "").unwrap();
        assert_eq!(running.finish().code, 0);
        for name in ["environment", "seen"] {
            std::fs::remove_file(files.path(name)).unwrap();
        }
    }
    assert_eq!(nodes[0].get(&fence).as_deref(), Some("2"));
    assert!(!is_anywhere(&resource, &nodes));
    nodes[0].del(&fence);
}

#[test]
fn an_inherited_fencing_token_is_removed() {
    let (_, urls) = shared(1);
    let mut command = run_script(
        &urls,
        &unique("cli:stale"),
        &[],
        "echo [$REDLOCK_FENCING_TOKEN]",
    );
    let finished = Finished::of(command.env("REDLOCK_FENCING_TOKEN", "41"));
    assert_eq!(finished.stdout, "[]\n");
}

#[test]
fn nodes_and_password_come_from_the_environment_or_a_file() {
    if !may_own_servers() {
        return;
    }
    let node = Server::builder().password("sesame").start();
    let files = Files::new();
    std::fs::write(files.path("password"), "sesame\n").unwrap();
    std::fs::write(files.path("wrong"), "open\n").unwrap();
    // The newline of the file is part of the environment variable.
    let stored = std::fs::read_to_string(files.path("password")).unwrap();
    let plain = format!("redis://{}", node.address());
    let script = ["sh", "-c", "echo [$REDLOCK_PASSWORD][$REDLOCK_NODES]"];

    let mut command = redlock();
    command
        .args(["run", "--timeout=60s", "--resource", "r", "--"])
        .args(script);
    let finished = Finished::of(
        command
            .env("REDLOCK_NODES", &plain)
            .env("REDLOCK_PASSWORD", stored),
    );
    assert_eq!(
        (finished.code, finished.stdout),
        (0, format!("[][{plain}]\n")),
        "{}",
        finished.stderr
    );

    let mut command = redlock();
    command
        .args(["run", "--timeout=60s", "--resource", "r", "--"])
        .args(script);
    let finished = Finished::of(command.env("REDLOCK_NODES", node.url()));
    assert_eq!(
        (finished.code, finished.stdout.as_str()),
        (0, "[][]\n"),
        "{}",
        finished.stderr
    );

    for (file, code) in [("password", 0), ("wrong", 69)] {
        let mut command = redlock();
        command.args([
            "run",
            "--timeout=60s",
            "--node",
            &plain,
            "--resource",
            "r",
            "--password-file",
            &files.text(file),
            "--",
        ]);
        let finished = Finished::of(command.args(script));
        assert_eq!(finished.code, code, "{finished:?}");
        assert!(
            !finished.stderr.contains("open") && !finished.stderr.contains("sesame"),
            "{finished:?}"
        );
    }
}

/// The text of a pipe can be read once, but a password is needed for each connection.
#[test]
fn a_password_may_come_from_a_pipe() {
    if !may_own_servers() {
        return;
    }
    let node = Server::builder().password("sesame").start();
    let options = [
        "--node",
        &format!("redis://{}", node.address()),
        "--password-file",
        "/dev/stdin",
        "--timeout=60s",
    ];
    for words in [
        &["run", "--resource", "r", "--", "true"][..],
        &["status", "--resource", "r"],
        &["fence", "--key", "f"],
    ] {
        let mut command = redlock();
        command
            .arg(words[0])
            .args(options)
            .args(&words[1..])
            .stdin(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(b"sesame\n").unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "{words:?}: {output:?}");
    }
}

#[test]
fn verbose_prints_each_step() {
    let (_, urls) = shared(1);
    let resource = unique("cli:story");
    let options = ["--ttl", "60s", "--renew", "100ms", "--verbose"];
    let finished = Finished::of(&mut run_script(
        &urls,
        &resource,
        &options,
        "sleep 2; exit 4",
    ));
    assert_eq!(finished.code, 4);
    let acquired = format!("redlock: acquired {resource}, valid for ");
    let released = format!("redlock: released {resource}");
    let mut rest = finished.stderr.as_str();
    for word in [
        &acquired,
        "as process",
        "renewed, valid for ",
        "renewed",
        "exit code is 4",
        &released,
    ] {
        rest = rest
            .split_once(word)
            .unwrap_or_else(|| panic!("{word}: {}", finished.stderr))
            .1;
    }
}
