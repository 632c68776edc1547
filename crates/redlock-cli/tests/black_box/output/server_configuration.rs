//! Tests that cron gets no output for the configuration of a healthy server, and gets it for trouble.

use std::process::Command;

use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers, wait_until};
use redlock_tests::manual::code_blocks;

#[cfg(target_os = "linux")]
use crate::support::Pty;
use crate::support::{Finished, HAS_LOG_EVENTS, call, redlock, run};

const README: &str = include_str!("../../../../../README.md");

/// A configuration that weakens a protection, or that can make a server refuse leases.
#[derive(Clone, Copy, Debug)]
enum Configuration {
    CanEvict,
    NoWait,
    NoInfo,
}

/// Each configuration, the words of `run` for it, and those of `check`.
const TABLE: [(Configuration, &str, &str); 3] = [
    (
        Configuration::CanEvict,
        "the server can evict keys",
        "volatile-lru",
    ),
    (Configuration::NoWait, "that needs WAIT (+wait)", "+wait"),
    (
        Configuration::NoInfo,
        "that needs INFO (+info)",
        "its settings cannot be read",
    ),
];

#[test]
fn cron_is_silent_on_a_server_that_can_evict() {
    cron_is_silent(Configuration::CanEvict);
}

#[test]
fn cron_is_silent_without_wait() {
    cron_is_silent(Configuration::NoWait);
}

#[test]
fn cron_is_silent_without_info() {
    cron_is_silent(Configuration::NoInfo);
}

#[test]
fn verbose_and_check_print_the_configuration() {
    for (configuration, words, words_of_check) in TABLE {
        let Some(servers) = Servers::start(configuration) else {
            return;
        };
        let urls = servers.urls();

        let finished = Finished::of(run(&urls, "r", &["--verbose"]).arg("true"));
        finished.assert(0, if HAS_LOG_EVENTS { words } else { "released r" });

        let checked = call(&urls, &["check"]);
        assert!(checked.stdout.contains(words_of_check), "{checked:?}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn terminal_shows_the_configuration() {
    for (configuration, words, _) in TABLE {
        let Some(servers) = Servers::start(configuration) else {
            return;
        };

        let mut terminal = Pty::start(run(&servers.urls(), "r", &[]).arg("true"));
        if HAS_LOG_EVENTS {
            terminal.expect(words);
        }
        assert_eq!(terminal.finish(), 0, "{configuration:?}");
    }
}

#[test]
fn cron_is_told_of_a_server_that_is_evicting() {
    if !may_own_servers() {
        return;
    }
    let builder = Server::builder().direct();
    let server = builder.arg("--maxmemory-policy", "volatile-lru").start();
    let mut ballast = redis::cmd("SETRANGE");
    ballast.arg("ballast").arg(58 << 20).arg("x");
    ballast.exec(&mut server.connection()).unwrap();

    server.set_px("page", "", HANG_LIMIT);
    server.config_set("maxmemory", "1");
    wait_until("the page is evicted", HANG_LIMIT, || {
        server.get("page").is_none()
    });

    let used: u64 = server.info("used_memory").unwrap().parse().unwrap();
    server.config_set("maxmemory", &(used + used / 20).to_string());

    Finished::of(&mut cron_line(&server.url())).assert(69, "the server is evicting keys");
}

#[test]
#[ignore = "slow"]
fn cron_is_told_of_a_replica_that_does_not_reply() {
    let Some(servers) = Servers::start(Configuration::CanEvict) else {
        return;
    };
    servers.replica.freeze();
    // After 7 s, a client does not wait for the replica.
    wait_until("the replica is silent for 9 s", HANG_LIMIT, || {
        let replica = servers.primary.info("slave0").unwrap();
        let (_, lag) = replica.rsplit_once("lag=").unwrap();
        lag.parse::<u64>().unwrap() >= 9
    });

    let finished = Finished::of(&mut cron_line(&servers.primary.url()));
    if HAS_LOG_EVENTS {
        finished.assert(0, "going on without the confirmation of a replica");
        assert_eq!(finished.stderr.lines().count(), 1, "{finished:?}");
    } else {
        assert_eq!((finished.code, finished.stderr.as_str()), (0, ""));
    }
}

/// Checks the machine that runs the job, one that comes too late, and `redlock acquire`.
fn cron_is_silent(configuration: Configuration) {
    let Some(servers) = Servers::start(configuration) else {
        return;
    };

    let winner = Finished::of(&mut cron_line(&servers.primary.url()));
    assert_eq!((winner.code, winner.stderr.as_str()), (0, ""));

    let loser = Finished::of(&mut cron_line(&servers.primary.url()));
    assert_eq!((loser.code, loser.stderr.as_str()), (75, ""));

    let words = ["acquire", "--resource", "r", "--ttl", "10m"];
    let acquired = call(&servers.urls(), &words);
    assert_eq!((acquired.code, acquired.stderr.as_str()), (0, ""));
}

/// Returns the README's line for cron, with this URL and with `true` as the job.
fn cron_line(url: &str) -> Command {
    let (_, line) = code_blocks(README)
        .find(|(language, _)| *language == "crontab")
        .unwrap();
    let (_, after_subcommand) = line.split_once("redlock run ").unwrap();
    let (options, _job) = after_subcommand.split_once(" -- ").unwrap();
    let options = options
        .split(' ')
        .map(|word| if word.contains("://") { url } else { word });

    let mut command = redlock();
    command.arg("run").args(options).args(["--", "true"]);
    command
}

/// An almost empty primary with a replica.
struct Servers {
    primary: Server,
    replica: Server,
}

impl Servers {
    fn start(configuration: Configuration) -> Option<Self> {
        if !may_own_servers() {
            return None;
        }
        let primary = Server::builder().direct().start();
        let replica = Server::builder().direct().start();
        replica.follow(&primary);
        wait_until("the replica is online", HANG_LIMIT, || {
            let replica = primary.info("slave0");
            replica.is_some_and(|it| it.contains("online"))
        });

        match configuration {
            Configuration::CanEvict => {
                primary.config_set("maxmemory", "1gb");
                primary.config_set("maxmemory-policy", "volatile-lru");
            }
            Configuration::NoWait => forbid(&primary, "wait"),
            Configuration::NoInfo => forbid(&primary, "info"),
        }
        Some(Self { primary, replica })
    }

    fn urls(&self) -> [String; 1] {
        [self.primary.url()]
    }
}

fn forbid(server: &Server, command: &str) {
    redis::cmd("ACL")
        .arg(&["SETUSER", "default", &format!("-{command}")])
        .exec(&mut server.connection())
        .unwrap();
}
