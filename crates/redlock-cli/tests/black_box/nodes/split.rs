//! `redlock check` fails if the clients of one node can get different primaries, and only then.

use std::assert_matches;
use std::thread;

use redis::cmd;
use redlock_tests::harness::{
    Cluster, Dns, DnsAnswer, FakeServer, HANG_LIMIT, Relay, SentinelDeployment, Server, Stopwatch,
    bulk, may_own_servers, own_servers,
};
use serde_json::Value;

use super::connections::count_connections;
use crate::support::{Finished, subcommand};

#[test]
#[ignore = "slow"]
fn name_of_two_servers_is_an_error() {
    let Some(dns) = Dns::in_namespace() else {
        return;
    };
    let servers = [Server::start(), Server::start()];
    let (host, _relays) = one_name(&dns, servers.iter().map(|it| it.address()));

    let text = error(&format!("redis://{host}"), SERVERS);
    assert!(text.contains("127.0.0.1:6379"), "{text}");
    assert!(text.contains("127.0.0.2:6379"), "{text}");
    assert!(servers.iter().all(|server| server.keys().is_empty()));
}

#[test]
#[ignore = "slow"]
fn balancer_of_two_servers_is_an_error() {
    if !may_own_servers() {
        return;
    }
    let builder = Server::builder()
        .direct()
        .config("user locker on >secret ~* +@all -info");
    let servers = [builder.clone().start(), builder.start()];
    let balancer = balancer(&servers);

    let text = error(&balancer.url(), SERVERS);
    for run_id in servers.iter().filter_map(|server| server.info("run_id")) {
        assert!(text.contains(&run_id), "{text}");
    }

    let without_info = format!("redis://locker:secret@{}", balancer.address());
    error(&without_info, SERVERS);
}

#[test]
fn search_has_at_most_four_connections_open() {
    let Some(servers) = own_servers(1) else {
        return;
    };

    for _ in 0..5 {
        let counts = count_connections(servers[0].address(), |address| {
            assert_no_error(&format!("redis://{address}"));
        });

        assert!(counts.total >= 10, "the search has not run: {counts:?}");
        assert!(counts.most_open <= 4, "{counts:?}");
    }
}

#[test]
fn server_with_several_addresses_is_not_split() {
    let Some(dns) = Dns::in_namespace() else {
        return;
    };
    let server = Server::start();
    let (host, relays) = one_name(&dns, [server.address(); 3]);

    assert_no_error(&format!("redis://{host}"));
    assert!(relays.iter().all(|relay| relay.connections() > 0));
}

#[test]
fn proxy_with_several_front_ends_is_not_split() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    // Some proxies reply to `INFO` themselves.
    let front_ends = ["run_id:a\r\n", "run_id:b\r\n"].map(|info| {
        FakeServer::in_front_of(&servers[0], move |words| {
            (words[0] == "INFO").then(|| bulk(info))
        })
    });
    let address = |front_end: &FakeServer| front_end.url().split('/').nth(2).unwrap().to_owned();
    let balancer = Relay::start(address(&front_ends[0]));
    balancer.add_target(address(&front_ends[1]));

    assert_no_error(&balancer.url());
}

#[test]
#[ignore = "slow"]
fn name_of_all_members_of_a_cluster_is_not_split() {
    let Some(dns) = Dns::in_namespace() else {
        return;
    };
    let cluster = Cluster::start();
    let (host, _relays) = one_name(&dns, cluster.shards().iter().map(|it| it.address()));

    assert_no_error(&format!("redis+cluster://{host}"));
}

#[test]
#[ignore = "slow"]
fn sentinels_that_monitor_their_own_pods_are_an_error() {
    if !may_own_servers() {
        return;
    }
    let servers = [(); 3].map(|()| Server::builder().direct().start());
    let sentinels = servers.each_ref().map(|server| sentinel_of(server, 2));
    let hosts = sentinels.each_ref().map(|it| it.address()).join(",");

    let text = error(&sentinel_url(&hosts), SENTINELS);
    for server in servers.iter().chain(&sentinels) {
        assert!(text.contains(server.address()), "{text}");
    }

    // A client that is given one sentinel sees no other primary.
    let text = error(&sentinel_url(sentinels[0].address()), SENTINELS);
    assert!(text.contains("quorum 2, and knows 0 of"), "{text}");
}

