//! Leases on real etcd servers: what differs from Redis, and what goes wrong with servers.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod cancelled;
mod cluster;
mod defaults;
mod health;
mod hold_at_least;
mod holders;
mod late;
mod leader_changes;
mod line;
mod one_member;
mod operation;
mod relay;
mod repeated_requests;
mod several;

use std::time::Duration;

use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Stopwatch};
use redlock_tokio::{Config, ConfigBuilder, Manager, Tokio};

const HOUR: Duration = Duration::from_secs(3_600);

fn node(servers: &EtcdCluster) -> EtcdNode {
    EtcdNode::new(servers.urls())
}

fn manager(servers: &EtcdCluster, config: ConfigBuilder) -> Manager {
    Manager::single(node(servers), config.build().expect("valid settings"))
        .expect("valid addresses")
}

/// Settings for leases that must succeed on a busy machine.
fn patient() -> ConfigBuilder {
    Config::builder()
        .ttl(2 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
}

/// The time until a key expires, or `None` if there is no key.
async fn time_left(servers: &EtcdCluster, key: &str) -> Option<Duration> {
    node(servers)
        .reader(&Tokio::default())
        .unwrap()
        .read(key, HANG_LIMIT)
        .await
        .unwrap()?
        .expires_in
}

/// Waits until the condition holds, while other tasks run.
async fn eventually(what: &str, condition: impl AsyncFn() -> bool) {
    let watch = Stopwatch::start();
    while !condition().await {
        assert!(
            watch.elapsed() < HANG_LIMIT,
            "{what}: not within {HANG_LIMIT:?}"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Turns authentication on. The user `locker` with the password `secret` may use the keys below `locks/`.
fn require_password(servers: &EtcdCluster) {
    for arguments in [
        &["user", "add", "root:root"][..],
        &["user", "grant-role", "root", "root"],
        &["role", "add", "locker"],
        &[
            "role",
            "grant-permission",
            "locker",
            "readwrite",
            "locks/",
            "--prefix=true",
        ],
        &["user", "add", "locker:secret"],
        &["user", "grant-role", "locker", "locker"],
    ] {
        servers.ctl(arguments);
    }
    servers.enable_authentication("root:root");
}
