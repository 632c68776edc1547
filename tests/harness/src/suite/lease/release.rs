//! Releases: their results, and the keys that they leave.

use std::assert_matches;
use std::future::Future;
use std::pin::pin;
use std::task::{Context, Waker};

use redlock_driver::{Error, LockLost, LossReason, Manager};

use crate::harness::{HANG_LIMIT, Primary, Relay, own_servers, shared_primaries, unused_address};
use crate::suite::support::{
    Adapter, LONG, WITHOUT_WAITING, eventually, key, long_timeouts, ms, nodes_with_key, redlock,
    rounds, sleep, timed, urls, wait_until_idle,
};

pub async fn release_after_expiry_reports_the_loss<R: Adapter>() {
    let nodes = shared_primaries(1);
    let manager: Manager<R> =
        Manager::single(nodes[0].url(), long_timeouts().build().unwrap()).unwrap();
    // On a busy machine the lease may expire before the acquire returns.
    let lease = manager
        .lock(key("expired"))
        .ttl(ms(200))
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    eventually::<R>("it has expired", HANG_LIMIT, || !lease.is_valid()).await;
    let (ended, took) = timed(lease.release()).await;
    assert_eq!(
        ended.unwrap_err(),
        Error::LockLost(LockLost {
            reason: LossReason::Expired
        })
    );
    assert!(took < WITHOUT_WAITING, "{took:?}");
}

/// The lease ends in all ways before the span is over, and in each the key stays for the rest.
pub async fn resource_stays_locked_for_the_least_span<R: Adapter>() {
    let nodes = shared_primaries(3);
    for nodes in [&nodes[..1], &nodes[..]] {
        let config = long_timeouts().ttl(ms(60_000)).build().unwrap();
        let manager: Manager<R> = match nodes {
            [only] => Manager::single(only.url(), config).unwrap(),
            _ => redlock(urls(nodes), config),
        };
        for release in [true, false] {
            // Longer than the ttl.
            let key = key("least");
            let lock = manager.lock(key.clone()).hold_at_least(LONG);
            let lease = lock.acquire().await.unwrap();
            if release {
                lease.release().await.unwrap();
            } else {
                drop(lease);
            }
            wait_until_idle(&manager).await;
            let keeps = |node: &&Primary| node.pttl(&key) > 60_000;
            assert_eq!(nodes.iter().filter(keeps).count(), nodes.len());
            assert_matches!(
                lock.try_acquire().await,
                Err(Error::NotAcquired(failure)) if failure.is_taken()
            );
            for node in nodes {
                node.del(&key);
            }
        }
        // The span is over.
        let key = key("over");
        let lease = manager
            .lock(key.clone())
            .hold_at_least(ms(1))
            .acquire()
            .await
            .unwrap();
        sleep::<R>(ms(5)).await;
        lease.release().await.unwrap();
        eventually::<R>("no key is left", HANG_LIMIT, || {
            nodes_with_key(nodes, &key) == 0
        })
        .await;
    }
}

/// Drops the release after each number of polls from 0 to completion.
pub async fn dropped_release_still_deletes_the_key<R: Adapter>() {
    let nodes = shared_primaries(3);
    let manager = redlock::<R, _>(urls(&nodes), long_timeouts().build().unwrap());
    for polls in 0.. {
        let key = key("dropped");
        let lease = manager.lock(key.clone()).acquire().await.unwrap();
        let mut completed = false;
        {
            let mut release = pin!(lease.release());
            for _ in 0..polls {
                if release
                    .as_mut()
                    .poll(&mut Context::from_waker(Waker::noop()))
                    .is_ready()
                {
                    completed = true;
                    break;
                }
                sleep::<R>(ms(1)).await;
            }
        }
        eventually::<R>("the keys are deleted", HANG_LIMIT, || {
            nodes_with_key(&nodes, &key) == 0
        })
        .await;
        if completed {
            assert!(polls > 0);
            break;
        }
    }
}

