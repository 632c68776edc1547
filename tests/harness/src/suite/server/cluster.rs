//! A Redis Cluster as one logical node, through a connection of the `redis` crate.
//!
//! These tests are not in [`suite!`](macro@crate::suite), because each adapter connects to a cluster in its own way.
//! They have a macro of their own, [`cluster_suite!`](macro@crate::cluster_suite).

use std::assert_matches;

use redlock_driver::{ConfigError, Connection, Error, LossReason, Manager, Node};

use crate::harness::{Cluster, HANG_LIMIT, may_own_servers};
use crate::suite::support::{Adapter, by_deadline, eventually, long_timeouts, ms, wait_until_idle};

/// Makes a `#[test]` of each function of this module, for an adapter, a function that blocks on a future, and a
/// function that connects to the cluster at some URLs.
#[macro_export]
macro_rules! cluster_suite {
    ($adapter:ty, $block_on:path, $connect:path) => {
        $crate::cluster_suite! { @tests $adapter, $block_on, $connect,
            leases_work_on_every_shard,
            moved_slot_is_followed,
            dead_shard_ends_only_its_own_leases,
        }
    };
    (@tests $adapter:ty, $block_on:path, $connect:path, $($test:ident),* $(,)?) => {
        $(
            #[test]
            #[ignore = "slow"]
            fn $test() {
                let test = $crate::suite::server::cluster::$test::<$adapter, _>($connect);
                $block_on($crate::suite::run::<$adapter>(Box::pin(test)));
            }
        )*
    };
}

/// Hash tags whose slots are on the shards 2, 0, 1 and 2.
const TAGS: [&str; 4] = ["{a}", "{b}", "{c}", "{d}"];

fn manager<R: Adapter>(connection: impl Connection, attempts: u32) -> Manager<R> {
    let config = long_timeouts().ttl(ms(60_000)).attempts(attempts);
    Manager::single(Node::cluster("shards", connection), config.build().unwrap()).unwrap()
}

pub async fn leases_work_on_every_shard<R: Adapter, C: Connection>(
    connect: impl AsyncFn(Vec<String>) -> C,
) {
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::start();
    let manager = manager::<R>(connect(cluster.urls()).await, 1);
    // The counter fits only one of the resources, which are asked in random order.
    let any = manager
        .lock_any(["{a}:gpu", "{b}:gpu"])
        .fencing("{a}:fence");
    for _ in 0..20 {
        assert_matches!(
            any.acquire().await,
            Err(Error::Config(ConfigError::CrossSlot { .. }))
        );
    }
    let mut shards = std::collections::BTreeSet::new();
    for tag in TAGS {
        let (key, fence) = (format!("orders:{tag}:lock"), format!("orders:{tag}:fence"));
        let shard = &cluster.shards()[cluster.shard_of(&key)];
        shards.insert(cluster.shard_of(&key));
        let lock = manager
            .lock(key.as_str())
            .fencing(fence)
            .auto_renew(ms(100));
        for number in 1..=3 {
            let lease = lock.acquire().await.unwrap();
            assert_eq!(lease.fencing_token().unwrap().get(), number);
            assert_eq!(
                shard.get(&key).as_deref(),
                Some(lease.token().to_hex().as_str())
            );
            let taken = lock.acquire().await.unwrap_err();
            assert_matches!(&taken, Error::NotAcquired(failure) if failure.is_taken());
            lease.extend(ms(600_000)).await.unwrap();
            assert!(shard.pttl(&key) > 300_000);
            let renewed = manager.stats().renewed;
            eventually::<R>("the lease is renewed", HANG_LIMIT, || {
                manager.stats().renewed > renewed
            })
            .await;
            lease.release().await.unwrap();
            assert_eq!(shard.get(&key), None);
        }
        let both = manager
            .lock_all([format!("stock:{tag}"), key.clone()])
            .acquire()
            .await
            .unwrap();
        assert_eq!(shard.get(&key), shard.get(&format!("stock:{tag}")));
        both.release().await.unwrap();
        let plain = manager
            .lock(key.as_str())
            .auto_renew(ms(100))
            .acquire()
            .await
            .unwrap();
        shard.set(&key, "another client");
        assert_eq!(plain.lost().await, LossReason::Refused);
        drop(plain);
        wait_until_idle(&manager).await;
        assert_eq!(shard.get(&key).as_deref(), Some("another client"));
    }
    assert_eq!(shards.len(), 3, "the keys are on all shards");

    // The two keys are on different shards, so nothing is sent.
    let before: u64 = cluster
        .shards()
        .iter()
        .map(|shard| shard.command_calls("evalsha"))
        .sum();
    let refused = manager
        .lock("orders:1")
        .fencing("orders:1:fence")
        .acquire()
        .await
        .unwrap_err();
    assert_matches!(refused, Error::Config(ConfigError::CrossSlot { .. }));
    let refused = manager
        .lock_all(["orders:1", "orders:2"])
        .acquire()
        .await
        .unwrap_err();
    assert_matches!(
        refused,
        Error::Config(ConfigError::ResourcesCrossSlot { .. })
    );
    assert_eq!(
        before,
        cluster
            .shards()
            .iter()
            .map(|shard| shard.command_calls("evalsha"))
            .sum::<u64>()
    );
}