#[test]
fn sentinels_with_different_primaries_are_found_behind_one_host() {
    let Some(dns) = Dns::in_namespace() else {
        return;
    };
    let servers = [(); 2].map(|()| Server::builder().direct().start());
    let sentinels = servers.each_ref().map(|server| sentinel_of(server, 1));
    let (name, _relays) = one_name(&dns, sentinels.iter().map(|it| it.address()));
    let balancer = balancer(&sentinels);

    for host in [&name, balancer.address()] {
        let text = error(&sentinel_url(host), SENTINELS);
        for server in &servers {
            assert!(text.contains(server.address()), "{text}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn name_of_all_sentinels_is_not_split() {
    let Some(dns) = Dns::in_namespace() else {
        return;
    };
    let deployment = SentinelDeployment::builder().start();
    let sentinels = deployment.sentinels();
    let (name, _relays) = one_name(&dns, sentinels.iter().map(|it| it.address()));

    assert_no_error(&sentinel_url(&name));
    assert_no_error(&sentinel_url(balancer(sentinels).address()));
}

#[test]
fn single_sentinel_with_the_quorum_1_is_not_split() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().start();
    let sentinel = sentinel_of(&server, 1);

    assert_no_error(&sentinel_url(sentinel.address()));
}

#[test]
#[ignore = "slow"]
fn sentinel_that_is_reset_restricted_or_frozen_is_not_split() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::builder().start();
    let sentinel = deployment.sentinel();
    let send = |line: &str| {
        let words: Vec<_> = line.split(' ').collect();
        let mut connection = sentinel.connection();
        cmd(words[0])
            .arg(&words[1..])
            .exec(&mut connection)
            .unwrap();
    };

    send("SENTINEL RESET *");
    assert_no_error(&deployment.url());

    send("ACL SETUSER default -@all +hello +sentinel|master +sentinel|replicas");
    assert_no_error(&sentinel_url(sentinel.address()));

    sentinel.freeze();
    let watch = Stopwatch::start();
    assert_no_error(&deployment.url());
    assert!(
        watch.elapsed() < HANG_LIMIT / 2,
        "it waits for the sentinel"
    );
}

#[test]
#[ignore = "slow"]
fn failover_is_not_split() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::builder().start();
    let old = deployment.begin_failover(0);

    thread::scope(|scope| {
        let failover = scope.spawn(|| deployment.wait_for_another_primary(old));
        loop {
            let finished = check(&deployment.url());
            assert!(finished.stdout.contains("verdict"), "{finished:?}");
            assert!(!finished.stdout.contains(SENTINELS), "{finished:?}");
            if failover.is_finished() {
                break;
            }
        }
    });
}

fn check(url: &str) -> Finished {
    Finished::of(subcommand(&[], &["check", "--json"]).env("REDLOCK_NODES", url))
}

/// Returns the text of the error of this kind, which `redlock check` must find.
#[track_caller]
fn error(url: &str, kind: &str) -> String {
    let finished = check(url);
    assert_eq!(finished.code, 2, "{finished:?}");

    let report: Value = serde_json::from_str(&finished.stdout).unwrap();
    let findings = report["findings"].as_array().unwrap();
    let found = findings.iter().find(|finding| finding["kind"] == kind);
    assert!(
        found.is_some_and(|it| it["severity"] == "error"),
        "{report}"
    );
    found.unwrap()["what"].to_string()
}

#[track_caller]
fn assert_no_error(url: &str) {
    let finished = check(url);
    assert_matches!(finished.code, 0 | 1, "{finished:?}");
}

/// Gives a host name one address for each target. Returns it with its port.
fn one_name<'a>(dns: &Dns, targets: impl IntoIterator<Item = &'a str>) -> (String, Vec<Relay>) {
    let relays: Vec<_> = (1..)
        .zip(targets)
        .map(|(host, target)| Relay::start_at(&format!("127.0.0.{host}:6379"), target))
        .collect();
    dns.answer(DnsAnswer::Several(relays.len().try_into().unwrap()));
    (format!("{}:6379", Dns::HOST), relays)
}

fn balancer(servers: &[Server]) -> Relay {
    let relay = Relay::start(servers[0].address());
    for server in &servers[1..] {
        relay.add_target(server.address());
    }
    relay
}

fn sentinel_of(server: &Server, quorum: usize) -> Server {
    let service = SentinelDeployment::SERVICE;
    let port = server.port();
    let line = format!("sentinel monitor {service} 127.0.0.1 {port} {quorum}");
    Server::builder().sentinel().config(&line).start()
}

fn sentinel_url(hosts: &str) -> String {
    format!("redis+sentinel://{hosts}/{}", SentinelDeployment::SERVICE)
}

const SERVERS: &str = "several-servers";
const SENTINELS: &str = "split-sentinels";
