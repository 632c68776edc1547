//! Several resources: leases on all of them, and on one of them.

use std::assert_matches;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Waker};

use futures_util::future::join_all;
use redlock_driver::{Config, Error, Leases, Locks, LossReason, Manager, PartError};

use crate::harness::{HANG_LIMIT, Primary, shared_primaries, unused_address};
use crate::suite::support::{
    Adapter, LONG, eventually, key, long_timeouts, ms, nodes_with_key, redlock, sleep, urls,
    wait_until_idle,
};

fn manager<R: Adapter>(nodes: &[Primary], config: Config) -> Manager<R> {
    match nodes {
        [only] => Manager::single(only.url(), config).unwrap(),
        _ => redlock(urls(nodes), config),
    }
}

/// Whether a task is inside, for each resource.
fn free(resources: usize) -> Vec<AtomicBool> {
    (0..resources).map(|_| AtomicBool::new(false)).collect()
}

/// Works on a resource for a moment. Panics if another task does so too.
async fn work_alone<R: Adapter>(inside: &AtomicBool) {
    assert!(!inside.swap(true, Ordering::SeqCst), "two holders at once");
    sleep::<R>(ms(2)).await;
    assert!(inside.swap(false, Ordering::SeqCst));
}

/// Six processes acquire the same two leases, three times each, on one node and on three. Half of them name the locks
/// in the opposite order.
pub async fn opposite_order_is_no_deadlock<R: Adapter>() {
    let nodes = shared_primaries(3);
    for nodes in [&nodes[..1], &nodes[..]] {
        let keys = [key("left"), key("right")];
        let inside = free(1);
        let clients = (0..6).map(async |client| {
            let manager = manager::<R>(nodes, long_timeouts().retry_delay(ms(20)).build().unwrap());
            let [left, right] = keys.each_ref().map(|key| manager.lock(Arc::clone(key)));
            let both = if client % 2 == 0 {
                Locks::new([left, right])
            } else {
                Locks::new([right, left])
            };
            for _ in 0..3 {
                let leases = both.acquire_within(HANG_LIMIT).await.unwrap();
                leases.run(work_alone::<R>(&inside[0])).await.unwrap();
                leases.release().await.unwrap();
            }
            wait_until_idle(&manager).await;
        });
        join_all(clients).await;
        assert!(keys.iter().all(|key| nodes_with_key(nodes, key) == 0));
    }
}

/// While one lock is taken, the other one is released. When the lock is free, both are acquired.
pub async fn caller_holds_nothing_while_a_part_is_taken<R: Adapter>() {
    let nodes = shared_primaries(3);
    for nodes in [&nodes[..1], &nodes[..]] {
        let config = || long_timeouts().retry_delay(ms(20)).build().unwrap();
        let (holder, waiter) = (manager::<R>(nodes, config()), manager::<R>(nodes, config()));
        let (free, taken) = (key("free"), key("taken"));
        let lease = holder.lock(taken.clone()).acquire().await.unwrap();
        let both = Locks::new([waiter.lock(free.clone()), waiter.lock(taken.clone())]);

        let refused = both.try_acquire().await.unwrap_err();
        assert_eq!((refused.part, &refused.resource), (1, &taken));
        assert!(
            refused
                .to_string()
                .starts_with(&format!("{taken}: not acquired")),
            "{refused}"
        );
        assert_matches!(refused.into(), Error::NotAcquired(failure) if failure.is_taken());
        wait_until_idle(&waiter).await;
        assert_eq!(nodes_with_key(nodes, &free), 0);

        let acquire = both.acquire_within(HANG_LIMIT);
        let other = async {
            // The waiting caller must give the free one up, or this one would never get it.
            let other = holder
                .lock(free.clone())
                .acquire_within(HANG_LIMIT)
                .await
                .unwrap();
            other.release().await.unwrap();
            lease.release().await.unwrap();
        };
        let (leases, ()) = futures_util::future::join(acquire, other).await;
        let leases = leases.unwrap();
        assert_eq!(
            leases
                .iter()
                .map(|lease| lease.resource())
                .collect::<Vec<_>>(),
            [&*free, &*taken]
        );
        leases.release().await.unwrap();
    }
}

pub async fn loss_of_a_part_ends_the_whole<R: Adapter>() {
    let nodes = shared_primaries(1);
    let manager = manager::<R>(&nodes, long_timeouts().build().unwrap());
    let (kept, stolen) = (key("kept"), key("stolen"));
    let locks = [
        manager.lock(kept.clone()),
        manager.lock(stolen.clone()).auto_renew(ms(100)),
    ];
    let leases: Leases<R> = Locks::new(locks).acquire().await.unwrap();
    assert!(leases.is_valid());
    let lost = leases.lost();
    nodes[0].set(&stolen, "another client");
    let is_loss = |error: &PartError| {
        error.part == 1
            && matches!(&error.error, Error::LockLost(lost) if lost.reason == LossReason::Refused)
    };
    let stopped = leases.run(pending::<()>()).await.unwrap_err();
    assert!(is_loss(&stopped) && is_loss(&lost.await), "{stopped}");
    assert!(!leases.is_valid() && leases[0].is_valid() && leases.check().is_err());
    // The other lease is released all the same.
    assert!(is_loss(&leases.release().await.unwrap_err()));
    wait_until_idle(&manager).await;
    assert_eq!(nodes[0].get(&kept), None);
    assert_eq!(nodes[0].get(&stolen).as_deref(), Some("another client"));
    nodes[0].del(&stolen);
}

