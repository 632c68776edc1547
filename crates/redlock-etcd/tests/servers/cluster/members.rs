//! Members that run, but do not take a request.

use std::pin::pin;

use futures_util::StreamExt as _;
use redlock_driver::{Runtime as _, Transport as _};
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, EtcdProxy, HANG_LIMIT};
use redlock_tokio::Tokio;
use tonic::Code;

use super::locker;
use crate::relay::GrpcRelay;
use crate::{node, patient};

/// The codes are those of etcd 3.6.
#[tokio::test]
async fn member_that_takes_no_requests_is_skipped() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    for error in [
        (
            Code::FailedPrecondition,
            "etcdserver: rpc not supported for learner",
        ),
        (Code::FailedPrecondition, "etcdserver: not capable"),
        (Code::Unknown, "etcdserver: too many requests"),
    ] {
        for method in ["Authenticate", "Range", "LeaseGrant", "Txn"] {
            relay.clear();
            for _ in 0..10_000 {
                relay.refuse(method, error);
            }
            let manager = locker(
                EtcdNode::new([relay.address(), &servers.urls()[0]]),
                patient(),
            );
            let key = format!("{method}: {error:?}");
            manager
                .lock(key.as_str())
                .try_acquire()
                .await
                .expect(&key)
                .release()
                .await
                .unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keep_alive_of_a_waiter_gets_its_reply_through_the_proxy() {
    let (servers, key) = (EtcdCluster::start(1), "r".into());
    let proxy = EtcdProxy::start(&servers);
    let transport = EtcdNode::new([proxy.address()])
        .transport(&Tokio::default())
        .unwrap();
    let mut is_first = pin!(transport.join_line(&key).unwrap());
    assert_eq!(is_first.next().await, Some(true));
    // Only from that reply does the waiter learn that it has to join again.
    let place = servers.ctl(&["get", "--prefix", "r:", "--keys-only"]);
    servers.ctl(&["lease", "revoke", place.trim().rsplit(':').next().unwrap()]);
    assert_eq!(
        tokio::time::timeout(HANG_LIMIT, is_first.next()).await,
        Ok(Some(true))
    );
}

/// Without a timeout of its own, the watch would end with the connection, after 20 s.
#[tokio::test]
async fn watch_that_does_not_open_ends() {
    let (servers, runtime, key) = (EtcdCluster::start(1), Tokio::default(), "r".into());
    let transport = node(&servers).transport(&runtime).unwrap();
    transport
        .read_key(&key, runtime.now().saturating_add(HANG_LIMIT))
        .await
        .unwrap();
    servers.freeze(0);
    tokio::time::pause();
    let start = runtime.now();
    assert_eq!(pin!(transport.watch(&key).unwrap()).next().await, None);
    let took = runtime.now().saturating_since(start);
    assert!(took.as_secs() <= 5, "{took:?}");
}
