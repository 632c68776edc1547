//! One lease on several resources.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use redlock_tokio::{Config, Error, Lock, Manager, MemoryServer, Renewal, Tokio};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn servers(count: usize) -> Vec<MemoryServer> {
    (0..count)
        .map(|_| MemoryServer::new(Tokio::default()))
        .collect()
}

fn manager(servers: &[MemoryServer]) -> Manager {
    match servers {
        [server] => Manager::single(server, Config::default()).unwrap(),
        servers => Manager::redlock(servers, Config::default()).unwrap(),
    }
}

async fn is_taken(lock: Lock) -> bool {
    match lock.try_acquire().await {
        Ok(lease) => {
            lease.release().await.unwrap();
            false
        }
        Err(error) if error.is_taken() => true,
        Err(other) => panic!("{other}"),
    }
}

#[tokio::test(start_paused = true)]
async fn several_resources_and_each_of_them_exclude_each_other() {
    for count in [1, 3] {
        let servers = servers(count);
        let (one, other) = (manager(&servers), manager(&servers));
        let both = one.lock_all(["b", "a"]).acquire().await.unwrap();
        assert_eq!(
            (both.resource(), both.resources()),
            ("a", &["a".into(), "b".into()][..])
        );
        for (resources, taken) in [
            (&["a"][..], true),
            (&["b"], true),
            (&["b", "c"], true),
            (&["c"], false),
        ] {
            assert_eq!(
                is_taken(other.lock_all(resources.iter().copied())).await,
                taken,
                "{resources:?}"
            );
        }
        assert!(is_taken(other.lock("b")).await);
        both.release().await.unwrap();

        let b = other.lock("b").acquire().await.unwrap();
        assert!(is_taken(one.lock_all(["a", "b"])).await);
        // Nothing is left of an attempt that failed at one of the resources.
        assert!(!is_taken(other.lock("a")).await);
        b.release().await.unwrap();
        sleep(ms(100)).await;
        assert!(servers.iter().all(|server| server.keys().is_empty()));
    }
}

#[tokio::test(start_paused = true)]
async fn impossible_sets_are_refused_before_anything_is_sent() {
    let manager = manager(&servers(1));
    let many: Vec<_> = (0..129).map(|number| number.to_string()).collect();
    for (lock, message) in [
        (
            manager.lock_all([""; 0]),
            "the number of resources is 0: it must be at least 1",
        ),
        (manager.lock_all(["a", ""]), "resource is empty: name a key"),
        (
            manager.lock_all(many),
            "129 resources are too many: at most 128 are allowed",
        ),
        (
            manager.lock_all(["a", "b"]).fencing("b"),
            "the fencing key \"b\" is the resource itself: name another key for the counter",
        ),
    ] {
        assert_eq!(lock.acquire().await.unwrap_err().to_string(), message);
    }
    assert_eq!(manager.stats(), Default::default());
    // A transfer from an account to itself.
    let lease = manager.lock_all(["a", "a"]).acquire().await.unwrap();
    assert_eq!(lease.resources().len(), 1);
    lease.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn lease_is_lost_with_one_of_its_keys_and_releases_the_others() {
    let servers = servers(1);
    let manager = manager(&servers);
    let lock = manager
        .lock_all(["a", "b", "c"])
        .auto_renew(Renewal::ThirdOfTtl);
    let lease = lock.acquire().await.unwrap();
    sleep(ms(25_000)).await;
    assert!(lease.is_valid(), "it is renewed");
    servers[0].remove("b");
    lease.lost().await;
    assert_matches!(lease.release().await, Err(Error::LockLost(_)));
    sleep(ms(100)).await;
    assert!(servers[0].keys().is_empty());
}

#[tokio::test(start_paused = true)]
async fn caller_is_woken_when_the_last_resource_is_free() {
    let servers = servers(1);
    let (one, other) = (manager(&servers), manager(&servers));
    let a = one.lock("a").acquire().await.unwrap();
    let b = one.lock("b").acquire().await.unwrap();
    let both = other.lock_all(["a", "b"]);
    let waiting = tokio::spawn(async move {
        let lease = both.acquire_within(ms(60_000)).await.unwrap();
        (Instant::now(), lease.release().await.unwrap()).0
    });
    sleep(ms(1_010)).await;
    a.release().await.unwrap();
    sleep(ms(1_010)).await;
    let released = Instant::now();
    b.release().await.unwrap();
    let waited = waiting.await.unwrap() - released;
    assert!(waited < ms(10), "{waited:?}");
}

/// A caller that holds a lease and asks for a second one gets it, although another caller in its process wants both.
#[tokio::test(start_paused = true)]
async fn caller_in_the_queue_does_not_block_what_it_cannot_have_yet() {
    let manager = manager(&servers(1));
    let b = manager.lock("b").acquire().await.unwrap();
    let both = manager.lock_all(["a", "b"]);
    let waiting = tokio::spawn(async move {
        both.acquire_within(ms(60_000))
            .await
            .unwrap()
            .release()
            .await
    });
    sleep(ms(10)).await;
    let asked = Instant::now();
    let a = manager.lock("a").acquire_within(ms(60_000)).await.unwrap();
    assert!(
        asked.elapsed() <= Config::default().retry_delay(),
        "{:?}",
        asked.elapsed()
    );
    a.release().await.unwrap();
    b.release().await.unwrap();
    waiting.await.unwrap().unwrap();
}

/// Tasks in several managers lock overlapping sets, with fencing on every node.
#[tokio::test(start_paused = true)]
async fn overlapping_sets_are_never_held_at_the_same_time() {
    for count in [1, 3] {
        let servers = servers(count);
        // Whether each resource is held, and its last fencing token.
        let resources: Arc<[(AtomicBool, AtomicU64); 4]> = Arc::default();
        let mut tasks = JoinSet::new();
        for task in 0..12_usize {
            let (manager, resources) = (manager(&servers), Arc::clone(&resources));
            tasks.spawn(async move {
                for round in 0..20 {
                    let (a, b) = ((task + round) % 4, (task * 3 + round * 7) % 4);
                    let lock = manager
                        .lock_all([a, b].map(|name| format!("r{name}")))
                        .fencing("fence");
                    let lease = lock.acquire_within(ms(600_000)).await.unwrap();
                    let token = lease.fencing_token().unwrap().get();
                    let held: Vec<_> = resources
                        .iter()
                        .enumerate()
                        .filter(|(at, _)| [a, b].contains(at))
                        .collect();
                    for (_, (is_held, last_token)) in &held {
                        assert!(!is_held.swap(true, Ordering::SeqCst));
                        assert!(last_token.swap(token, Ordering::SeqCst) < token);
                    }
                    sleep(ms(5)).await;
                    held.iter()
                        .for_each(|(_, (is_held, _))| is_held.store(false, Ordering::SeqCst));
                    lease.release().await.unwrap();
                }
            });
        }
        while let Some(ended) = tasks.join_next().await {
            ended.unwrap();
        }
    }
}
