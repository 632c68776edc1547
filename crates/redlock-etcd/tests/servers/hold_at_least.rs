//! Releases and hand-overs that keep the resource locked.

use std::time::Duration;

use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Stopwatch};
use redlock_tokio::Manager;

use crate::relay::{GrpcRelay, LEADER_CHANGED};
use crate::{HOUR, eventually, manager, patient, time_left};

#[tokio::test]
async fn late_extension_does_not_change_the_span() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let manager =
        Manager::single(relay.node(), patient().hold_at_least(HOUR).build().unwrap()).unwrap();
    for step in ["Range", "LeaseGrant", "Txn"] {
        for ttl in [HOUR / 10, HOUR * 10] {
            let key = format!("{ttl:?}, delayed at {step}");
            let lease = manager.lock(key.as_str()).acquire().await.unwrap();
            let held = tokio::select! {
                held = relay.hold_request(step) => held,
                extended = lease.extend(ttl) => panic!("{key}: {extended:?}"),
            };
            lease.release().await.unwrap();
            drop(held);
            // Takes longer than what the extension has left to do.
            manager
                .lock(format!("after {key}"))
                .acquire()
                .await
                .unwrap()
                .release()
                .await
                .unwrap();
            let left = time_left(&servers, &key).await.unwrap();
            assert!(HOUR / 2 < left && left < HOUR * 2, "{key}: {left:?}");
        }
    }
}

#[tokio::test]
async fn release_whose_reply_is_lost_succeeds() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let manager =
        Manager::single(relay.node(), patient().hold_at_least(HOUR).build().unwrap()).unwrap();
    let lease = manager.lock("r").acquire().await.unwrap();
    relay.replace_reply("Txn", LEADER_CHANGED);
    lease.release().await.unwrap();
    assert!(time_left(&servers, "r").await > Some(HOUR / 2));
}

#[tokio::test]
async fn resource_is_free_after_the_span() {
    let servers = EtcdCluster::start(1);
    let (span, watch) = (Duration::from_secs(3), Stopwatch::start());
    let lock = manager(&servers, patient().hold_at_least(span)).lock("r");
    let lease = lock.acquire().await.unwrap();
    let token = lease.fencing_token();
    lease.release().await.unwrap();
    let next = lock.acquire_within(HANG_LIMIT).await.unwrap();
    assert!(watch.elapsed() >= span && next.fencing_token() > token);

    // The key of another holder stays as it is.
    servers.ctl(&["put", "r", "another holder"]);
    assert!(next.release().await.is_err());
    assert!(servers.ctl(&["get", "r"]).contains("another holder"));
}

/// The bound that the README gives. A single member that is restarted elects itself.
#[tokio::test]
async fn election_starts_the_rest_of_the_span_anew() {
    let servers = EtcdCluster::start(1);
    let lease = manager(&servers, patient().hold_at_least(HOUR))
        .lock("r")
        .acquire()
        .await
        .unwrap();
    let (second, since_release) = (Duration::from_secs(1), Stopwatch::start());
    lease.release().await.unwrap();
    // etcd rounds the time down.
    let left = async || time_left(&servers, "r").await.unwrap();
    let (least, most) = (
        left().await,
        left().await + since_release.elapsed() + second,
    );
    eventually("a part of the span has passed", async || {
        left().await + 2 * second <= least
    })
    .await;
    servers.kill(0);
    let since_restart = Stopwatch::start();
    servers.restart(0);
    servers.wait_until_ready();
    let left = left().await;
    assert!(
        left + since_restart.elapsed() >= least && left <= most + second,
        "{left:?} of {least:?}"
    );
}

#[tokio::test]
async fn lease_can_be_handed_over_but_not_taken_over() {
    let servers = EtcdCluster::start(1);
    let manager = manager(&servers, patient());
    let ticket = manager
        .lock("r")
        .shared_fencing("fence")
        .acquire()
        .await
        .unwrap()
        .hand_over(HOUR)
        .await
        .unwrap();
    let refused = manager.lock("r").take_over(&ticket).await.unwrap_err();
    assert!(refused.to_string().contains("it needs Redis"), "{refused}");
    manager.close().await;
    assert!(time_left(&servers, "r").await > Some(HOUR / 2));
    assert!(
        servers
            .ctl(&["get", "r"])
            .contains(ticket.token().to_hex().as_str())
    );
}
