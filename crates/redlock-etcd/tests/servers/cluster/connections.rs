//! When the connection to a member is replaced.

use std::time::Duration;

use futures_util::future::join_all;
use redlock_etcd::{EtcdNode, KeyReader};
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Relay, unused_address};
use redlock_tokio::{CauseKind, Manager, Tokio};
use tokio::runtime::Builder;

use crate::patient;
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

#[test]
fn each_runtime_keeps_its_connection_until_it_stops() {
    let servers = EtcdCluster::start(1);
    let relay = Relay::start(servers.urls()[0].replace("http://", ""));
    let node = EtcdNode::new([relay.address()]);
    let manager = Manager::single(node, patient().build().unwrap()).unwrap();
    let new_runtime = || Builder::new_current_thread().enable_all().build().unwrap();

    for expected in [4, 8] {
        let runtimes = [(); 4].map(|()| new_runtime());
        for runtime in runtimes.iter().cycle().take(12) {
            let lock = manager.lock("r");
            runtime.block_on(lock.run(async |_| ())).unwrap();
        }
        assert_eq!(relay.connections(), expected);
    }
}

/// A balancer without a backend does that. `redlock run` repeats its attempt after this cause.
#[tokio::test]
async fn connection_that_is_closed_at_once_counts_as_broken() {
    let balancer = Relay::start(unused_address());
    balancer.refuse(true);

    let reads = (0..30).map(async |_| {
        let reader = EtcdNode::new([balancer.address()]).reader(&Tokio::default());
        reader.unwrap().read("r", TIMEOUT).await.unwrap_err()
    });
    for cause in join_all(reads).await {
        assert_ne!(cause.kind(), CauseKind::Unreachable, "{cause}");
    }
}
