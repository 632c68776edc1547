//! How a manager logs in, and finds a member that takes its requests.

mod connections;
mod logins;
mod members;
mod other_cluster;
mod rights;

use std::time::Duration;

use redlock_etcd::EtcdNode;
use redlock_tests::harness::EtcdCluster;
use redlock_tokio::{ConfigBuilder, Manager};

use crate::{patient, require_password};

/// Starts members with [`require_password`], whose logins take little processor time.
fn with_password(members: usize) -> EtcdCluster {
    let servers = EtcdCluster::builder()
        .arg("--bcrypt-cost", "4")
        .start(members);
    require_password(&servers);
    servers
}

fn locker(node: EtcdNode, config: ConfigBuilder) -> Manager {
    Manager::single(node.user("locker", "secret"), config.build().unwrap()).unwrap()
}

/// Settings whose commands end before a slow login does.
fn hasty() -> ConfigBuilder {
    patient()
        .operation_timeout(Duration::from_millis(300))
        .retry_delay(Duration::from_millis(20))
}

/// Ends the tokens of `locker`, as their ttl would.
fn end_tokens(servers: &EtcdCluster) {
    servers.ctl(&["user", "delete", "locker"]);
    servers.ctl(&["user", "add", "locker:secret"]);
    servers.ctl(&["user", "grant-role", "locker", "locker"]);
}
