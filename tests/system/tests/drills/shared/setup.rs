//! The setup of a server: persistence, the restart guard, and users.

use std::collections::BTreeMap;
use std::time::Duration;

use redis::Value;
use redlock_blocking::topology::FindingKind;
use redlock_blocking::{Error, Lock, Manager, Renewal};
use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers, wait_until};
use redlock_tests::manual::{block, code_blocks, locker, section, steps};

use super::neighbour::{Neighbour, OLD_KEYS};
use super::{PASSWORD, restart, start};
use crate::access::run;
use crate::form;

#[test]
fn new_redis_keeps_all_writes_in_a_crash() {
    if !may_own_servers() {
        return;
    }
    let server = start(
        "default",
        &block("A new Redis for locks").replace("PASSWORD", PASSWORD),
    );
    let neighbour = Neighbour::start("default", &[&server]);

    assert!(excludes_across(&server.url(), || server.restart()));
    neighbour.assert_unharmed(&server);
}

#[test]
fn restart_guard_delays_only_leases() {
    if !may_own_servers() {
        return;
    }
    let server = start("default", WITH_PASSWORD);
    let neighbour = Neighbour::start("default", &[&server]);
    let config = form::patient()
        .ttl(Duration::from_secs(4))
        .auto_renew(Renewal::Off)
        .operation_timeout(Duration::from_secs(2))
        .restart_guard(Duration::from_secs(5));
    let acquire = || {
        let manager = Manager::single(server.url(), config.clone().build().unwrap()).unwrap();
        let lease = manager.lock("lock:a").acquire_within(HANG_LIMIT).unwrap();
        (manager, lease)
    };

    let (_manager, first) = acquire();
    // This stands for a lock that is newer than the last snapshot.
    server.del("lock:a");
    restart(&server);
    neighbour.assert_unharmed(&server);

    let _second = acquire();
    assert!(!first.is_valid());
}

#[test]
fn steps_for_the_aof_keep_all_keys() {
    if !may_own_servers() {
        return;
    }
    let [dry_run, get_user, turn_on, info, save] = steps("Turn on the append-only file");
    let [primary, replica] = [(); 2].map(|()| start("default", WITH_PASSWORD));
    let neighbour = Neighbour::start("default", &[&primary]);
    replica.follow(&primary);

    for server in [&replica, &primary] {
        if !is_redis_6(server) {
            assert_eq!(run::<String>(server, dry_run), "OK");
            let user: BTreeMap<String, Value> = run(server, get_user);
            assert_eq!(user["commands"], Value::BulkString("+@all".into()));
            assert_eq!(user["keys"], Value::BulkString("~*".into()));
        }
        run::<()>(server, turn_on);
        wait_until("the file is written", HANG_LIMIT, || {
            let info: String = run(server, info);
            let done = [
                "aof_enabled:1",
                "aof_rewrite_in_progress:0",
                "aof_rewrite_scheduled:0",
                "aof_last_bgrewrite_status:ok",
            ];
            done.iter().all(|field| info.contains(field))
        });
        run::<()>(server, save);
    }
    neighbour.await_writes();

    assert!(excludes_across(&primary.url(), || {
        for server in [&replica, &primary] {
            restart(server);
            assert_eq!(server.info("aof_enabled").unwrap(), "1");
        }
    }));
    neighbour.assert_unharmed(&primary);
}

#[test]
fn control_with_appendonly_in_the_file_loses_all_keys() {
    if !may_own_servers() {
        return;
    }
    let server = start("default", WITH_PASSWORD);
    let neighbour = Neighbour::start("default", &[&server]);

    server.append_config("appendonly yes");

    assert!(!excludes_across(&server.url(), || restart(&server)));
    assert_eq!(neighbour.finish(&server).lost_keys, OLD_KEYS);
}

#[test]
fn steps_for_the_user_keep_the_password_with_and_without_an_acl_file() {
    if !may_own_servers() {
        return;
    }
    let with_acl_file = Server::builder()
        .configured_by_file("default", PASSWORD)
        .config("aclfile users.acl")
        .file("users.acl", "user default on >operator ~* &* +@all\n");

    for server in [start("default", WITH_PASSWORD), with_acl_file.start()] {
        let neighbour = Neighbour::start("default", &[&server]);

        for line in block("ACL permissions").lines() {
            run::<()>(&server, line);
        }
        save_users(&server);

        let url = format!("redis://locker:PASSWORD@{}", server.address());
        assert!(excludes_across(&url, || restart(&server)));
        neighbour.assert_unharmed(&server);
    }
}

