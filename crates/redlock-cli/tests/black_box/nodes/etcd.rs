//! Tests of the subcommands that can use etcd.

use redlock_tests::harness::{EtcdCluster, unused_address};

use crate::support::{
    Finished, call, find_and_end_a_stuck_job, node_options, redlock, run_script, unhurried,
};

#[test]
fn etcd_is_used_by_all_subcommands_but_fence_and_bench() {
    let servers = EtcdCluster::start(3);
    let members =
        servers.urls().iter().map(|url| url.trim_start_matches("http://").to_owned()).collect::<Vec<_>>();
    let urls = [format!("etcd://{}", members.join(","))];
    let subcommand = |words: &[&str]| {
        let mut command = redlock();
        command.arg(words[0]).args(node_options(&urls)).args(unhurried(&[])).args(&words[1..]);
        Finished::of(&mut command)
    };
    let status = || subcommand(&["status", "--resource", "nightly"]).stdout;
    assert_eq!(status(), "nightly is free\n");

    let options = format!("{} status --node {} --resource nightly", env!("CARGO_BIN_EXE_redlock"), urls[0]);
    let script = format!("{options}; echo token $REDLOCK_FENCING_TOKEN");
    let finished = Finished::of(&mut run_script(&urls, "nightly", &[], &script));
    assert_eq!(finished.code, 0, "{}", finished.stderr);
    assert!(finished.stdout.contains("nightly is locked by"), "{}", finished.stdout);
    let token = finished.stdout.lines().last().and_then(|line| line.strip_prefix("token "));
    assert!(token.is_some_and(|token| token.parse::<u64>().is_ok()), "{}", finished.stdout);
    assert_eq!(status(), "nightly is free\n");

    let check = subcommand(&["check"]);
    // The server may have a version with a known problem, which is a warning.
    assert!(check.code <= 1, "{}", check.stdout);
    // With several members, a slow delete is sent twice, and its result may stay unknown.
    let member = [format!("etcd://{}", members[0])];
    find_and_end_a_stuck_job(|words| crate::support::subcommand(&member, words));

    servers.ctl(&["put", "settings", "{}"]);
    subcommand(&["release", "--force", "--resource", "settings"]).assert(1, "no lock of redlock");
    subcommand(&["run", "--resource", "a", "--resource", "b", "--any", "--", "true"]).succeeded();
    for words in [
        &["run", "--resource", "a", "--resource", "b", "--", "true"][..],
        &["run", "--resource", "a", "--replicas", "1", "--", "true"],
        &["fence", "--key", "k"],
        &["bench"],
    ] {
        subcommand(words).assert(64, "etcd");
    }
}

#[test]
fn etcd_that_is_down_is_not_called_redis() {
    let urls = [format!("etcd://{}", unused_address())];
    for line in [
        "run --timeout 200ms --resource r -- true",
        "status --timeout 200ms --resource r",
        "list --timeout 200ms",
    ] {
        let finished = call(&urls, &line.split(' ').collect::<Vec<_>>());
        finished.assert(69, "etcd at 127.0.0.1:");
        assert!(!format!("{finished:?}").contains("Redis"), "{finished:?}");
    }
}
