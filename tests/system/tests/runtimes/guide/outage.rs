//! The function of the page on errors that tells an outage from a wrong password.

use std::assert_matches;

use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers};
use redlock_tests::manual::locker;
use redlock_tokio::{CauseKind, Config, Error, Manager};

include_examples!("errors": 1);

#[tokio::test]
async fn stopped_or_frozen_server_is_an_outage() {
    if !may_own_servers() {
        return;
    }
    for begin_outage in [Server::kill, Server::freeze] {
        let server = Server::builder().direct().start();
        let manager = Manager::single(server.url(), Config::default()).unwrap();
        let lock = manager.lock("lock:before");
        let _lease = lock.acquire_within(HANG_LIMIT).await.unwrap();

        begin_outage(&server);

        for failure in failures(&manager, "lock:a").await {
            assert!(is_outage(&failure), "{failure:?}");
        }
    }
}

#[tokio::test]
async fn refused_login_or_missing_permission_is_no_outage() {
    if !may_own_servers() {
        return;
    }
    let user = locker("right", &[]);
    let server = Server::builder()
        .direct()
        .password("admin")
        .config(&user)
        .start();

    for (login, resource, kind) in [
        ("locker:wrong@", "lock:a", CauseKind::Rejected),
        ("", "lock:a", CauseKind::Server),
        ("locker:right@", "forbidden", CauseKind::Server),
    ] {
        let manager = patient_manager(format!("redis://{login}{}", server.address()));

        for failure in failures(&manager, resource).await {
            assert!(failure.is_unreachable(), "{failure:?}");
            assert!(!is_outage(&failure), "{failure:?}");
            assert_matches!(
                &failure.quorum.nodes[0].outcome,
                Outcome::Fault(fault) if fault.cause().kind() == kind,
                "{failure:?}"
            );
        }
    }
}

#[tokio::test]
async fn taken_resource_is_no_outage() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().start();
    server.set("lock:a", "another client");

    for failure in failures(&patient_manager(server.url()), "lock:a").await {
        assert!(!is_outage(&failure), "{failure:?}");
    }
}

fn patient_manager(url: String) -> Manager {
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT);
    Manager::single(url, config.build().unwrap()).unwrap()
}

/// Acquires several times, because later calls can get their cause from the stored state of the node.
async fn failures(manager: &Manager, resource: &str) -> [NotAcquired; 3] {
    let lock = manager.lock(resource);
    let results = [
        lock.try_acquire().await,
        lock.acquire().await,
        lock.try_acquire().await,
    ];

    results.map(|result| match result {
        Err(Error::NotAcquired(failure)) => failure,
        other => panic!("{other:?}"),
    })
}