#[test]
fn control_with_a_new_acl_file_removes_the_password() {
    if !may_own_servers() {
        return;
    }
    let server = start("default", WITH_PASSWORD);
    let neighbour = Neighbour::start("default", &[&server]);

    server.write_file("users.acl", &locker("PASSWORD", &[]));
    server.append_config("aclfile users.acl");
    restart(&server);

    assert!(neighbour.finish(&server).needs_no_password);
}

#[test]
fn steps_for_a_disabled_default_user_keep_transactions() {
    if !may_own_servers() {
        return;
    }
    let server = start("app", DEFAULT_OFF);
    let neighbour = Neighbour::start("app", &[&server]);

    run::<()>(&server, block("A restricted user default"));
    save_users(&server);

    assert!(!is_reported(&server));
    assert!(excludes_across(&server.url(), || restart(&server)));
    neighbour.assert_unharmed(&server);
}

#[test]
fn line_for_a_disabled_default_user_keeps_transactions() {
    if !may_own_servers() {
        return;
    }
    let mut blocks = code_blocks(section("A restricted user default"));
    let (_, line) = blocks.nth(1).unwrap();
    let server = start("app", &DEFAULT_OFF.replace("user default off\n", line));
    let neighbour = Neighbour::start("app", &[&server]);

    assert!(!is_reported(&server));
    assert!(excludes_across(&server.url(), || restart(&server)));
    neighbour.assert_unharmed(&server);
}

#[test]
fn control_with_a_disabled_default_user_is_reported_exactly_if_it_does_harm() {
    if !may_own_servers() {
        return;
    }
    let server = start("app", DEFAULT_OFF);
    let neighbour = Neighbour::start("app", &[&server]);

    let is_reported = is_reported(&server);
    let has_two_holders = !excludes_across(&server.url(), || restart(&server));
    let harm = neighbour.finish(&server);

    println!("{harm:?}");
    assert_eq!(has_two_holders, is_reported);
    assert_eq!(harm.lost_transactions > 0, is_reported);
}

#[test]
fn user_that_may_not_ask_about_the_default_user_gets_no_finding() {
    if !may_own_servers() {
        return;
    }
    let server = start("app", DEFAULT_OFF);

    run::<()>(&server, "ACL SETUSER app -acl");

    assert!(!is_reported(&server));
}

/// Holds a fenced lease during `restart`, and returns whether it still excludes another client. If
/// so, that client must get the lease after the release, with a larger token.
fn excludes_across(url: &str, restart: impl FnOnce()) -> bool {
    let [holder, other] = [(); 2].map(|()| manager(url));
    let lock = |manager: &Manager| -> Lock { manager.lock("lock:a").fencing("lock:a:fence") };
    let lease = lock(&holder).acquire().unwrap();
    let token = lease.require_fencing_token().unwrap();

    restart();

    match lock(&other).try_acquire() {
        Ok(_) => return false,
        Err(Error::NotAcquired(failure)) if failure.is_taken() => {}
        Err(error) => panic!("{error}"),
    }

    drop(lease);
    let next = lock(&other).acquire_within(HANG_LIMIT).unwrap();
    assert!(next.require_fencing_token().unwrap() > token);
    true
}

/// Returns a manager that restores no key, so that the tests see what the server has kept.
fn manager(url: &str) -> Manager {
    let config = form::patient().restart_guard(Duration::ZERO);
    Manager::single(url, config.build().unwrap()).unwrap()
}

/// Returns whether `verify` says that a restart drops transactions.
fn is_reported(server: &Server) -> bool {
    let report = manager(&server.url()).verify(HANG_LIMIT).unwrap();
    assert!(report.nodes[0].server.is_ok(), "{report:?}");

    let mut kinds = report.findings.iter().map(|finding| &finding.kind);
    kinds.any(|kind| matches!(kind, FindingKind::DropsTransactions { .. }))
}

fn save_users(server: &Server) {
    let [ask, to_acl_file, to_config] = steps("ACL permissions");
    let (_, acl_file): (String, String) = run(server, ask);
    let save = if acl_file.is_empty() {
        to_config
    } else {
        to_acl_file
    };
    run::<()>(server, save);
}

fn is_redis_6(server: &Server) -> bool {
    server.info("redis_version").unwrap().starts_with("6.")
}

const WITH_PASSWORD: &str = "requirepass operator\nmasterauth operator";
const DEFAULT_OFF: &str = "appendonly yes\nuser default off\nuser app on >operator ~* &* +@all";