/// The client still asks the old shard. Its error says that nothing was executed, and the next attempt goes to the new
/// shard.
pub async fn moved_slot_is_followed<R: Adapter, C: Connection>(
    connect: impl AsyncFn(Vec<String>) -> C,
) {
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::start();
    let manager = manager::<R>(connect(cluster.urls()).await, 5);
    let key = "{a}";
    let lock = manager.lock(key).fencing("{a}:fence");
    lock.acquire().await.unwrap().release().await.unwrap();
    let (old, new) = (cluster.shard_of(key), (cluster.shard_of(key) + 1) % 3);
    assert!(cluster.shards()[old].del("{a}:fence"));
    cluster.move_slot_of(key, new);

    let lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
    assert!(
        manager.stats().attempts_failed > 0,
        "the first attempt reached the old shard"
    );
    assert_eq!(
        cluster.shards()[new].get(key).as_deref(),
        Some(lease.token().to_hex().as_str())
    );
    lease.extend(ms(600_000)).await.unwrap();
    lease.release().await.unwrap();
    assert_eq!(cluster.shards()[new].get(key), None);
}

/// The shards have no replicas. Leases on the dead shard expire, and the others go on.
pub async fn dead_shard_ends_only_its_own_leases<R: Adapter, C: Connection>(
    connect: impl AsyncFn(Vec<String>) -> C,
) {
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::start();
    let manager = manager::<R>(connect(cluster.urls()).await, 1);
    let [dead, alive] = ["{a}", "{b}"];
    assert_ne!(cluster.shard_of(dead), cluster.shard_of(alive));
    let doomed = manager
        .lock(dead)
        .ttl(ms(2_000))
        .auto_renew(ms(200))
        .acquire()
        .await
        .unwrap();
    let kept = manager
        .lock(alive)
        .auto_renew(ms(200))
        .acquire()
        .await
        .unwrap();
    cluster.shards()[cluster.shard_of(dead)].kill();
    assert_eq!(
        by_deadline::<R, _>(doomed.valid_for(), doomed.lost())
            .await
            .0,
        LossReason::Expired
    );

    let short_timeout = manager
        .lock(dead)
        .configure(|settings| settings.operation_timeout(ms(500)));
    for _ in 0..3 {
        let refused = by_deadline::<R, _>(ms(500), short_timeout.acquire())
            .await
            .0
            .unwrap_err();
        let unreachable =
            matches!(&refused, Error::NotAcquired(failure) if failure.is_unreachable());
        assert!(unreachable, "{refused}");
        assert!(refused.to_string().contains("shards"), "{refused}");
    }
    assert!(kept.is_valid(), "its shard works");
    kept.extend(ms(600_000)).await.unwrap();
    kept.release().await.unwrap();
}
