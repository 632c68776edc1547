//! What operators meet: a full database, authentication, backups, and checks.

use std::time::Duration;

use redlock_driver::topology::{FindingKind, Severity, TopologyReport};
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, wait_until};
use redlock_tokio::{Config, Error, Manager};

use crate::{manager, node, patient, require_password};

#[tokio::test]
async fn full_database_refuses_leases_and_releases_them() {
    let servers = EtcdCluster::builder()
        .arg("--quota-backend-bytes", "2000000")
        .start(1);
    let manager = manager(&servers, patient());
    let lease = manager.lock("held").acquire().await.unwrap();
    let several = manager.lock_all(["a", "b"]).acquire().await.unwrap();
    let value = "x".repeat(100_000);
    while !servers
        .ctl(&["put", "other", &value])
        .contains("space exceeded")
    {}

    let full = |error: Error| {
        assert!(
            error.to_string().contains("database space exceeded"),
            "{error}"
        );
    };
    full(manager.lock("new").try_acquire().await.unwrap_err());
    full(lease.extend(HANG_LIMIT).await.unwrap_err());
    lease.release().await.unwrap();
    several.release().await.unwrap();
    assert_eq!(servers.ctl(&["get", "a", "c"]), "");
    let report = manager.verify(HANG_LIMIT).await.unwrap();
    assert_eq!(report.worst(), Some(Severity::Error), "{report:?}");
}

#[tokio::test]
async fn token_of_authentication_is_renewed() {
    let servers = EtcdCluster::builder()
        .arg("--auth-token-ttl", "1")
        .arg("--bcrypt-cost", "4")
        .start(1);
    require_password(&servers);
    let manager = |user: Option<&str>| {
        let node = node(&servers);
        let node = user.map_or_else(
            || node.clone(),
            |password| node.clone().user("locker", password),
        );
        Manager::single(node, patient().build().unwrap()).unwrap()
    };
    let locker = manager(Some("secret"));
    for _ in 0..3 {
        let lease = locker.lock("locks/r").acquire().await.unwrap();
        // The token ends 1 s after its last use, and etcd looks every second.
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        lease.extend(HANG_LIMIT).await.unwrap();
        lease.release().await.unwrap();
    }
    for (manager, key, reason) in [
        (manager(None), "locks/r", "user name is empty"),
        (manager(Some("wrong")), "locks/r", "authentication failed"),
        (locker, "others/r", "permission denied"),
    ] {
        let refused = manager
            .lock(key)
            .try_acquire()
            .await
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains(reason) && !refused.contains("secret"),
            "{refused}"
        );
    }
}

/// The database is restored without `--bump-revision`, which the servers of these tests do not have yet.
#[tokio::test(flavor = "multi_thread")]
async fn restored_backup_is_noticed() {
    let servers = EtcdCluster::start(1);
    let manager = manager(
        &servers,
        Config::builder()
            .ttl(HANG_LIMIT)
            .operation_timeout(Duration::from_secs(5)),
    );
    let lock = manager.lock("r");
    lock.acquire().await.unwrap().release().await.unwrap();
    let backup = servers.save();
    for _ in 0..3 {
        lock.acquire().await.unwrap().release().await.unwrap();
    }
    servers.restore(&backup);
    let refused = lock.try_acquire().await.unwrap_err().to_string();
    assert!(
        refused.contains("the revision of etcd went back"),
        "{refused}"
    );
    wait_until("the refused lease leaves no key", HANG_LIMIT, || {
        servers.ctl(&["get", "r"]).is_empty()
    });
}

#[tokio::test]
async fn verify_finds_members_that_are_down() {
    let servers = EtcdCluster::start(3);
    let manager = manager(&servers, Config::builder());
    let has_problem = |report: &TopologyReport| {
        report.findings.iter().any(|finding| {
            // Some versions are a problem too.
            matches!(&finding.kind, FindingKind::CheckFailed { cause } if cause.to_string().contains("connection"))
        })
    };
    let report = manager.verify(HANG_LIMIT).await.unwrap();
    assert!(
        report.worst() != Some(Severity::Error) && !has_problem(&report),
        "{report:?}"
    );
    servers.kill((servers.wait_for_leader() + 1) % 3);
    let report = manager.verify(HANG_LIMIT).await.unwrap();
    assert!(
        report.worst() == Some(Severity::Warning) && has_problem(&report),
        "{report:?}"
    );
}
