//! Tests with the rights that the documentation names.

use redlock_tests::harness::{Capabilities, Server, may_own_servers, report_not_run};
use redlock_tokio::{Config, Manager};

use crate::support::{Finished, find_and_end_a_stuck_job, ms, run_script, subcommand};

#[test]
#[ignore = "slow"]
fn documented_rights_are_sufficient_and_missing_ones_are_named() {
    if !may_own_servers() {
        return;
    }
    let line = redlock_tests::manual::user_line("locker");
    let server = Server::builder()
        .config(&format!("{line} ~cli:*\n"))
        .start();
    let redlock = |words: &[&str]| {
        let mut command = subcommand(&[format!("redis://locker@{}", server.address())], words);
        command.env("REDLOCK_PASSWORD", "PASSWORD");
        command
    };
    let call = |words: &[&str]| Finished::of(&mut redlock(words));
    let change = |rules: &[&str]| {
        redis::cmd("ACL")
            .arg("SETUSER")
            .arg("locker")
            .arg(rules)
            .exec(&mut server.connection())
            .unwrap();
    };
    server.set("lock:endless", "1");
    server.set("other", "1");
    call(&["run", "--resource", "lock:endless", "--", "true"]).assert(75, "never expires");
    call(&["list"]).assert(69, "SCAN");
    change(&["+scan", "+getrange"]);
    call(&["list"]).assert(69, "--prefix");
    find_and_end_a_stuck_job(redlock);

    change(&["-pttl"]);
    call(&["run", "--resource", "lock:endless", "--", "true"]).assert(75, "may never expire");
    server.set_px("lock:held", &"a".repeat(40), ms(600_000));
    call(&["status", "--resource", "lock:held"]).assert(0, "locked by aaaaaaaa…");
    let quiet = call(&["run", "--resource", "lock:held", "--", "true"]);
    assert_eq!((quiet.code, quiet.stderr.as_str()), (75, ""));
}

#[tokio::test]
async fn release_needs_no_script_if_the_user_may_delete_without_one_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let line = redlock_tests::manual::user_line("locker");
    let server = Server::builder().direct().config(&line).start();
    let capabilities = Capabilities::detect(&server);
    let has_native_delete = capabilities.delex || capabilities.delifeq;

    for (login, is_native) in [("locker:PASSWORD@", false), ("", has_native_delete)] {
        let admin = &mut server.connection();
        redis::cmd("CONFIG").arg("RESETSTAT").exec(admin).unwrap();

        let url = format!("redis://{login}{}", server.address());
        let config = Config::builder().operation_timeout(ms(5_000));
        let manager = Manager::single(url, config.build().unwrap()).unwrap();
        for _ in 0..5 {
            let lease = manager.lock("lock:a").acquire().await.unwrap();
            lease.release().await.unwrap();
            assert_eq!(server.get("lock:a"), None);
        }

        let stats: String = redis::cmd("INFO").arg("commandstats").query(admin).unwrap();
        let native_calls = ["cmdstat_delex:calls=3,", "cmdstat_delifeq:calls=3,"];
        let has_native_calls = native_calls.iter().any(|calls| stats.contains(calls));
        assert_eq!(has_native_calls, is_native, "{login}: {stats}");

        let refusals: Vec<redis::Value> = redis::cmd("ACL").arg("LOG").query(admin).unwrap();
        assert_eq!(refusals, []);
    }
}

#[test]
#[ignore = "slow"]
fn loss_names_the_permission_that_renewals_lack_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().start();
    let capabilities = Capabilities::detect(&server);
    if capabilities.can_extend_without_scripts() {
        return report_not_run("this server renews with the permission that acquires need");
    }

    // Only a server with `DELEX` grants leases to a user without scripts, and cannot renew them.
    let (rights, expected) = if capabilities.delex {
        ("+@read +@write", "no permissions to run the 'eval' command")
    } else {
        ("+@all -pexpire", "ACL permissions")
    };
    let rights: Vec<_> = rights.split(' ').collect();
    redis::cmd("ACL")
        .arg(&["SETUSER", "locker", "on", ">PASSWORD", "~*"])
        .arg(rights)
        .exec(&mut server.connection())
        .unwrap();

    let urls = [format!("redis://locker@{}", server.address())];
    let mut command = run_script(&urls, "r", &["--ttl", "3s", "--renew", "100ms"], "sleep 60");
    let finished = Finished::of(command.env("REDLOCK_PASSWORD", "PASSWORD"));

    finished.assert(76, "is lost");
    let loss = finished
        .stderr
        .lines()
        .find(|line| line.contains("is lost"));
    assert!(loss.unwrap().contains(expected), "{finished:?}");
}

/// Newer servers have a command that compares and deletes. `cargo xtask check` runs this on Valkey too.
#[test]
fn leases_are_released_without_scripts_if_the_server_can_compare_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder()
        .direct()
        .config("user locker on >PASSWORD ~* +@all -@scripting\n")
        .start();
    let capabilities = Capabilities::detect(&server);
    let call = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        let mut command = subcommand(&[format!("redis://locker@{}", server.address())], &words);
        Finished::of(command.env("REDLOCK_PASSWORD", "PASSWORD"))
    };
    let (token, ticket) = ("a".repeat(40), format!("ticket-{}", "a".repeat(40)));
    for option in ["--force".to_owned(), format!("--token {ticket}")] {
        server.set_px("r", &token, ms(600_000));
        let finished = call(&format!("release --resource r {option}"));
        if capabilities.delifeq || capabilities.delex {
            finished.assert(0, "is released");
            assert_eq!(server.get("r"), None);
        } else {
            finished.assert(69, "'eval'");
        }
    }
    if !capabilities.can_extend_without_scripts() {
        return;
    }
    let ticket = call("acquire --resource r --ttl 10m --label build").succeeded();
    call("list").assert(0, "build");
    call(&format!("release --resource r --token {ticket}")).assert(0, "is released");

    // The rights that docs/operations.md gives for this server have no `GET`.
    let rights = ["SETUSER", "locker", "-@all", "+set", "+delifeq"];
    redis::cmd("ACL")
        .arg(&rights)
        .exec(&mut server.connection())
        .unwrap();
    let second = call("acquire --resource r --ttl 10m").succeeded();
    call(&format!("release --resource r --token {ticket}")).assert(69, "'get'");
    call(&format!("release --resource r --token {second}")).assert(0, "is released");
    assert_eq!(server.keys(), [""; 0]);
}
