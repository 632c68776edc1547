//! Tests that no output and no process list contains a password or a token.

use std::fs;

use redlock_tests::harness::{Server, may_own_servers, unique, unused_address};

use crate::support::{Files, Finished, Running, redlock};

const SECRET: &str = "open-sesame-3141";

#[test]
fn a_password_on_the_command_line_is_rejected_and_not_printed() {
    let url = format!("redis://user:{SECRET}@127.0.0.1:1");
    for subcommand in ["run", "status"] {
        let mut command = redlock();
        command.args([subcommand, "--node", &url, "--resource", "r"]);
        if subcommand == "run" {
            command.args(["--", "true"]);
        }
        let finished = Finished::of(&mut command);
        assert_eq!(finished.code, 64);
        assert!(finished.stderr.contains("REDLOCK_PASSWORD"), "{finished:?}");
        assert!(!finished.stderr.contains(SECRET), "{finished:?}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn process_list_and_output_contain_no_password_and_no_token() {
    if !may_own_servers() {
        return;
    }
    let node = Server::builder().password(SECRET).start();
    let (resource, files) = (unique("cli:secret"), Files::new());
    let script = format!(
        "echo $$ >{}; echo $REDLOCK_TOKEN >{}; while [ ! -e {} ]; do sleep 0.02; done",
        files.text("pid"),
        files.text("token"),
        files.text("go")
    );
    let mut command = redlock();
    command.args([
        "run",
        "--resource",
        &resource,
        "--verbose",
        "--timeout=60s",
        "--ttl",
        "60s",
        "--renew",
        "50ms",
        "--",
        "sh",
        "-c",
        &script,
    ]);
    command
        .env("REDLOCK_NODES", format!("redis://{}", node.address()))
        .env("REDLOCK_PASSWORD", SECRET);
    let mut running = Running::start(&mut command);
    let pid = files.await_pid("pid");
    let token = files.await_line("token");
    for pid in [pid, running.pid()] {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap();
        let line = String::from_utf8_lossy(&line);
        assert!(
            line.contains("sh") && !line.contains(SECRET) && !line.contains(&token),
            "{line}"
        );
    }
    let environment = fs::read(format!("/proc/{pid}/environ")).unwrap();
    assert!(!String::from_utf8_lossy(&environment).contains(SECRET));
    std::thread::sleep(crate::support::ms(1_000));
    fs::write(files.path("go"), "").unwrap();
    let finished = running.finish();
    assert_eq!(finished.code, 0);
    assert!(finished.stderr.contains("renewed"), "{finished:?}");
    assert!(
        !finished.stderr.contains(SECRET) && !finished.stderr.contains(&token),
        "{finished:?}"
    );
}

#[test]
fn errors_do_not_contain_a_wrong_password() {
    if !may_own_servers() {
        return;
    }
    let node = Server::builder().password("another").start();
    let nodes = [node.address().to_owned(), unused_address()];
    for (address, word) in nodes.iter().zip(["authentication failed", "refused"]) {
        let list = format!("redis://user:{SECRET}@{address}");
        for words in [
            &["run", "--verbose", "--resource", "r", "--", "true"][..],
            &["status", "--resource", "r"],
            &["check"],
            &["bench"],
        ] {
            let finished = Finished::of(
                redlock()
                    .args([words[0], "--timeout", "2s"])
                    .args(&words[1..])
                    .env("REDLOCK_NODES", &list),
            );
            assert_ne!(finished.code, 0, "{words:?}");
            let all = format!("{}{}", finished.stdout, finished.stderr);
            assert!(!all.contains(SECRET), "{words:?}: {finished:?}");
            assert!(
                words[0] == "bench" || all.contains(word),
                "{words:?}: {finished:?}"
            );
        }
    }
}

#[test]
fn password_in_the_url_of_another_client_reaches_no_job_and_no_message() {
    if !may_own_servers() {
        return;
    }
    // The server needs no password, so only the refusal of the URL keeps the job from running.
    let node = Server::builder().start();
    let address = node.address();

    for (url, advice) in [
        (format!("redis://{address}?auth={SECRET}"), "USER:PASSWORD@"),
        (
            format!("redis://{address}?auth[]=u&auth[]={SECRET}"),
            "USER:PASSWORD@",
        ),
        (format!("redis://{SECRET}@{address}"), "redis://:PASSWORD@"),
        (
            format!("redis+socket://:{SECRET}@/run/redis.sock"),
            "redis+unix://",
        ),
    ] {
        let words = ["run", "--resource", "r", "--", "env"];
        let finished = Finished::of(redlock().args(words).env("REDLOCK_NODES", &url));

        assert_eq!((finished.code, &*finished.stdout), (64, ""), "{url}");
        assert!(finished.stderr.contains(advice), "{finished:?}");
        assert!(!finished.stderr.contains(SECRET), "{finished:?}");
    }
}
