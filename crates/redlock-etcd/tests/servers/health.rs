//! The state of a cluster, as a probe finds it.

use std::assert_matches;

use redlock_tests::harness::{EtcdCluster, Warnings};
use redlock_tokio::{Config, NodeState};

use crate::{eventually, manager};

#[tokio::test]
async fn cluster_is_down_without_a_majority_of_its_members() {
    let (servers, warnings) = (EtcdCluster::start(3), Warnings::record());
    let manager = manager(&servers, Config::builder());
    let name = manager.health().nodes()[0].name().to_owned();
    let state = || manager.health().nodes()[0].state().clone();
    let probe = async || {
        manager.holder("health").await.ok();
        state()
    };
    assert_eq!(state(), NodeState::Unused);
    let leader = servers.wait_for_leader();
    servers.freeze((leader + 1) % 3);
    eventually("two members are enough", async || {
        probe().await == NodeState::Connected
    })
    .await;

    servers.freeze(leader);
    assert_matches!(probe().await, NodeState::Down { .. });
    assert!(!manager.health().is_usable());
    assert_eq!(warnings.outages_of(&name).last().unwrap(), "node is down");

    servers.thaw(leader);
    eventually("the cluster is back", async || {
        probe().await == NodeState::Connected
    })
    .await;
    eventually("the cluster has stayed back", async || {
        probe().await;
        warnings.outages_of(&name).last().unwrap() == "node is back"
    })
    .await;
    servers.thaw((leader + 1) % 3);
}
