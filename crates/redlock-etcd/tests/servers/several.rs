//! Leases on several resources.

use std::assert_matches;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Relay};
use redlock_tokio::{Error, Lock, Manager};

use crate::relay::{GrpcRelay, LEADER_CHANGED};
use crate::{HOUR, eventually, manager, patient, require_password, time_left};

fn names(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("r{number:03}"))
}

fn keys(servers: &EtcdCluster, prefix: &str) -> Vec<String> {
    servers
        .ctl(&["get", "--prefix", prefix, "--keys-only"])
        .split_whitespace()
        .map(String::from)
        .collect()
}

async fn is_taken(lock: &Lock) -> bool {
    matches!(lock.try_acquire().await, Err(Error::NotAcquired(failure)) if failure.is_taken())
}

/// The retry delay is much longer than the test.
#[tokio::test(flavor = "multi_thread")]
async fn lease_on_128_resources_is_awaited_extended_and_released() {
    let servers = EtcdCluster::start(1);
    let [other, manager] = [(); 2].map(|()| manager(&servers, patient().retry_delay(HOUR)));
    let all = manager.lock_all(names(128)).label("job 1");
    let single = other.lock("r127").acquire().await.unwrap();
    let waits = tokio::spawn({
        let all = all.clone();
        async move { all.acquire_within(HOUR).await }
    });
    eventually("it waits for the taken key", async || {
        keys(&servers, "r127:").len() == 1
    })
    .await;
    assert_eq!(keys(&servers, "").len(), 2);
    let before = single.fencing_token();
    single.release().await.unwrap();
    let lease = tokio::time::timeout(HANG_LIMIT, waits)
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert!(lease.fencing_token() > before);

    lease.extend(HOUR).await.unwrap();
    for key in ["r000", "r064", "r127"] {
        assert!(is_taken(&other.lock(key)).await && is_taken(&other.lock_all(["free", key])).await);
        assert_eq!(
            other.holder(key).await.unwrap().unwrap().label(),
            Some("job 1")
        );
        assert!(time_left(&servers, key).await > Some(HOUR / 2));
    }
    // The next acquire must not overtake this release.
    drop(lease);
    manager
        .lock("r127")
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    all.hold_at_least(HOUR)
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    manager.close().await;
    assert!(names(128).eq(keys(&servers, "")));
    assert!(other.holder("r127").await.unwrap().unwrap().is_released());
    assert!(time_left(&servers, "r127").await > Some(HOUR / 2));
}

#[tokio::test]
async fn refusal_names_the_limit() {
    let servers = EtcdCluster::builder()
        .arg("--max-txn-ops", "4")
        .arg("--max-request-bytes", "10000")
        .start(1);
    let manager = manager(&servers, patient());
    manager
        .lock_all(names(4))
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    let long = |times| manager.lock_all(names(4).map(|name| name.repeat(times)));
    for (lock, limit) in [
        (manager.lock_all(names(129)), "128"),
        (manager.lock_all(names(5)), "--max-txn-ops"),
        (long(500), "--max-request-bytes"),
        (long(16_000), "--max-request-bytes"),
        (long(50_000), "bytes in names"),
    ] {
        let refused = tokio::time::timeout(HANG_LIMIT / 2, lock.try_acquire())
            .await
            .expect(limit)
            .unwrap_err();
        assert!(refused.to_string().contains(limit), "{refused}");
    }
    assert!(keys(&servers, "").is_empty());
}

#[tokio::test]
async fn loss_of_one_key_is_reported_and_the_others_are_released() {
    let servers = EtcdCluster::start(1);
    let other = manager(&servers, patient());
    for case in ["extend", "release", "span"] {
        let manager = manager(
            &servers,
            if case == "span" {
                patient().hold_at_least(HOUR)
            } else {
                patient()
            },
        );
        let names = ["a", "b", "c"].map(|name| format!("{case}/{name}"));
        let lease = manager.lock_all(names.clone()).acquire().await.unwrap();
        servers.ctl(&["del", &names[1]]);
        let next = other.lock(&*names[1]).acquire().await.unwrap();
        let ended = if case == "extend" {
            lease.extend(HOUR).await
        } else {
            lease.release().await
        };
        assert_matches!(ended, Err(Error::LockLost(_)), "{case}: {ended:?}");
        manager.close().await;
        next.release().await.unwrap();
        for key in [&names[0], &names[2]] {
            let has_span = time_left(&servers, key).await.map(|left| left > HOUR / 2);
            assert_eq!(has_span, (case == "span").then_some(true), "{key}");
        }
    }
}

#[tokio::test]
async fn repeated_write_counts_only_if_it_finds_all_keys() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let manager = Manager::single(relay.node(), patient().build().unwrap()).unwrap();
    // A step reads, gets an etcd lease, and writes. This loses the reply to the write, and then deletes a key.
    let repeat_without = |key| {
        let (granted, relay, servers) = (relay.hold_reply("LeaseGrant"), &relay, &servers);
        async move {
            let granted = granted.await;
            relay.replace_reply("Txn", LEADER_CHANGED);
            let repeated = relay.hold_request("Txn");
            drop(granted);
            let _held = repeated.await;
            servers.ctl(&["del", key]);
        }
    };
    let kept = manager.lock_all(["a1", "a2"]).hold_at_least(HOUR);
    let lease = tokio::join!(repeat_without("other"), kept.try_acquire())
        .1
        .unwrap();
    tokio::join!(repeat_without("other"), lease.extend(HOUR / 10))
        .1
        .unwrap();
    tokio::join!(repeat_without("other"), lease.release())
        .1
        .unwrap();

    let lease = manager.lock_all(["b1", "b2"]).acquire().await.unwrap();
    let ((), extended) = tokio::join!(repeat_without("b2"), lease.extend(HOUR));
    assert_matches!(extended, Err(Error::LockLost(_)));
    assert_eq!(
        keys(&servers, "b"),
        ["b1"],
        "it stays until the holder has stopped"
    );
    drop(lease);
    eventually("the other key is deleted", async || {
        keys(&servers, "b").is_empty()
    })
    .await;

    let lock = manager.lock_all(["c1", "c2"]);
    assert!(tokio::join!(repeat_without("c2"), is_taken(&lock)).1);
    manager.close().await;
    assert_eq!(keys(&servers, ""), ["a1", "a2"]);
}

