//! Tests of `redlock check`.

use redlock_tests::harness::{
    Capabilities, Cluster, HANG_LIMIT, Relay, SentinelDeployment, Server, may_own_servers,
    may_shift_clocks, own_servers, report_not_run, unused_address, wait_until,
};
use redlock_tests::manual::{block, code_blocks, locker};
use serde_json::Value;

use crate::support::{Finished, node_options, redlock, unhurried, urls};

fn check(urls: &[String], options: &[&str]) -> Finished {
    let mut command = redlock();
    command
        .arg("check")
        .args(node_options(urls))
        .args(unhurried(options))
        .args(options);
    Finished::of(&mut command)
}

fn durable() -> Server {
    Server::builder().appendonly(true).start()
}

/// A ttl so short that a server is old enough for it 2 s after its start. Uptime is reported in whole seconds.
const OLD_ENOUGH: &[&str] = &["--ttl", "100ms"];

#[test]
#[ignore = "slow"]
fn nodes_without_problems_exit_with_0() {
    if !may_own_servers() {
        return;
    }
    let nodes = [durable(), durable(), durable()];
    std::thread::sleep(crate::support::ms(2_200));
    let finished = check(&urls(&nodes), OLD_ENOUGH);
    assert_eq!(
        (finished.code, finished.stdout.as_str()),
        (0, "all 3 nodes are sound\n"),
        "{finished:?}"
    );
    let alone = check(&urls(&nodes[..1]), OLD_ENOUGH);
    assert_eq!(
        (alone.code, alone.stdout.as_str()),
        (0, "the node is sound\n"),
        "{alone:?}"
    );
}

#[test]
fn a_recent_start_of_a_sound_node_is_only_noted() {
    if !may_own_servers() {
        return;
    }
    let nodes = [durable()];
    check(&urls(&nodes), &["--ttl", "1h"]).assert(0, "the node is sound\nnote: node ");
    let report: Value =
        serde_json::from_str(&check(&urls(&nodes), &["--ttl", "1h", "--json"]).succeeded())
            .unwrap();
    assert!(
        report["verdict"] == "sound" && report["findings"][0]["kind"] == "young",
        "{report}"
    );
}

#[test]
#[ignore = "slow"]
fn slow_node_is_named_in_a_note() {
    if !may_own_servers() {
        return;
    }
    let nodes = [durable(), durable(), durable()];
    let relay = Relay::start(nodes[1].address());
    relay.delay_replies(crate::support::ms(300));

    let checked = check(&[nodes[0].url(), relay.url(), nodes[2].url()], &[]);

    let note = format!("note: node {}: is slow: it replies in", relay.address());
    checked.assert(0, &note);
    assert_eq!(checked.stdout.matches("is slow").count(), 1, "{checked:?}");
}

/// Runs `redlock check` as the manual's user.
fn check_as_locker(url: &str, options: &[&str]) -> Finished {
    let url = url.replacen("://", "://locker@", 1);
    let mut command = redlock();
    command.args(["check", "--node", &url, "--key-prefix", "lock:"]);
    command.args(unhurried(options)).args(options);
    Finished::of(command.env("REDLOCK_PASSWORD", "secret"))
}

#[test]
fn fencing_check_notes_that_it_cannot_read_appendfsync() {
    if !may_own_servers() {
        return;
    }
    let user = locker("secret", &["+client", "+role", "+time"]);
    let server = Server::builder()
        .direct()
        .appendonly(true)
        .config(&user)
        .start();
    server.config_set("appendfsync", "everysec");
    let url = format!("redis://{}", server.address());

    check_as_locker(&url, &["--fencing"]).assert(0, "is not checked for appendfsync");
    let unasked = check_as_locker(&url, &[]).succeeded();
    assert!(!unasked.contains("is not checked"), "{unasked}");

    let mut grant = redis::cmd("ACL");
    grant.arg(&["SETUSER", "locker", "+config|get"]);
    grant.exec(&mut server.connection()).unwrap();
    let read = check_as_locker(&url, &["--fencing"]);
    read.assert(0, "appendfsync everysec");
    assert!(!read.stdout.contains("is not checked"), "{read:?}");
}

#[test]
#[ignore = "slow"]
fn check_of_a_cluster_notes_that_it_cannot_read_the_times_of_a_failover() {
    if !may_own_servers() {
        return;
    }
    let user = locker("secret", &["+client", "+role", "+cluster", "+time"]);
    let cluster = Cluster::with_replicas_for("lock:", 1, |server| server.config(&user));

    let checked = check_as_locker(&cluster.url(), &["--ttl", "2m"]);
    checked.assert(0, "is not checked for cluster-node-timeout,");

    let with_replicas = check_as_locker(&cluster.url(), &["--ttl", "2m", "--replicas", "1"]);
    let both = "is not checked for repl-diskless-sync-delay and cluster-node-timeout";
    assert!(with_replicas.stdout.contains(both), "{with_replicas:?}");
}

