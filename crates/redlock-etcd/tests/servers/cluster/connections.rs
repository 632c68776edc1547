//! When the connection to a member is replaced.

use std::time::Duration;

use redlock_etcd::{EtcdNode, KeyReader};
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Relay};
use redlock_tokio::Tokio;

use crate::relay::{GrpcRelay, NO_LEADER};

const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a relay to this address, and a reader that has a connection through it.
async fn connected(address: &str) -> (Relay, KeyReader) {
    let relay = Relay::start(address.replace("http://", ""));
    let reader = EtcdNode::new([relay.address()])
        .reader(&Tokio::default())
        .unwrap();
    reader.read("r", HANG_LIMIT).await.unwrap();
    (relay, reader)
}

#[tokio::test]
async fn connection_that_a_firewall_has_forgotten_costs_one_call() {
    let servers = EtcdCluster::start(1);
    let (relay, reader) = connected(&servers.urls()[0]).await;

    relay.black_hole_existing();
    reader.read("r", TIMEOUT).await.unwrap_err();

    // The keep-alive of HTTP/2 would end the connection after 20 s.
    assert_eq!(reader.read("r", Duration::from_secs(15)).await, Ok(None));
}

#[tokio::test]
async fn member_without_a_leader_is_left_for_another_behind_the_same_name() {
    let servers = EtcdCluster::start(1);
    let cut_off = GrpcRelay::start(&servers).await;
    let (name, reader) = connected(cut_off.address()).await;

    for _ in 0..10_000 {
        cut_off.refuse("Range", NO_LEADER);
    }
    name.set_target(servers.urls()[0].replace("http://", ""));

    assert_eq!(reader.read("r", HANG_LIMIT).await, Ok(None));
}

#[tokio::test]
async fn silent_connection_stays_if_no_new_one_opens() {
    let servers = EtcdCluster::start(1);
    let (relay, reader) = connected(&servers.urls()[0]).await;

    relay.refuse(true);
    relay.hold_replies(true);
    reader.read("r", TIMEOUT).await.unwrap_err();
    relay.hold_replies(false);

    assert_eq!(reader.read("r", HANG_LIMIT).await, Ok(None));
}

#[tokio::test]
async fn member_that_is_only_slow_gets_no_new_connection() {
    let servers = EtcdCluster::start(1);
    let (relay, reader) = connected(&servers.urls()[0]).await;
    let before = relay.connections();

    relay.delay_replies(TIMEOUT);
    reader.read("r", HANG_LIMIT).await.unwrap();
    relay.delay_replies(Duration::ZERO);
    reader.read("r", HANG_LIMIT).await.unwrap();

    assert_eq!(relay.connections(), before);
}
