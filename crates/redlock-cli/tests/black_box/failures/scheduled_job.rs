//! Tests that a job with `--at-least` runs exactly once, with the default timeouts.

use std::time::Duration;
use std::{env, fs, thread};

use redlock_tests::harness::{
    HANG_LIMIT, Relay, SentinelDeployment, Server, may_own_servers, wait_until,
};
use rustix::process::Signal;

use crate::support::{Files, Running, ms, redlock};

/// Starts the job on one machine. It adds a line to `runs`, and works while there is a file `busy`.
fn start(url: &str, files: &Files, options: &[&str]) -> Running {
    // Machines that share the folder share the resource.
    let resource = files.text("job");
    let mut command = redlock();
    command
        .args(["run", "--node", url, "--resource", &resource])
        .args(options);
    command.args([
        "--",
        "sh",
        "-c",
        "echo ran >>runs; while [ -e busy ]; do sleep 0.02; done",
    ]);
    let log = fs::File::options()
        .create(true)
        .append(true)
        .open(files.path("log"));
    Running::start(command.current_dir(files).stderr(log.unwrap()))
}

/// Plays a round with a server that keeps its data. The long form has 20 rounds, 5 at a time.
fn for_each_round(round: fn(&Server, &Files)) {
    if !may_own_servers() {
        return;
    }
    let play = || {
        let files = Files::new();
        round(&Server::builder().appendonly(true).start(), &files);
        assert_eq!(files.read("runs"), "ran\n");
    };

    if env::var_os("REDLOCK_LONG").is_none() {
        return play();
    }
    thread::scope(|scope| {
        for _ in 0..5 {
            scope.spawn(|| (0..4).for_each(|_| play()));
        }
    });
}

#[test]
#[ignore = "slow"]
fn job_runs_once_although_the_server_restarts_as_it_ends() {
    for_each_round(|server, files| {
        fs::write(files.path("busy"), "").unwrap();
        let mut first = start(&server.url(), files, &["--at-least=10m"]);
        files.await_line("runs");

        server.kill();
        fs::remove_file(files.path("busy")).unwrap();
        thread::sleep(ms(3_000));
        server.restart();

        first.finish().succeeded();
        assert!(server.pttl(&files.text("job")) > 300_000);
        assert_eq!(
            start(&server.url(), files, &["--at-least=10m"])
                .finish()
                .code,
            75
        );
    });
}

#[test]
fn job_runs_once_although_the_connection_of_the_winner_breaks() {
    for_each_round(|server, files| {
        let relay = Relay::start(server.address());
        let mut winner = start_and_withhold_grant(&relay, server, files);
        let mut other = start(&server.url(), files, &["--at-least=10m"]);
        let other = other.finish();

        relay.reset_all();
        relay.delay_replies(ms(0));

        // On a busy machine the winner may time out first, and then the other one can win.
        let mut codes = [winner.finish().code, other.code];
        codes.sort_unstable();
        assert_eq!(codes, [0, 75]);
    });
}

#[test]
fn job_runs_once_although_the_server_restarts_before_its_reply() {
    for_each_round(|server, files| {
        restart_before_reply(server, files, ms(0));
    });
}

#[test]
fn job_runs_once_although_the_server_stalls_and_then_restarts() {
    for_each_round(|server, files| {
        restart_before_reply(server, files, ms(800));
    });
}

#[test]
fn release_is_not_retried_if_the_server_has_lost_the_key() {
    if !may_own_servers() {
        return;
    }
    let server = Server::start();
    let files = Files::new();
    fs::write(files.path("busy"), "").unwrap();
    let mut machine = start(
        &server.url(),
        &files,
        &["--at-least=10m", "--ttl=10m", "-v"],
    );
    files.await_line("runs");

    server.kill();
    fs::remove_file(files.path("busy")).unwrap();
    await_log(&files, "not confirmed yet");
    server.restart();

    machine.finish().succeeded();
    assert!(
        files
            .read("log")
            .contains("may be free before --at-least is over")
    );
}

#[test]
fn release_is_not_retried_after_a_stop() {
    if !may_own_servers() {
        return;
    }
    let server = Server::start();
    let files = Files::new();
    fs::write(files.path("busy"), "").unwrap();
    let mut machine = start(&server.url(), &files, &["--at-least=10m", "--ttl=10m"]);
    files.await_line("runs");

    server.kill();
    machine.signal(Signal::TERM);

    assert_eq!(machine.finish().code, 143);
    await_log(&files, "may be free before --at-least is over");
}

/// The replica that must confirm is away after a failover, so the library repeats the attempt.
#[test]
#[ignore = "slow"]
fn retries_during_a_failover_end_with_at_least() {
    if !may_own_servers() {
        return;
    }
    let servers = SentinelDeployment::start();
    let short = Files::new();
    let long = Files::new();
    let [old, new] = servers.promote();
    servers.servers()[old].freeze();
    let begin = |files: &Files, at_least| {
        // With `--wait 0`, only the library repeats the attempt.
        let mut machine = start(
            &servers.url(),
            files,
            &["--replicas=1", "--wait=0", "--timeout=1s", at_least],
        );
        wait_until("its first attempt", HANG_LIMIT, || {
            servers.servers()[new].get(&files.text("job")).is_some() || !machine.is_running()
        });
        machine
    };

    let mut late = begin(&short, "--at-least=3s");
    let mut patient = begin(&long, "--at-least=10m");
    thread::sleep(ms(3_000));
    servers.servers()[old].thaw();
    servers.demote(old);

    assert_eq!(late.finish().code, 69, "{}", short.read("log"));
    assert_eq!(patient.finish().code, 0, "{}", long.read("log"));
}

/// Runs the job on a server that leaves its attempt unanswered for `stall`, and then restarts.
fn restart_before_reply(server: &Server, files: &Files, stall: Duration) {
    let mut admin = server.connection();
    redis::cmd("CLIENT")
        .arg(&["PAUSE", "600000", "WRITE"])
        .exec(&mut admin)
        .unwrap();
    let mut machine = start(&server.url(), files, &["--at-least=10m"]);
    wait_until("the attempt has arrived", HANG_LIMIT, || {
        let info: String = redis::cmd("INFO").arg("clients").query(&mut admin).unwrap();
        !info.contains("blocked_clients:0")
    });

    thread::sleep(stall);
    server.kill();
    thread::sleep(ms(700));
    server.restart();
    machine.finish().succeeded();
}

/// Starts a machine whose key is set, while the relay holds the reply back.
fn start_and_withhold_grant(relay: &Relay, server: &Server, files: &Files) -> Running {
    relay.delay_replies(HANG_LIMIT);
    // With the defaults, the acquire would wait for the reply to the query of the dial.
    let options = [
        "--at-least=10m",
        "--restart-guard=0",
        "--replicas=0",
        "--allow-eviction",
    ];
    let machine = start(&relay.url(), files, &options);
    wait_until("the key is set", HANG_LIMIT, || {
        server.command_calls("set") > 0
    });
    machine
}

#[track_caller]
fn await_log(files: &Files, words: &str) {
    wait_until(words, HANG_LIMIT, || files.read("log").contains(words));
}