#[test]
fn a_node_without_persistence_is_a_warning_if_the_guard_is_off() {
    let Some(nodes) = own_servers(1) else { return };
    let finished = check(&urls(&nodes), &["--restart-guard", "0"]);
    assert_eq!(
        (finished.code, finished.stderr.as_str()),
        (1, ""),
        "{finished:?}"
    );
    assert!(
        finished.stdout.starts_with("warning: node 127.0.0.1:"),
        "{finished:?}"
    );
    finished.assert(
        1,
        "forgets all locks when it restarts; leave out --restart-guard 0",
    );
    assert!(!finished.stdout.contains('\u{1b}'), "{finished:?}");
}

/// Redis takes its uptime from the wall clock, so this shift ends each restart guard.
const AGE_MS: i64 = 200_000;

/// Returns the options of the `redlock check` that a section of the manual prints.
fn printed_options(heading: &str) -> Vec<&'static str> {
    block(heading).split(' ').skip(2).collect()
}

#[test]
fn advice_for_a_default_redis_ends_with_0_and_all_keys() {
    if !may_shift_clocks() {
        return;
    }
    let nodes = [Server::builder()
        .configured_by_file("default", "any")
        .clock()
        .start()];
    let urls = [format!("redis://{}", nodes[0].address())];
    nodes[0].set("session:1", "data");
    let options = printed_options("An existing Redis");

    let checked = check(&urls, &options);
    checked.assert(0, "holders set their keys again");
    assert!(!checked.stdout.contains("--restart-guard"), "{checked:?}");
    check(&urls, &["--fencing"]).assert(0, "tokens still increase");

    nodes[0].shut_down();
    nodes[0].restart();
    nodes[0].shift_clock(AGE_MS);
    let long_guard = check(&urls, &["--restart-guard", "35s"]);
    long_guard.assert(0, "the restart guard prevents a second holder");
    assert_eq!(nodes[0].keys(), ["session:1"]);
}

#[test]
fn advice_for_a_managed_redis_ends_with_0() {
    if !may_shift_clocks() {
        return;
    }
    let settings = "rename-command CONFIG ''\nmaxmemory 100mb\nmaxmemory-policy volatile-lru";
    let cache = [(); 2].map(|()| Server::builder().direct().config(settings).clock().start());
    cache[0].shift_clock(AGE_MS);
    cache[1].follow(&cache[0]);
    cache[0].wait_for_confirmation(1);

    let checked = check(&urls(&cache[..1]), &printed_options("A managed Redis"));
    checked.assert(0, "a separate Redis");
    assert!(!checked.stdout.contains("--replicas"), "{checked:?}");
}

#[test]
fn cache_is_a_warning_once_it_has_evicted_and_an_error_while_it_is_full() {
    if !may_own_servers() {
        return;
    }
    let settings = "maxmemory 1gb\nmaxmemory-policy volatile-lru";
    let nodes = [Server::builder().direct().config(settings).start()];
    let (cache, urls) = (&nodes[0], urls(&nodes));
    check(&urls, &[]).assert(0, "may evict locks");
    check(&urls, &["--allow-eviction"]).assert(1, "may evict locks");

    let mut ballast = redis::cmd("SETRANGE");
    ballast.arg("ballast").arg(58 << 20).arg("x");
    ballast.exec(&mut cache.connection()).unwrap();
    cache.set_px("page", "", HANG_LIMIT);
    cache.config_set("maxmemory", "1");
    wait_until("the page is evicted", HANG_LIMIT, || {
        cache.get("page").is_none()
    });

    let used: u64 = cache.info("used_memory").unwrap().parse().unwrap();
    cache.config_set("maxmemory", &(used + used / 20).to_string());
    check(&urls, &[]).assert(2, "the server is evicting keys");

    cache.config_set("maxmemory", "1gb");
    check(&urls, &[]).assert(1, "has evicted keys (evicted_keys 1)");
}

#[test]
fn removed_command_is_named() {
    if !may_own_servers() {
        return;
    }
    for command in ["PEXPIRE", "DEL"] {
        let server = Server::builder().direct();
        let nodes = [server
            .config(&format!("rename-command {command} ''"))
            .start()];
        let capabilities = Capabilities::detect(&nodes[0]);
        if capabilities.delex || capabilities.delifeq {
            return report_not_run("this server has commands in place of the scripts");
        }

        check(&urls(&nodes), &[]).assert(2, &format!("the server lacks {command})"));
    }
}