pub async fn release_of_a_stolen_key_reports_the_loss<R: Adapter>() {
    let nodes = shared_primaries(3);
    let manager = redlock::<R, _>(urls(&nodes), long_timeouts().build().unwrap());
    let key = key("stolen");
    let lease = manager.lock(key.clone()).acquire().await.unwrap();
    eventually::<R>("the key on every node", HANG_LIMIT, || {
        nodes_with_key(&nodes, &key) == 3
    })
    .await;
    nodes[0].set(&key, "another client");
    nodes[2].set(&key, "another client");
    let lost = lease.release().await.unwrap_err();
    assert_eq!(
        lost,
        Error::LockLost(LockLost {
            reason: LossReason::Refused
        })
    );
    eventually::<R>("our key is deleted", HANG_LIMIT, || {
        nodes[1].get(&key).is_none()
    })
    .await;
    assert_eq!(nodes[0].get(&key).as_deref(), Some("another client"));
    assert_eq!(nodes[2].get(&key).as_deref(), Some("another client"));
    nodes[0].del(&key);
    nodes[2].del(&key);
}

pub async fn delete_does_not_overtake_a_delayed_set<R: Adapter>() {
    let nodes = shared_primaries(5);
    let relay = Relay::start(nodes[4].address());
    let mut urls = urls(&nodes);
    for delay in [0, 20] {
        if delay > 0 {
            urls[4] = relay.url();
            relay.delay_requests(ms(delay));
        }
        let manager = redlock::<R, _>(&urls, long_timeouts().build().unwrap());
        let key = key("order");
        let lock = manager.lock(key.clone());
        for _ in 0..rounds(300) {
            lock.acquire().await.unwrap().release().await.unwrap();
        }
        wait_until_idle(&manager).await;
        assert_eq!(
            nodes_with_key(&nodes, &key),
            0,
            "with one node {delay} ms late"
        );
    }
}

pub async fn release_succeeds_with_a_minority_down<R: Adapter>() {
    let nodes = shared_primaries(2);
    let all = [
        nodes[0].url(),
        nodes[1].url(),
        format!("redis://{}", unused_address()),
    ];
    let manager = redlock::<R, _>(all, long_timeouts().build().unwrap());
    let key = key("down");
    let lease = manager.lock(key.clone()).acquire().await.unwrap();
    lease.release().await.unwrap();
    eventually::<R>("no key on any node", HANG_LIMIT, || {
        nodes_with_key(&nodes, &key) == 0
    })
    .await;

    // If the only node is down, the result of the release is not known.
    let Some(mut own) = own_servers(1) else {
        return;
    };
    let manager: Manager<R> =
        Manager::single(own[0].url(), long_timeouts().build().unwrap()).unwrap();
    let lease = manager.lock("gone").acquire().await.unwrap();
    let server = own.remove(0);
    let address = server.address().to_owned();
    server.kill();
    let unsure = lease.release().await.unwrap_err();
    assert_matches!(unsure, Error::NotReleased(_));
    assert!(unsure.to_string().contains(&address), "{unsure}");
}

pub async fn release_keeps_another_clients_key<R: Adapter>() {
    let nodes = shared_primaries(1);
    let manager: Manager<R> =
        Manager::single(nodes[0].url(), long_timeouts().build().unwrap()).unwrap();
    let key = key("other");
    let lease = manager.lock(key.clone()).acquire().await.unwrap();
    nodes[0].set(&key, "another client");
    let lost = lease.release().await.unwrap_err();
    assert_matches!(lost, Error::LockLost(_));
    assert_eq!(nodes[0].get(&key).as_deref(), Some("another client"));
    nodes[0].del(&key);
}

/// A release returns when a quorum has deleted the key. The next set must not overtake the deletes of the other nodes.
pub async fn released_resource_can_be_acquired_at_once<R: Adapter>() {
    let Some(servers) = own_servers(2) else {
        return;
    };
    let closed = format!("redis://{}", unused_address());
    let urls = [servers[0].url(), servers[1].url(), closed];
    // Covers the first release of a manager, and releases by scripts that the servers do not know.
    for round in 0..rounds(500) {
        let manager: Manager<R> = redlock(&urls, long_timeouts().build().unwrap());
        // A new key, because the last manager may not have finished on the node that its quorum did not need.
        let lock = key("again");
        for forget in [false, true, true] {
            let lease = manager.lock(lock.clone()).try_acquire().await;
            let lease = lease.unwrap_or_else(|error| panic!("round {round}, {forget}: {error}"));
            if forget && round % 10 == 0 {
                for server in &servers {
                    redis::cmd("SCRIPT")
                        .arg("FLUSH")
                        .exec(&mut server.connection())
                        .unwrap();
                }
            }
            lease.release().await.unwrap();
        }
    }
}
