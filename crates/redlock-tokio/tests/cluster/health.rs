//! The states of a Cluster, of a primary behind sentinels, and of other nodes that need a real server.

use std::assert_matches;
use std::time::Duration;

use redis::aio::ConnectionManagerConfig;
use redis::cmd;
use redlock_tests::harness::{
    Cluster, FakeServer, HANG_LIMIT, SentinelDeployment, Server, Stopwatch, Warnings,
    may_own_servers,
};
use redlock_tokio::{AioConnection, CauseKind, Config, Manager, Node, NodeState};
use tokio::time::sleep;

/// Returns why the only node is down.
fn cause(manager: &Manager) -> Option<String> {
    let NodeState::Down { cause, .. } = manager.health().nodes()[0].state().clone() else {
        return None;
    };
    Some(cause.to_string())
}

fn is_connected(manager: &Manager) -> bool {
    *manager.health().nodes()[0].state() == NodeState::Connected
}

async fn probe_until(manager: &Manager, key: &str, condition: impl Fn(&Manager) -> bool) {
    let watch = Stopwatch::start();
    loop {
        let _ = manager.holder(key).await;
        if condition(manager) {
            return;
        }
        assert!(watch.elapsed() < HANG_LIMIT, "{:?}", manager.health());
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn cluster_is_down_until_its_shard_is_back_or_replaced() {
    if !may_own_servers() {
        return;
    }
    let (cluster, warnings) = (Cluster::with_replicas(|server| server), Warnings::record());
    let manager = Manager::single(cluster.url(), Config::default()).unwrap();
    let index = cluster.shard_of("a");
    let (shard, other) = (&cluster.shards()[index], "b");
    assert_ne!(cluster.shard_of(other), index);
    let names_shard =
        |manager: &Manager| cause(manager).is_some_and(|cause| cause.contains(shard.address()));
    let last_warning = || {
        warnings
            .outages_of(shard.address())
            .pop()
            .unwrap_or_default()
    };
    probe_until(&manager, "a", is_connected).await;

    shard.freeze();
    probe_until(&manager, "a", |it| {
        names_shard(it) && last_warning() == "node is down"
    })
    .await;
    manager.holder(other).await.ok();
    assert!(!manager.health().is_usable());
    shard.thaw();
    // No request has a key of that shard.
    probe_until(&manager, other, |it| {
        is_connected(it) && last_warning() == "node is back"
    })
    .await;

    shard.kill();
    probe_until(&manager, "a", names_shard).await;
    cmd("CLUSTER")
        .arg(&["FAILOVER", "TAKEOVER"])
        .exec(&mut cluster.replicas()[index].connection())
        .unwrap();
    let is_replaced =
        |it: &Manager| is_connected(it) && last_warning() == "node is replaced by another primary";
    probe_until(&manager, other, is_replaced).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn cluster_without_any_member_is_down_and_comes_back() {
    if !may_own_servers() {
        return;
    }
    let (server, warnings) = (
        super::single_shard_cluster(Server::builder()),
        Warnings::record(),
    );
    let manager = Manager::single(
        format!("redis+cluster://{}", server.address()),
        Config::default(),
    )
    .unwrap();
    server.freeze();
    manager.holder("a").await.unwrap_err();
    assert!(!manager.health().is_usable());
    server.thaw();
    let name = manager.health().nodes()[0].name().to_owned();
    probe_until(&manager, "a", |it| {
        is_connected(it) && warnings.outages_of(&name).len() > 1
    })
    .await;
    assert_eq!(
        warnings.outages_of(&name)[..2],
        ["node is down", "node is back"]
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn acquire_that_outlasts_a_failover_counts_as_no_failure() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::start();
    let manager = Manager::single(deployment.url(), Config::default()).unwrap();
    let primary = || manager.health().nodes()[0].primary().map(str::to_owned);
    assert_eq!(primary(), None);
    probe_until(&manager, "a", is_connected).await;
    assert_eq!(
        primary().as_deref(),
        Some(deployment.servers()[0].address())
    );

    deployment.begin_failover(0);
    // Without requests. On a slow machine the failover may be over before this looks.
    while cause(&manager).is_none()
        && primary().as_deref() == Some(deployment.servers()[0].address())
    {
        sleep(Duration::from_millis(1)).await;
    }
    let hasty = manager
        .lock("a")
        .configure(|it| it.attempts(1).operation_timeout(Duration::from_millis(200)));
    let failures = u64::from(hasty.acquire().await.is_err());
    assert_eq!(
        (manager.stats().not_acquired, manager.stats().unreachable),
        (failures, failures)
    );
    probe_until(&manager, "a", is_connected).await;
    assert_eq!(
        primary().as_deref(),
        Some(deployment.servers()[1].address())
    );
}

/// The connection is replaced before the read is written, so the read times out later than its caller.
#[tokio::test]
#[ignore = "slow"]
async fn first_probe_of_an_idle_manager_finds_a_frozen_server() {
    if !may_own_servers() {
        return;
    }
    let server = Server::start();
    let settings = ConnectionManagerConfig::new()
        .set_response_timeout(None)
        .set_connection_timeout(None);
    let own = redis::Client::open(server.url())
        .unwrap()
        .get_connection_manager_with_config(settings)
        .await;
    let own = Node::connection("own", AioConnection::from(own.unwrap()));
    let managers = [
        Manager::single(server.url(), Config::default()),
        Manager::single(own, Config::default()),
    ];
    for manager in managers.map(Result::unwrap) {
        probe_until(&manager, "a", is_connected).await;
        sleep(Duration::from_millis(1_100)).await;
        server.freeze();
        manager.holder("a").await.unwrap_err();
        assert!(cause(&manager).is_some_and(|cause| cause.starts_with("no answer in time")));
        server.thaw();
        probe_until(&manager, "a", is_connected).await;
    }
}

#[tokio::test]
async fn server_is_down_while_a_restart_guard_refuses_its_votes() {
    if !may_own_servers() {
        return;
    }
    let server = Server::start();
    let config = Config::builder()
        .operation_timeout(HANG_LIMIT)
        .ttl(2 * HANG_LIMIT);
    let manager = Manager::single(
        server.url(),
        config.restart_guard(9 * HANG_LIMIT).build().unwrap(),
    )
    .unwrap();
    manager.holder("a").await.unwrap();
    let state = manager.health().nodes()[0].state().clone();
    assert_matches!(
        &state,
        NodeState::Down { cause, .. } if cause.kind() == CauseKind::Quarantined
    );
}

#[tokio::test]
async fn server_is_down_if_its_error_is_for_all_commands() {
    let server = FakeServer::with_error("LOADING Redis is loading the dataset in memory");
    let config = Config::builder()
        .operation_timeout(HANG_LIMIT)
        .ttl(2 * HANG_LIMIT)
        .build()
        .unwrap();
    let manager = Manager::single(server.url(), config).unwrap();
    manager.holder("a").await.unwrap_err();
    assert_eq!(
        cause(&manager).unwrap(),
        "server error: LOADING Redis is loading the dataset in memory"
    );
    server.set_error("NOPERM this user has no permissions to access one of the keys");
    manager.holder("a").await.unwrap_err();
    assert!(is_connected(&manager));
}