/// Drops the acquire after each number of polls, while both locks are free, and while one of them is taken.
pub async fn acquire_of_several_dropped_at_any_poll_leaves_no_key<R: Adapter>() {
    let nodes = shared_primaries(3);
    for (nodes, is_taken) in [
        (&nodes[..1], false),
        (&nodes[..1], true),
        (&nodes[..], false),
        (&nodes[..], true),
    ] {
        let config = long_timeouts().retry_delay(ms(4)).build().unwrap();
        let taken = key("taken");
        if is_taken {
            nodes
                .iter()
                .for_each(|node| node.set(&taken, "another client"));
        }
        for polls in 0.. {
            let manager = manager::<R>(nodes, config.clone());
            let free = key("free");
            let both = Locks::new([manager.lock(free.clone()), manager.lock(taken.clone())]);
            let mut completed = false;
            {
                let mut acquire = pin!(both.acquire_within(ms(30)));
                for _ in 0..polls {
                    if acquire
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
            wait_until_idle(&manager).await;
            assert_eq!(nodes_with_key(nodes, &free), 0, "after {polls} polls");
            assert_eq!(
                nodes_with_key(nodes, &taken),
                if is_taken { nodes.len() } else { 0 }
            );
            if completed {
                break;
            }
        }
        for node in nodes {
            node.del(&taken);
        }
    }
}

/// Eight processes share three resources, and one more uses an ordinary lock on the first of them.
pub async fn lock_any_gives_each_resource_to_one_holder<R: Adapter>() {
    let nodes = shared_primaries(3);
    for nodes in [&nodes[..1], &nodes[..]] {
        let keys = [key("gpu"), key("gpu"), key("gpu")];
        let (inside, done) = (free(keys.len()), AtomicUsize::new(0));
        let clients = (0..9).map(async |client| {
            let manager = manager::<R>(nodes, long_timeouts().retry_delay(ms(20)).build().unwrap());
            let (any, first) = (
                manager.lock_any(keys.clone()),
                manager.lock(keys[0].clone()),
            );
            for _ in 0..4 {
                let lease = match client {
                    0 => first.acquire_within(HANG_LIMIT).await.unwrap(),
                    _ => any.acquire_within(HANG_LIMIT).await.unwrap(),
                };
                let resource = keys
                    .iter()
                    .position(|key| **key == *lease.resource())
                    .unwrap();
                lease.run(work_alone::<R>(&inside[resource])).await.unwrap();
                lease.release().await.unwrap();
                done.fetch_add(1, Ordering::Relaxed);
            }
            wait_until_idle(&manager).await;
        });
        join_all(clients).await;
        assert_eq!(done.into_inner(), 36);
        eventually::<R>("no key is left", HANG_LIMIT, || {
            keys.iter().all(|key| nodes_with_key(nodes, key) == 0)
        })
        .await;
    }
}

/// Nine processes lock one, two or all of three resources, in any order and with fencing tokens from one counter.
pub async fn lock_all_excludes_all_locks_with_a_common_resource<R: Adapter>() {
    let nodes = shared_primaries(3);
    for nodes in [&nodes[..1], &nodes[..]] {
        let (keys, fence) = ([key("set"), key("set"), key("set")], key("set-fence"));
        let (inside, last_tokens) = (free(keys.len()), [const { AtomicU64::new(0) }; 3]);
        let clients = (0..9).map(async |client| {
            let manager = manager::<R>(nodes, long_timeouts().retry_delay(ms(20)).build().unwrap());
            let resources: &[usize] = [&[0][..], &[1, 0], &[2, 1], &[0, 2, 1], &[2]][client % 5];
            let names = resources.iter().map(|resource| keys[*resource].clone());
            let lock = manager.lock_all(names).fencing(fence.clone());
            for _ in 0..4 {
                let lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
                let token = lease.fencing_token().unwrap().get();
                for last_token in resources.iter().map(|resource| &last_tokens[*resource]) {
                    assert!(last_token.swap(token, Ordering::SeqCst) < token);
                }
                lease.extend(ms(60_000)).await.unwrap();
                join_all(
                    resources
                        .iter()
                        .map(|resource| work_alone::<R>(&inside[*resource])),
                )
                .await;
                lease.release().await.unwrap();
            }
            wait_until_idle(&manager).await;
        });
        join_all(clients).await;
        assert!(keys.iter().all(|key| nodes_with_key(nodes, key) == 0));
        nodes.iter().for_each(|node| _ = node.del(&fence));
    }
}

/// The first refusal decides the attempt, and the second one comes late.
pub async fn lock_all_is_taken_while_a_node_is_down<R: Adapter>() {
    let (nodes, keys) = (shared_primaries(2), [key("free"), key("taken")]);
    let urls = [
        format!("redis://{}", unused_address()),
        nodes[0].url(),
        nodes[1].url(),
    ];
    let manager = redlock::<R, _>(urls, long_timeouts().build().unwrap());
    for node in &nodes {
        node.set_px(&keys[1], "another client", LONG);
    }
    let both = manager.lock_all(keys);
    for lock in [both.clone(), both.fencing(key("fence"))]
        .iter()
        .cycle()
        .take(10)
    {
        let refused = lock.try_acquire().await.unwrap_err();
        assert_matches!(&refused, Error::NotAcquired(failure) if failure.is_taken());
    }
}
