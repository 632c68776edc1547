//! Tests of input as people paste it: the message must name the cause.

use std::fs;
use std::process::Command;

use redlock_tests::harness::{Server, may_own_servers, unique};

use crate::support::{Files, Finished, call, redlock, run, shared};

#[test]
#[ignore = "slow"]
fn names_and_commands() {
    let ((_nodes, urls), files, name) = (shared(1), Files::new(), unique("cli:pasted"));
    // Another process writes the files, because exec refuses one that a child of another test has open for writing.
    let script = r"printf '#!/bin/sh\r\n' >crlf; echo '#!/no/python' >old; chmod +x crlf old";
    assert!(
        Command::new("sh")
            .args(["-c", script])
            .current_dir(&files)
            .status()
            .unwrap()
            .success()
    );
    for (resource, command, code, words) in [
        (&format!("{name}\r"), "true", 64, "ends with a line break"),
        (&format!("{name}\nlock:b"), "true", 64, "has a line break"),
        (&format!("{name}\rlock:b"), "true", 64, "has a line break"),
        (&format!("{name} "), "true", 0, "warning: --resource"),
        (&name, "echo one", 127, "without a shell"),
        (&name, "true\r", 127, "carriage return"),
        (&name, "./crlf", 127, "(CRLF)"),
        (&name, "crlf", 127, "write ./"),
        (
            &name,
            "./old",
            127,
            "its interpreter was not found: /no/python",
        ),
    ] {
        Finished::of(run(&urls, resource, &[]).arg(command).current_dir(&files))
            .assert(code, words);
    }
    Finished::of(run(&urls, &name, &["--at-least", "5M"]).arg("true"))
        .assert(64, "5m for minutes, or 5months");
}

#[test]
fn password_file_beyond_its_limit_is_not_sent() {
    if !may_own_servers() {
        return;
    }
    let (server, files) = (Server::builder().password("sesame").start(), Files::new());
    let url = [format!("redis://{}", server.address())];
    let status = |file: &str| {
        call(
            &url,
            &["status", "--resource", "r", "--password-file", file],
        )
    };
    let with_newlines = |size: usize| {
        let text = "sesame".to_owned() + &"\n".repeat(size - "sesame".len());
        fs::write(files.path("password"), text).unwrap();
        status(&files.text("password"))
    };

    with_newlines(64 * 1_024).assert(0, "r is free");
    with_newlines(64 * 1_024 + 1).assert(64, "larger than 64 KiB");
    status("/dev/zero").assert(64, "larger than 64 KiB");
}

#[test]
#[ignore = "slow"]
fn passwords() {
    if !may_own_servers() {
        return;
    }
    let (server, files) = (Server::builder().password("sesame").start(), Files::new());
    let url = [format!("redis://{}", server.address())];
    for (content, code, words) in [
        (&b"sesame \n"[..], 69, "a space"),
        (b"s\0e\0s\0a\0m\0e\0", 69, "UTF-16"),
        (b"\xff\xfes\0e\0s\0a\0m\0e\0", 64, "not UTF-8"),
        (b"sesame\nsecond\n", 69, "several lines"),
    ] {
        fs::write(files.path("password"), content).unwrap();
        for line in [
            &["status", "--resource", "r"][..],
            &["list"],
            &["fence", "--key", "k"],
            &["bench"],
        ] {
            call(
                &url,
                &[line, &["--password-file", &files.text("password")]].concat(),
            )
            .assert(code, words);
        }
    }
    call(&url, &["list"]).assert(69, "put the password into REDLOCK_PASSWORD");
    call(&[format!("redis://locker@{}", server.address())], &["list"])
        .assert(64, "no password is given");
}

/// The library advises `Manager::redlock` for a list of URLs, which a user of the program cannot
/// call.
#[test]
fn list_of_hosts_gets_no_advice_for_the_library() {
    for nodes in [
        "redis://127.0.0.1:1,127.0.0.1:2,127.0.0.1:3",
        "redis://127.0.0.1:1/x,redis://127.0.0.1:2/x,redis://127.0.0.1:3/x",
        "redis://127.0.0.1:1;redis://127.0.0.1:2",
        "redis+unix://run,old/redis.sock",
    ] {
        let refused = Finished::of(redlock().args(["list", "--node", nodes]));
        assert_eq!(refused.code, 64, "{refused:?}");
        assert!(!refused.stderr.contains("Manager"), "{refused:?}");
    }
}
