//! Tests with the rights that the documentation names.

use redlock_tests::harness::{Server, may_own_servers};

use crate::support::{Finished, find_and_end_a_stuck_job, ms, subcommand};

#[test]
fn documented_rights_are_sufficient_and_missing_ones_are_named() {
    if !may_own_servers() {
        return;
    }
    let page = include_str!("../../../../../docs/operations.md");
    let line = page.lines().find(|line| line.starts_with("user locker ")).unwrap();
    let server = Server::builder().config(&format!("{line} ~cli:*\n")).start();
    let redlock = |words: &[&str]| {
        let mut command = subcommand(&[format!("redis://locker@{}", server.address())], words);
        command.env("REDLOCK_PASSWORD", "PASSWORD");
        command
    };
    let call = |words: &[&str]| Finished::of(&mut redlock(words));
    let change = |rules: &[&str]| {
        redis::cmd("ACL").arg("SETUSER").arg("locker").arg(rules).exec(&mut server.connection()).unwrap();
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
