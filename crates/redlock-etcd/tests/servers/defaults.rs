//! The default settings, on a cluster that is slow or has no leader.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Relay};
use redlock_tokio::{Config, Lock, Manager};

use crate::relay::{GrpcRelay, NO_LEADER};
use crate::{HOUR, patient, time_left};

#[test]
fn timeout_is_a_fifth_of_the_ttl_and_at_most_2_s_unless_it_is_set() {
    let millis = |lock: Lock| lock.config().unwrap().operation_timeout().as_millis();
    let etcd = Manager::single(EtcdNode::new(["127.0.0.1:1"]), Config::default()).unwrap();
    let lock = || etcd.lock("r");

    assert_eq!(millis(lock()), 2_000);
    assert_eq!(millis(lock().ttl(HOUR)), 2_000);
    assert_eq!(millis(lock().ttl(Duration::from_secs(5))), 1_000);
    assert_eq!(millis(lock().configure(|_| Config::builder())), 2_000);
    let short = Duration::from_millis(500);
    assert_eq!(
        millis(lock().configure(|it| it.operation_timeout(short))),
        500
    );

    let redis = Manager::single("redis://127.0.0.1:1", etcd.config().clone()).unwrap();
    assert_eq!(millis(redis.lock("r")), 500);
}

#[tokio::test]
async fn lease_is_granted_although_each_reply_takes_200_ms() {
    let servers = EtcdCluster::start(1);
    let relay = Relay::start(servers.urls()[0].replace("http://", ""));
    relay.delay_replies(Duration::from_millis(200));

    let manager = Manager::single(EtcdNode::new([relay.address()]), Config::default()).unwrap();
    let lease = manager.lock("r").acquire_within(HANG_LIMIT).await.unwrap();
    assert!(lease.is_valid());
}

#[tokio::test]
async fn close_waits_for_a_release_that_an_election_has_outlasted() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let manager = Manager::single(relay.node(), patient().build().unwrap()).unwrap();
    let lock = manager.lock("r").configure(|_| Config::builder().ttl(HOUR));
    let lease = lock.acquire_within(HANG_LIMIT).await.unwrap();

    // A refused request is repeated after 50 ms, so these last for 3 s.
    for _ in 0..60 {
        relay.refuse("Txn", NO_LEADER);
    }
    lease.release().await.unwrap_err();
    manager.close().await;

    assert_eq!(time_left(&servers, "r").await, None);
}

#[tokio::test]
async fn extension_gets_its_etcd_lease_while_it_reads() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let manager =
        Manager::single(EtcdNode::new([relay.address()]), patient().build().unwrap()).unwrap();
    let lease = manager.lock("r").acquire().await.unwrap();

    let [read, grant] = ["Range", "LeaseGrant"].map(|method| relay.hold_request(method));
    let both_arrive = async { drop(tokio::join!(read, grant)) };
    tokio::join!(lease.extend(HOUR), both_arrive).0.unwrap();
}

#[test]
fn manager_returns_a_config_that_equals_the_given_one() {
    let given = Config::default();
    let manager = Manager::single(EtcdNode::new(["127.0.0.1:1"]), given.clone()).unwrap();

    assert_eq!(manager.config(), &given);
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    assert_eq!(hasher.hash_one(manager.config()), hasher.hash_one(&given));
}
