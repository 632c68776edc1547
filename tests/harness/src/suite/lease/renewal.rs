//! Extensions and renewals, and how a lost lease is noticed.

use std::assert_matches;

use redlock_driver::{Config, Error, LossReason, Manager, Renewal};

use crate::harness::{HANG_LIMIT, Stopwatch, own_servers, shared_primaries};
use crate::suite::support::{
    Adapter, LONG, by_deadline, eventually, key, long_timeouts, ms, nodes_with_key, redlock, sleep,
    urls, wait_until_idle,
};

/// Releases or drops 500 leases at different moments of their renewal. Their keys must not come back.
pub async fn renewal_ends_with_the_release<R: Adapter>() {
    let nodes = shared_primaries(3);
    let manager = redlock::<R, _>(
        urls(&nodes),
        long_timeouts().auto_renew(ms(100)).build().unwrap(),
    );
    let one = async |number: u64| {
        let key = key("renewed");
        let lease = manager.lock(key.clone()).acquire().await.unwrap();
        // Different delays for neighbours, spread over the whole range.
        sleep::<R>(ms(number * 149 % 351)).await;
        if number.is_multiple_of(2) {
            lease.release().await.unwrap();
        } else {
            drop(lease);
        }
        key
    };
    let mut keys = Vec::new();
    for batch in 0..10 {
        keys.extend(
            futures_util::future::join_all((0..50).map(|number| one(batch * 50 + number))).await,
        );
    }
    // A renewal may reach a slow node after the release has returned, but before its delete.
    wait_until_idle(&manager).await;
    let renewed = manager.stats().renewed;
    sleep::<R>(ms(300)).await;
    assert_eq!(manager.stats().renewed, renewed);
    for node in &nodes {
        let mut connection = node.connection();
        for key in &keys {
            assert_eq!(
                redis::cmd("PTTL").arg(&**key).query(&mut connection),
                Ok(-2),
                "{key} outlived its lease"
            );
        }
    }
    let stats = manager.stats();
    assert!(stats.renewed > 100, "too few renewals: {stats:?}");
}

pub async fn renewals_keep_their_interval<R: Adapter>() {
    let nodes = shared_primaries(3);
    let manager = redlock::<R, _>(
        urls(&nodes),
        long_timeouts().auto_renew(ms(100)).build().unwrap(),
    );
    let watch = Stopwatch::start();
    let lease = manager.lock(key("interval")).acquire().await.unwrap();
    eventually::<R>("thirty renewals", HANG_LIMIT, || {
        manager.stats().renewed >= 30
    })
    .await;
    assert!(lease.is_valid());
    let (renewed, most) = (manager.stats().renewed, watch.elapsed().as_millis() / 100);
    assert!(
        u128::from(renewed) <= most,
        "{renewed} renewals where {most} are due"
    );
    lease.release().await.unwrap();
}

pub async fn extension_refused_by_a_quorum_ends_the_lease<R: Adapter>() {
    let nodes = shared_primaries(3);
    let manager = redlock::<R, _>(urls(&nodes), long_timeouts().build().unwrap());
    let key = key("refused");
    let lease = manager.lock(key.clone()).acquire().await.unwrap();
    eventually::<R>("the key on every node", HANG_LIMIT, || {
        nodes_with_key(&nodes, &key) == 3
    })
    .await;
    nodes[0].del(&key);
    nodes[1].set(&key, "another client");
    let lost = lease.extend(2 * LONG).await.unwrap_err();
    assert_matches!(&lost, Error::LockLost(lost) if lost.reason == LossReason::Refused);
    assert!(!lease.is_valid());
    assert_eq!(lease.lost().await, LossReason::Refused);
    assert_eq!(nodes[0].get(&key), None, "an extension creates no key");
    assert_eq!(nodes[1].get(&key).as_deref(), Some("another client"));
    drop(lease);
    nodes[1].del(&key);
}

