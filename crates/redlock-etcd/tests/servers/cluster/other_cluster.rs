//! An address of the node leads to another cluster.

use std::assert_matches;
use std::time::Duration;

use redlock_driver::topology::{Severity, Trial};
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Relay};
use redlock_tokio::{Error, Tokio};

use super::{locker, with_password};
use crate::{HOUR, node, patient, time_left};

fn address(servers: &EtcdCluster) -> String {
    servers.urls()[0].replace("http://", "")
}

fn lead_to(relay: &Relay, servers: &EtcdCluster) {
    relay.set_target(address(servers));
    relay.reset_all();
}

#[tokio::test]
async fn each_kind_of_request_stays_with_its_cluster() {
    let (ours, other) = (with_password(1), EtcdCluster::start(1));

    for kind in ["read", "acquire", "extend", "release", "delete"] {
        let first = Relay::start(address(&ours));
        let node = EtcdNode::new([first.address(), &address(&ours)]).user("locker", "secret");
        let reader = node.clone().reader(&Tokio::default()).unwrap();
        let manager = locker(node, patient());
        let key = format!("locks/{kind}");
        let lease = manager.lock(&*key).acquire().await.unwrap();
        let held = reader.read(&key, HANG_LIMIT).await.unwrap().unwrap();

        lead_to(&first, &other);
        // A request on a connection that is just breaking would go on to the second address.
        tokio::time::sleep(Duration::from_millis(100)).await;

        match kind {
            "read" => assert!(reader.read(&key, HANG_LIMIT).await.unwrap().is_some()),
            "acquire" => {
                let _new = manager.lock("locks/new").try_acquire().await.unwrap();
                assert!(
                    reader
                        .read("locks/new", HANG_LIMIT)
                        .await
                        .unwrap()
                        .is_some()
                );
            }
            "extend" => assert!(lease.extend(HOUR).await.is_ok()),
            "release" => lease.release().await.unwrap(),
            _ => assert_eq!(reader.delete(&key, &held.value, HANG_LIMIT).await, Ok(true)),
        }
    }

    assert_eq!(other.logins(), 0);
    assert!(other.ctl(&["lease", "list"]).contains("found 0 leases"));
}

#[tokio::test]
async fn new_client_takes_the_cluster_of_most_addresses_and_verify_names_the_other() {
    let (ours, other) = (with_password(1), EtcdCluster::start(1));
    let holder = locker(node(&ours), patient());
    let _lease = holder.lock("locks/r").acquire().await.unwrap();

    let mixed = EtcdNode::new([&other, &ours, &ours].map(address));
    let newcomer = locker(mixed, patient());
    let second = newcomer.lock("locks/r").try_acquire().await;
    assert_matches!(&second, Err(Error::NotAcquired(failure)) if failure.is_taken());

    let trial = Trial::default().key_prefix("locks/");
    let report = newcomer.verify_with(HANG_LIMIT, &trial).await.unwrap();
    assert_eq!(report.worst(), Some(Severity::Error), "{report:?}");
    let text = report.findings[0].to_string();
    assert!(
        text.contains(&format!("member {}: unexpected reply", address(&other))),
        "{text}"
    );
}

#[tokio::test]
async fn client_moves_to_a_new_cluster_when_the_old_one_is_gone() {
    let (old, new) = (EtcdCluster::start(1), EtcdCluster::start(1));
    let name = Relay::start(address(&old));
    let manager = locker(EtcdNode::new([name.address(), &address(&old)]), patient());
    assert_eq!(manager.holder("r").await, Ok(None));

    old.kill(0);
    lead_to(&name, &new);

    let _lease = manager.lock("r").try_acquire().await.unwrap();
    assert!(time_left(&new, "r").await.is_some());
}