#[test]
#[ignore = "slow"]
fn command_of_the_checklist_passes_for_its_user() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::builder()
        .with_default_timeouts()
        .start();
    deployment.servers()[0].wait_for_confirmation(2);
    for (servers, heading) in [
        (deployment.all_servers(), "ACL permissions"),
        (deployment.sentinels(), "Permissions for Sentinel"),
    ] {
        for line in block(heading).lines() {
            let mut command = redis::Cmd::new();
            command.arg(line.split(' ').collect::<Vec<_>>());
            for server in servers {
                command.exec(&mut server.connection()).unwrap();
            }
        }
    }

    let page = include_str!("../../../../../docs/checklist.md");
    let (_, line) = code_blocks(page).next().unwrap();
    let mut line = line.to_owned();
    for (letter, sentinel) in ('a'..).zip(deployment.sentinels()) {
        line = line.replace(&format!("sentinel-{letter}:26379"), sentinel.address());
    }

    let (variable, arguments) = line.split_once(" redlock ").unwrap();
    let (name, password) = variable.split_once('=').unwrap();
    let mut command = redlock();
    command
        .args(arguments.split_whitespace())
        .env(name, password);
    Finished::of(&mut command).assert(0, "the node is sound");
}

#[test]
fn replicas_and_duplicate_servers_are_errors() {
    if !may_own_servers() {
        return;
    }
    let primary = durable();
    let replica = durable();
    replica.follow(&primary);
    let other = durable();
    let urls = [
        primary.url(),
        format!("redis://localhost:{}/", primary.port()),
        replica.url(),
        format!("redis://{}/", unused_address()),
        other.url(),
    ];
    let finished = check(&urls, &["--json"]);
    assert_eq!(finished.code, 2, "{finished:?}");
    let report: Value = serde_json::from_str(&finished.stdout).unwrap();
    assert_eq!(report["verdict"], "errors");
    let findings = report["findings"].as_array().unwrap();
    // One unreachable node of five is a warning: four are enough for a quorum.
    for (kind, severity, count) in [
        ("same-server", "error", 2),
        ("replica", "error", 1),
        ("unreachable", "warning", 1),
    ] {
        let nodes: usize = findings
            .iter()
            .filter(|finding| finding["kind"] == kind && finding["severity"] == severity)
            .map(|finding| finding["nodes"].as_array().unwrap().len())
            .sum();
        assert_eq!(nodes, count, "{kind}: {findings:?}");
    }
    assert!(
        findings
            .iter()
            .all(|finding| !finding["remedy"].as_str().unwrap().is_empty())
    );
    assert_eq!(report["nodes"][2]["role"], "replica");
    assert!(
        report["nodes"][3]["error"]
            .as_str()
            .unwrap()
            .contains("refused"),
        "{report}"
    );

    let alone = check(&[format!("redis://{}/", unused_address())], &[]);
    assert_eq!(alone.code, 2, "{alone:?}");
    assert!(
        alone.stdout.starts_with("error: node 127.0.0.1:"),
        "{alone:?}"
    );
}

#[test]
fn the_key_prefix_allows_a_test_lease_for_a_restricted_user() {
    if !may_own_servers() {
        return;
    }
    let user = "user locker on >hunter2 ~lock:* +@all\n";
    let server = Server::builder().appendonly(true).config(user).start();
    let check = |options: &[&str]| {
        let mut command = redlock();
        command.arg("check").args([
            "--node",
            &format!("redis://locker@{}", server.address()),
            "--json",
        ]);
        let finished = Finished::of(command.args(options).env("REDLOCK_PASSWORD", "hunter2"));
        let report: Value = serde_json::from_str(&finished.stdout).unwrap();
        let kinds = report["findings"]
            .as_array()
            .unwrap()
            .iter()
            .map(|finding| finding["kind"].to_string());
        (finished.code, kinds.collect::<Vec<_>>())
    };
    assert_eq!(
        check(&[]),
        (1, vec!["\"untried\"".to_owned(), "\"young\"".to_owned()])
    );
    for options in [
        &["--key-prefix", "lock:"][..],
        &["--key-prefix", "lock:", "--fencing"],
    ] {
        assert_eq!(check(options), (0, vec!["\"young\"".to_owned()]));
    }
    assert_eq!(server.keys(), [""; 0]);
}

#[test]
#[cfg(target_os = "linux")]
fn colours_appear_only_on_a_terminal_and_without_no_color() {
    let Some(nodes) = own_servers(1) else { return };
    let mut command = redlock();
    command.arg("check").args(node_options(&urls(&nodes)));
    command.args(["--restart-guard", "0"]);
    let mut session = crate::support::Pty::start(&command);
    session.expect("\u{1b}[1;33mwarning\u{1b}[0m: node");
    assert_eq!(session.finish(), 1);
    let mut session = crate::support::Pty::start(command.env("NO_COLOR", "1"));
    session.expect("warning: node");
    assert_eq!(session.finish(), 1);
}
