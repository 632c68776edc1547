//! Acquires that are cancelled while one of their writes is under way.

use std::time::Duration;

use redlock_etcd::EtcdNode;
use redlock_tests::harness::EtcdCluster;
use redlock_tokio::{Config, Manager};
use tokio::time::sleep;

use crate::relay::{GrpcRelay, Held};
use crate::{HOUR, eventually, time_left};

/// The time for a delete to reach etcd, or to begin its wait. If a busy machine needs more, a test
/// checks less and still passes.
const HEAD_START: Duration = Duration::from_millis(200);

/// Makes a manager whose calls and keys outlast the test.
fn manager(node: EtcdNode) -> Manager {
    let config = Config::builder().ttl(5 * HOUR).operation_timeout(HOUR);
    Manager::single(node, config.build().unwrap()).unwrap()
}

/// Polls an acquire until the relay holds its request or its reply.
async fn poll_until_held(acquire: impl Future, held: impl Future<Output = Held>) -> Held {
    tokio::select! {
        _ = acquire => panic!("the acquire has ended"),
        held = held => held,
    }
}

/// When the acquire is cancelled, relative to `close`.
#[derive(Clone, Copy, Debug)]
enum Cancel {
    LongBefore,
    JustBefore,
    ByClose,
}

#[tokio::test]
async fn close_deletes_the_key_of_an_acquire_that_has_no_reply() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;

    for cancel in [Cancel::LongBefore, Cancel::JustBefore, Cancel::ByClose] {
        let key = format!("{cancel:?}");
        let manager = manager(EtcdNode::new([relay.address()]));
        let lock = manager.lock(key.as_str());

        let held = relay.hold_reply_and_copies("Txn");
        let mut acquire = Box::pin(lock.try_acquire());
        let _held = poll_until_held(&mut acquire, held).await;
        assert!(time_left(&servers, &key).await.is_some());

        match cancel {
            Cancel::LongBefore => {
                drop(acquire);
                sleep(HEAD_START).await;
            }
            Cancel::JustBefore => drop(acquire),
            Cancel::ByClose => {}
        }

        let closing = manager.clone();
        tokio::spawn(async move { closing.close().await });

        let is_deleted = async || time_left(&servers, &key).await.is_none();
        eventually(&format!("{key} is deleted"), is_deleted).await;
    }
}

#[tokio::test]
async fn acquire_that_is_overtaken_by_the_delete_of_close_leaves_no_key() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;

    for write in ["LeaseGrant", "Txn"] {
        let manager = manager(EtcdNode::new([relay.address()]));
        let held = relay.hold_request(write);
        let held = poll_until_held(manager.lock(write).try_acquire(), held).await;

        let resume = async move {
            sleep(HEAD_START).await;
            drop(held);
        };
        tokio::join!(manager.close(), resume);

        assert_eq!(time_left(&servers, write).await, None, "held at {write}");
    }
}

#[tokio::test]
async fn delete_waits_for_its_acquire_after_another_manager_of_the_node_has_closed() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let node = EtcdNode::new([relay.address()]);
    let (closed, open) = (manager(node.clone()), manager(node));
    closed.holder("r").await.unwrap();
    closed.close().await;

    let held = relay.hold_reply_and_copies("Txn");
    let _held = poll_until_held(open.lock("r").try_acquire(), held).await;

    sleep(HEAD_START).await;
    assert!(time_left(&servers, "r").await.is_some());
}