#[tokio::test]
async fn key_that_is_taken_after_the_read_leaves_the_others_free() {
    let servers = EtcdCluster::start(1);
    let relay = GrpcRelay::start(&servers).await;
    let both = Manager::single(relay.node(), patient().build().unwrap())
        .unwrap()
        .lock_all(["a", "b"]);
    let granted = relay.hold_reply("LeaseGrant");
    let take = async {
        let _held = granted.await;
        servers.ctl(&["put", "b", "another holder"]);
    };
    assert!(tokio::join!(take, is_taken(&both)).1);
    assert_eq!(keys(&servers, ""), ["b"]);

    let writes = || servers.metric("etcd_debugging_lease_granted_total");
    let before = writes();
    assert!(is_taken(&both).await);
    assert_eq!(writes(), before, "a refused attempt only reads");
}

/// 12 clients, or 64 with `REDLOCK_LONG`, have a password and are 30 ms away. The leader is killed, and stays down.
#[tokio::test(flavor = "multi_thread")]
async fn overlapping_sets_have_one_holder_for_each_resource() {
    const RESOURCES: usize = 16;
    let clients = if std::env::var_os("REDLOCK_LONG").is_some() {
        64
    } else {
        12
    };
    let servers = EtcdCluster::builder().arg("--bcrypt-cost", "4").start(3);
    require_password(&servers);
    let relays: Vec<_> = servers
        .urls()
        .iter()
        .map(|url| Relay::start(url.replace("http://", "")))
        .collect();
    for relay in &relays {
        relay.delay_replies(Duration::from_millis(30));
    }
    let node = EtcdNode::new(relays.iter().map(Relay::address)).user("locker", "secret");
    let (leader, done) = (servers.wait_for_leader(), AtomicU64::new(0));
    let last_tokens = [const { AtomicU64::new(0) }; RESOURCES];
    let client = async |client: usize| {
        let manager = Manager::single(node.clone(), patient().build().unwrap()).unwrap();
        let set = || (0..=client % 3).map(|step| (client + 5 * step) % RESOURCES);
        let lock = manager.lock_all(set().map(|resource| format!("locks/{resource}")));
        let lease = lock.acquire_within(3 * HANG_LIMIT).await.unwrap();
        let token = lease.fencing_token().unwrap().get();
        assert!(set().all(|resource| last_tokens[resource].swap(token, SeqCst) < token));
        if done.fetch_add(1, SeqCst) == 6 {
            servers.kill(leader);
        }
        lease.extend(HOUR).await.unwrap();
        assert!(set().all(|resource| last_tokens[resource].load(SeqCst) == token));
        // The result of a delete that was sent twice may stay unknown.
        let released = lease.release().await;
        assert!(!matches!(released, Err(Error::LockLost(_))), "{released:?}");
        manager.close().await;
    };
    join_all((0..clients).map(client)).await;
    eventually("no key is left", async || keys(&servers, "").is_empty()).await;
}

/// After a `retry_delay`, a free resource is not left to the first in line. So it is much longer
/// than the test.
#[tokio::test(flavor = "multi_thread")]
async fn managers_that_wait_for_a_pool_are_served_in_order() {
    let servers = EtcdCluster::start(1);
    let holder = manager(&servers, patient());
    let mut held = Vec::new();
    for name in names(10) {
        held.push(holder.lock(name).acquire().await.unwrap());
    }

    let mut waiters = Vec::new();
    for number in 1..=4 {
        let any = manager(&servers, patient().retry_delay(HOUR)).lock_any(names(10));
        waiters.push(tokio::spawn(async move { any.acquire_within(HOUR).await }));
        eventually("it has a place", async || {
            keys(&servers, "r000:redlock-line:").len() == number
        })
        .await;
    }

    let mut leases = Vec::new();
    for waiter in waiters {
        held.pop().unwrap().release().await.unwrap();
        let served = tokio::time::timeout(HANG_LIMIT, waiter).await;
        leases.push(served.unwrap().unwrap().unwrap());
    }
    eventually("the line is gone", async || {
        keys(&servers, "r000:").is_empty()
    })
    .await;
}

#[test]
fn close_deletes_the_place_of_an_idle_runtime() {
    let servers = EtcdCluster::start(1);
    for name in names(10) {
        servers.ctl(&["put", &name, "another client"]);
    }

    let [idle, closing] = [(); 2].map(|()| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap()
    });
    let config = patient().ttl(HOUR).operation_timeout(2 * HANG_LIMIT);
    let manager = manager(&servers, config);
    let places = || keys(&servers, "r000:redlock-line:").len();
    idle.block_on(async {
        let any = manager.lock_any(names(10));
        let waiter = tokio::spawn(async move { any.acquire_within(HOUR).await });
        eventually("it has a place", async || places() == 1).await;
        waiter.abort();
    });

    let closed =
        closing.block_on(async { tokio::time::timeout(HANG_LIMIT, manager.close()).await });
    assert!(closed.is_ok());
    assert_eq!(places(), 0);
}
