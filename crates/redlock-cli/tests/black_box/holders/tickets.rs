//! Tests of `redlock acquire` and `redlock release --token`.

use redlock_tests::harness::{
    HANG_LIMIT, SentinelDeployment, may_own_servers, unique, unused_address, wait_until,
};

use crate::support::{Finished, Running, call, is_anywhere, run, shared, subcommand};

#[test]
fn a_ticket_ends_only_its_own_lease() {
    for count in [1, 3] {
        let ((nodes, urls), resource) = (shared(count), unique("cli:ticket"));
        let acquire =
            |label| call(&urls, &["acquire", "--resource", &resource, "--ttl", "10m", "--label", label]);
        let release = |urls: &[String], ticket: &str| {
            Finished::of(
                subcommand(urls, &["release", "--resource", &resource]).env("REDLOCK_TICKET", ticket),
            )
        };
        let first = acquire("build 1").succeeded();
        let refused = acquire("build 2");
        refused.assert(75, "(build 1)");
        release(&urls, &refused.stdout).assert(64, "empty");
        release(&urls, first.trim_start_matches("ticket-")).assert(64, "token");
        release(&urls, &format!("'{}'", first.trim())).assert(64, "quotation marks");
        release(&[format!("redis://{}", unused_address())], &first).assert(69, "was not released");
        release(&urls, &first).assert(0, "is released");
        release(&urls, &first).assert(76, "is free");

        let second = acquire("build 2").succeeded();
        release(&urls, &first).assert(76, "(build 2)");
        release(&urls, &second).assert(0, "is released");
        assert!(nodes.iter().filter(|node| node.get(&resource).is_some()).count() <= count / 2);
    }
}

#[test]
fn a_ticket_that_only_a_minority_has_is_lost() {
    let ((nodes, urls), resource) = (shared(3), unique("cli:minority"));
    let ticket = call(&urls[..1], &["acquire", "--resource", &resource, "--ttl", "10m"]).succeeded();
    call(&urls, &["release", "--resource", &resource, "--token", &ticket]).assert(76, "had ended before");
    assert!(!is_anywhere(&resource, &nodes));
}

#[test]
fn a_release_and_a_job_wait_for_the_end_of_a_planned_failover() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::start();
    let (urls, new) = ([deployment.url()], &deployment.servers()[1]);
    let ticket = call(&urls, &["acquire", "--resource", "deploy", "--ttl", "10m"]).succeeded();
    wait_until("the replica has the key", HANG_LIMIT, || new.get("deploy").is_some());
    deployment.begin_failover(0);
    wait_until("the replica is promoted", HANG_LIMIT, || deployment.is_primary(1));
    let mut job = Running::start(run(&urls, "job", &["--fence", "job:fence"]).arg("true"));
    call(&urls, &["release", "--resource", "deploy", "--token", &ticket]).assert(0, "is released");
    assert_eq!(job.finish().code, 0);
    assert_eq!(new.keys(), ["job:fence"]);
}

#[test]
fn one_of_64_clients_gets_a_ticket() {
    let ((nodes, urls), resource) = (shared(1), unique("cli:crowd"));
    let mut acquire =
        subcommand(&urls, &["acquire", "--resource", &resource, "--ttl", "10m", "--label", "x"]);
    let clients = [(); 64].map(|()| Running::start(&mut acquire));
    let mut codes = clients.map(|mut client| client.finish().code);
    codes.sort_unstable();
    assert_eq!((codes[0], &codes[1..]), (0, &[75; 63][..]));
    assert!(nodes[0].del(&resource));
}

#[test]
#[cfg(target_os = "linux")]
fn a_ticket_that_cannot_be_written_leaves_no_lease() {
    let ((nodes, urls), resource) = (shared(1), unique("cli:full"));
    let mut acquire = subcommand(&urls, &["acquire", "--resource", &resource, "--ttl", "10m"]);
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    Finished::of(acquire.stdout(full)).assert(70, "cannot be written");
    assert!(!is_anywhere(&resource, &nodes));
}