pub async fn failed_extension_keeps_the_lease<R: Adapter>() {
    let Some(nodes) = own_servers(3) else { return };
    let manager = redlock::<R, _>(
        urls(&nodes),
        long_timeouts()
            .operation_timeout(ms(1_000))
            .build()
            .unwrap(),
    );
    let lease = manager
        .lock("unreachable")
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    eventually::<R>("the key on every node", HANG_LIMIT, || {
        nodes_with_key(&nodes, "unreachable") == 3
    })
    .await;
    nodes[0].freeze();
    nodes[1].freeze();
    let before = lease.valid_for();
    let failed = lease.extend(2 * LONG).await.unwrap_err();
    assert_matches!(failed, Error::NotExtended(_));
    assert!(
        lease.is_valid() && lease.valid_for() < before,
        "the validity has not changed"
    );
    nodes[0].thaw();
    nodes[1].thaw();
    let watch = Stopwatch::start();
    while let Err(failed) = lease.extend(ms(2_000)).await {
        assert_matches!(failed, Error::NotExtended(_));
        assert!(
            watch.elapsed() < HANG_LIMIT,
            "the extension still fails: {failed}"
        );
        sleep::<R>(ms(20)).await;
    }
    assert_eq!(
        lease.lost().await,
        LossReason::Expired,
        "without renewal the lease expires"
    );
}

pub async fn renewed_lease_outlives_its_ttl<R: Adapter>() {
    let nodes = shared_primaries(3);
    // Only a pause of the whole machine for 2 s could lose the lease.
    let ttl = ms(2_500);
    let manager = redlock::<R, _>(
        urls(&nodes),
        long_timeouts()
            .ttl(ttl)
            .auto_renew(ms(200))
            .build()
            .unwrap(),
    );
    let lock = manager.lock(key("kept"));
    let lease = lock.acquire().await.unwrap();
    let watch = Stopwatch::start();
    while watch.elapsed() < ttl + ttl / 2 {
        sleep::<R>(ms(100)).await;
        assert!(lease.is_valid());
        assert!(lock.try_acquire().await.is_err(), "the resource is locked");
    }
    lease.release().await.unwrap();
}

pub async fn lease_expires_locally_when_the_quorum_is_gone<R: Adapter>() {
    let Some(nodes) = own_servers(3) else { return };
    let config = long_timeouts()
        .ttl(ms(2_000))
        .auto_renew(Renewal::ThirdOfTtl)
        .build()
        .unwrap();
    let manager = redlock::<R, _>(urls(&nodes), config);
    let lease = manager.lock("quorum").acquire().await.unwrap();
    // The next renewal is 600 ms away then.
    eventually::<R>("the lease is renewed", HANG_LIMIT, || {
        manager.stats().renewed >= 2
    })
    .await;
    let lost = lease.lost();
    nodes[0].kill();
    nodes[1].kill();
    let (watch, left) = (Stopwatch::start(), lease.valid_for());
    let (reason, _) = by_deadline::<R, _>(left, lost).await;
    assert_eq!(reason, LossReason::Expired);
    assert!(!lease.is_valid());
    let taken = watch.elapsed();
    assert!(
        taken + ms(5) > left,
        "still held while valid: {taken:?} of {left:?}"
    );
}

pub async fn stolen_key_is_noticed_at_the_next_renewal<R: Adapter>() {
    let nodes = shared_primaries(1);
    let config = long_timeouts().auto_renew(ms(100)).build().unwrap();
    let manager: Manager<R> = Manager::single(nodes[0].url(), config).unwrap();
    let key = key("stolen");
    let lease = manager.lock(key.clone()).acquire().await.unwrap();
    let lost = [lease.lost(), lease.lost()];
    nodes[0].set(&key, "another client");
    let renewed = manager.stats().renewed;
    for lost in lost {
        assert_eq!(lost.await, LossReason::Refused);
    }
    // A renewal may have been executed before the key was changed, and its reply counted after that.
    assert!(
        manager.stats().renewed <= renewed + 1,
        "a later renewal noticed it"
    );
    assert!(!lease.is_valid());
    drop(lease);
    wait_until_idle(&manager).await;
    assert_eq!(nodes[0].get(&key).as_deref(), Some("another client"));
    nodes[0].del(&key);
}

pub async fn each_kind_of_lock_is_renewed_by_default<R: Adapter>() {
    let nodes = shared_primaries(1);
    let config = Config::builder().ttl(ms(6_000));
    let manager = Manager::<R>::single(nodes[0].url(), config.build().unwrap()).unwrap();
    let pair = || [key("{a}"), key("{a}")];

    let plain = manager.lock(key("plain")).acquire_within(HANG_LIMIT).await;
    let all = manager.lock_all(pair()).acquire_within(HANG_LIMIT).await;
    let any = manager.lock_any(pair()).acquire_within(HANG_LIMIT).await;
    sleep::<R>(ms(6_500)).await;

    for lease in [plain, all, any].map(Result::unwrap) {
        assert!(lease.is_valid() && nodes[0].get(lease.resource()).is_some());
    }
}
