//! Tests the number of round trips of `redlock run`, and its commands on servers that support few of them.

use redlock_tests::harness::{
    Capabilities, FakeRedis, Monitor, Refusal, Relay, own_servers, shared_primaries, unique,
};

use crate::support::{ms, run};

/// One each to connect, for the restart guard, to acquire and to release. Fencing and several nodes add none.
#[test]
fn a_run_takes_four_round_trips() {
    let nodes = shared_primaries(3);
    let relays: Vec<_> = nodes
        .iter()
        .map(|node| Relay::start(node.address()))
        .collect();
    let urls: Vec<_> = relays.iter().map(Relay::url).collect();
    for relay in &relays {
        relay.delay_requests(ms(25));
        relay.delay_replies(ms(25));
    }
    let (resource, fence) = (unique("cli:far"), unique("cli:fence"));
    for (urls, options) in [
        (&urls[..1], &[][..]),
        (&urls[..1], &["--fence", &fence]),
        (&urls[..], &[]),
    ] {
        let before: Vec<_> = relays.iter().map(Relay::round_trips).collect();
        let status = run(urls, &resource, options).arg("true").status().unwrap();
        assert!(status.success(), "{status}");
        for (relay, before) in relays.iter().zip(before).take(urls.len()) {
            // Of several nodes, the slowest may get the delete before it has replied to the acquire.
            let (count, least) = (
                relay.round_trips() - before,
                if urls.len() == 1 { 4 } else { 3 },
            );
            assert!(
                (least..=4).contains(&count),
                "{count} round trips: {options:?}"
            );
        }
    }
}

/// Services may bill each command. The reads of the key show that the connection works.
#[test]
#[ignore = "slow"]
fn holder_tests_its_connection_before_no_renewal() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let monitor = Monitor::start(&servers[0]);

    let options = ["--ttl", "60s", "--renew", "1600ms"];
    let mut job = run(&[servers[0].url()], "job", &options);
    assert!(job.args(["sleep", "12"]).status().unwrap().success());

    let commands = monitor.finish();
    let count = |name: &str| commands.iter().filter(|it| it[0].starts_with(name)).count();
    let renewals = count("PEXPIRE") + commands.iter().flatten().filter(|it| *it == "IFEQ").count();
    assert!(renewals >= 6, "{commands:?}");

    // Four are for the mark, the acquire, the release and its test. A busy machine may delay reads.
    let other_scripts = count("EVAL") - count("PEXPIRE");
    assert!(other_scripts <= 4 + 2, "{commands:?}");
}

/// Each run is a new process, so it does not know which commands the server has rejected before.
#[test]
#[ignore = "slow"]
fn servers_without_compare_commands_need_two_scripts_and_keep_no_key() {
    for refuses in [
        None,
        Some(Refusal::Error("ERR Command is not available: '{}'")),
        Some(Refusal::Error("unsupported command '{}'")),
        Some(Refusal::Error(
            "ERR command {} not support for your account",
        )),
        Some(Refusal::Close),
    ] {
        let server = FakeRedis::refusing(Capabilities::OLD, refuses);
        for _ in 0..3 {
            let status = run(&[server.url()], "lock", &["--ttl", "60s"])
                .arg("true")
                .status()
                .unwrap();
            assert!(status.success(), "{refuses:?}: {status}");
            assert_eq!(server.keys(), [""; 0], "{refuses:?}");
            // The query of the restart guard and the count of the replicas come before these.
            let calls = server.calls();
            let is_query = |name: &String| matches!(&**name, "INFO" | "EVALSHA" | "WAIT");
            let after_query = calls.rsplit(is_query).next().unwrap();
            assert_eq!(after_query, ["EVAL", "EVAL"], "{refuses:?}: {calls:?}");
        }
    }
}
