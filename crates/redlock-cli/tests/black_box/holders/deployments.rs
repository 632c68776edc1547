//! Tests of all subcommands on each kind of deployment.

use std::process::Command;

use redlock_tests::harness::{Cluster, Relay, SentinelDeployment, may_own_servers, unused_address};

use crate::support::{Finished, call, find_and_end_a_stuck_job, ms, shared, subcommand};

#[test]
fn on_one_node_and_on_three() {
    for count in [1, 3] {
        let (_nodes, urls) = shared(count);
        find_and_end_a_stuck_job(|words| subcommand(&urls, words));
    }
}

#[test]
#[ignore = "slow"]
fn with_one_node_down_and_one_far_away() {
    let (nodes, urls) = shared(2);
    let far = Relay::start(nodes[0].address());
    far.delay_replies(ms(30));
    let urls = [
        format!("redis://{}", unused_address()),
        far.url(),
        urls[1].clone(),
    ];
    find_and_end_a_stuck_job(|words| subcommand(&urls, words));
}

#[test]
#[ignore = "slow"]
fn on_sentinel_with_a_password() {
    if !may_own_servers() {
        return;
    }
    let servers = SentinelDeployment::start_with_passwords("sesame", "sesame");
    let sentinel = servers.sentinel().address();
    let on = |url: &str, words: &[&str]| {
        let mut command = subcommand(&[], words);
        command
            .env("REDLOCK_NODES", url)
            .env("REDLOCK_PASSWORD", "sesame");
        command
    };
    let url = format!(
        "redis+sentinel://{},{sentinel}/{}",
        unused_address(),
        SentinelDeployment::SERVICE
    );
    use_all_subcommands(|words| on(&url, words));
    Finished::of(&mut on(
        &url,
        &["run", "--resource", "r", "--replicas", "1", "--", "true"],
    ))
    .succeeded();
    Finished::of(&mut on(&format!("{url}2"), &["list"])).assert(69, "SENTINEL MASTERS");
    is_refused_with("redis+sentinel://", "r", |words| {
        on(&format!("redis://{sentinel}"), words)
    });
}

#[test]
#[ignore = "slow"]
fn sentinel_that_cannot_be_asked_is_reported_once_unless_replicas_confirm() {
    if !may_own_servers() {
        return;
    }
    let servers = SentinelDeployment::builder().start();
    let url = [format!(
        "redis+sentinel://{}/{}",
        servers.sentinel().address(),
        SentinelDeployment::SERVICE
    )];
    let stopped = &servers.sentinels()[1];
    stopped.kill();
    let quiet = call(&url, &["run", "--resource", "r", "--", "true"]);
    assert_eq!(quiet.stderr, "");
    quiet.succeeded();
    let checked = call(&url, &["check"]);
    assert!(
        checked.stdout.contains(stopped.address()),
        "{}",
        checked.stdout
    );

    let primary = &mut servers.servers()[0].connection();
    redis::cmd("ACL")
        .arg(&["SETUSER", "default", "-wait"])
        .exec(primary)
        .unwrap();
    let finished = call(&url, &["run", "--resource", "r", "--", "sleep", "1.5"]);
    finished.assert(
        0,
        &format!("sentinel {}: connection refused", stopped.address()),
    );
    assert!(
        finished.stderr.contains("needs +wait"),
        "{}",
        finished.stderr
    );
    assert_eq!(
        finished.stderr.matches("cannot ask all sentinels").count(),
        1,
        "{}",
        finished.stderr
    );
}

#[test]
#[ignore = "slow"]
fn on_a_cluster() {
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::start();
    let shards = cluster.shards();
    let url = [format!(
        "redis+cluster://{},{}",
        shards[0].address(),
        shards[1].address()
    )];
    use_all_subcommands(|words| subcommand(&url, words));
    call(
        &url,
        &["run", "--resource", "a", "--resource", "b", "--", "true"],
    )
    .assert(64, "the same {tag}");

    assert_eq!(
        ["b", "c", "a"].map(|name| cluster.shard_of(name)),
        [0, 1, 2]
    );
    is_refused_with("redis+cluster://", "a", |words| {
        subcommand(&cluster.urls()[..1], words)
    });
    for name in ["a", "b", "c"] {
        call(&url, &["acquire", "--resource", name, "--ttl", "10m"]).succeeded();
    }
    assert_eq!(
        call(&url, &["list", "--json"]).succeeded().lines().count(),
        3
    );
    shards[2].kill();
    call(&url, &["list"]).assert(69, "the list is not complete");
}

fn use_all_subcommands(redlock: impl Fn(&[&str]) -> Command) {
    find_and_end_a_stuck_job(&redlock);
    let call = |words: &[&str]| Finished::of(&mut redlock(words));
    call(&["fence", "--key", "{a}:fence", "--raise", "--to", "41"]).succeeded();
    let fenced = call(&[
        "run",
        "--resource",
        "a",
        "--fence",
        "{a}:fence",
        "--fence-by-clock=false",
        "--",
        "printenv",
        "REDLOCK_FENCING_TOKEN",
    ]);
    assert_eq!(fenced.succeeded(), "42\n");
    call(&["bench", "--cycles", "1"]).assert(0, "ratio");
    call(&["check", "--restart-guard", "0"]).assert(1, "forgets");
}

/// Checks that each subcommand names the scheme to use.
fn is_refused_with(scheme: &str, key: &str, redlock: impl Fn(&[&str]) -> Command) {
    for (words, code) in [
        (&["run", "--resource", key, "--", "true"][..], 69),
        (&["status", "--resource", key], 69),
        (&["release", "--force", "--resource", key], 69),
        (&["fence", "--key", key], 69),
        (&["list"], 69),
        (&["check"], 2),
    ] {
        Finished::of(&mut redlock(words)).assert(code, scheme);
    }
}
