//! One logical node behind sentinels, and what a failover does to its leases.

use std::assert_matches;

use redlock_driver::topology::Role;
use redlock_driver::{Config, Error, LossReason, Manager, Node, NotAcquiredReason};

use crate::harness::{
    HANG_LIMIT, SentinelDeployment, Stopwatch, may_own_servers, unused_address, url_encoded,
};
use crate::suite::support::{Adapter, LONG, by_deadline, eventually, long_timeouts, ms};

fn config() -> Config {
    long_timeouts().build().unwrap()
}

/// The URLs of two sentinels, of which the first one is down.
fn sentinels(deployment: &SentinelDeployment) -> [String; 2] {
    [
        format!("redis://{}", unused_address()),
        deployment.sentinel().url(),
    ]
}

/// Runs alone, because a sentinel must reply to the only attempt within 500 ms.
pub async fn serial_credentials_of_sentinels_and_primary_may_differ<R: Adapter>() {
    crate::needs!(Administration);
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::start_with_passwords("hunter2:@/%", "hunter3?&=");
    let [primary, _] = deployment.servers();
    for protocol in ["resp2", "resp3"] {
        let like = format!(
            "redis://:{}@any/1?protocol={protocol}",
            url_encoded("hunter2:@/%")
        );
        let node =
            Node::sentinel(sentinels(&deployment), SentinelDeployment::SERVICE).primary_like(like);
        let manager: Manager<R> = Manager::single(node, config()).unwrap();
        let lock = manager.lock("{a}").fencing("{a}:fence");
        let lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
        assert_eq!(
            primary.info("db1").map(|keys| keys.starts_with("keys=2,")),
            Some(true)
        );
        lease.extend(2 * LONG).await.unwrap();
        lease.release().await.unwrap();
        let report = manager.verify(HANG_LIMIT).await.unwrap();
        let server = report.nodes[0].server.as_ref().unwrap().as_ref().unwrap();
        assert_eq!(server.role, Role::Primary);
    }

    let right = format!("redis://:{}@any", url_encoded("hunter2:@/%"));
    let wrong = "redis://:hunter4@any".to_owned();
    let closed = format!("redis://{}", deployment.sentinel().address());
    for (sentinel, service, like, expected) in [
        (closed, SentinelDeployment::SERVICE, right.clone(), "NOAUTH"),
        (
            deployment.sentinel().url(),
            "another",
            right,
            "knows no primary called another",
        ),
        (
            deployment.sentinel().url(),
            SentinelDeployment::SERVICE,
            "redis://any".to_owned(),
            "NOAUTH",
        ),
        (
            deployment.sentinel().url(),
            SentinelDeployment::SERVICE,
            wrong,
            "authentication failed",
        ),
    ] {
        let node = Node::sentinel([sentinel], service).primary_like(like);
        let manager: Manager<R> = Manager::single(node, config()).unwrap();
        let refused = manager.lock("a").acquire().await.unwrap_err();
        let text = format!("{refused} {manager:?}");
        assert!(text.contains(expected), "{text}");
        assert!(
            text.contains(&format!("{service}@{}", deployment.sentinel().address())),
            "{text}"
        );
        assert!(!text.contains("hunter"), "{text}");
    }
}

/// The primary dies with three leases, and the replica has only one of their keys. Then the new primary dies too.
pub async fn failover_keeps_or_reports_each_lease<R: Adapter>() {
    crate::needs!(Administration);
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::start();
    let [old, new] = deployment.servers();
    let node = Node::sentinel(sentinels(&deployment), SentinelDeployment::SERVICE);
    let manager: Manager<R> = Manager::single(node, config()).unwrap();
    let kept = manager
        .lock("kept")
        .auto_renew(ms(200))
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    let forgotten = manager
        .lock("forgotten")
        .auto_renew(ms(200))
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    let unrenewed = manager
        .lock("unrenewed")
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    eventually::<R>("the replica has the keys", HANG_LIMIT, || {
        ["kept", "forgotten", "unrenewed"]
            .iter()
            .all(|key| new.get(key).is_some())
    })
    .await;
    new.config_set("replica-read-only", "no");
    assert!(new.del("forgotten") && new.del("unrenewed"));

    old.kill();
    let (lost, watch) = (forgotten.lost(), Stopwatch::start());
    eventually::<R>("the replica is promoted", HANG_LIMIT, || {
        // The last renewal was sent before the primary died.
        let most = LONG - LONG / 100 - watch.elapsed();
        let left = forgotten.valid_for();
        assert!(left <= most, "{left:?}, and {most:?} is possible");
        deployment.is_primary(1)
    })
    .await;
    assert_eq!(lost.await, LossReason::Refused, "{:?}", watch.elapsed());
    assert!(!forgotten.is_valid() && forgotten.valid_for().is_zero());
    assert_matches!(
        forgotten.extend(2 * LONG).await,
        Err(Error::LockLost(_) | Error::NotHeld(_))
    );
    // An extension reaches the new primary too.
    let refused = unrenewed.extend(2 * LONG).await.unwrap_err();
    assert_matches!(&refused, Error::LockLost(lost) if lost.reason == LossReason::Refused);
    assert!(!unrenewed.is_valid());

    // The lease whose key was replicated is renewed, and still excludes others.
    let renewed = manager.stats().renewed;
    eventually::<R>("the lease is renewed", HANG_LIMIT, || {
        manager.stats().renewed > renewed
    })
    .await;
    assert!(kept.is_valid());
    assert_eq!(
        new.get("kept").as_deref(),
        Some(kept.token().to_hex().as_str())
    );
    let taken = manager.lock("kept").try_acquire().await.unwrap_err();
    assert_matches!(&taken, Error::NotAcquired(failure) if failure.is_taken());
    let second = manager.lock("forgotten").try_acquire().await.unwrap();
    assert!(!forgotten.is_valid());
    drop((forgotten, unrenewed));
    second.release().await.unwrap();
    kept.extend(ms(2_000)).await.unwrap();

    // There is no replica left, so the lease expires.
    new.kill();
    assert_eq!(
        by_deadline::<R, _>(kept.valid_for(), kept.lost()).await.0,
        LossReason::Expired
    );
    assert!(!kept.is_valid());
    let refused = manager.lock("kept").try_acquire().await.unwrap_err();
    let unreachable = matches!(&refused, Error::NotAcquired(failure) if failure.reason == NotAcquiredReason::Unreachable);
    assert!(unreachable, "{refused}");
}

/// The connection to the old primary still works, and that server accepts writes for 10 s more.
pub async fn planned_failover_is_followed<R: Adapter>() {
    crate::needs!(Administration);
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::start();
    let [_, new] = deployment.servers();
    let node = Node::sentinel(sentinels(&deployment), SentinelDeployment::SERVICE);
    let manager: Manager<R> = Manager::single(node, config()).unwrap();
    let lease = manager
        .lock("held")
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    eventually::<R>("the replica has the key", HANG_LIMIT, || {
        new.get("held").is_some()
    })
    .await;
    deployment.begin_failover(0);
    eventually::<R>("the replica is promoted", HANG_LIMIT, || {
        deployment.is_primary(1)
    })
    .await;
    // The sentinel may not have switched yet.
    let second = manager.lock("second").acquire().await.unwrap();
    assert_eq!(
        new.get("second").as_deref(),
        Some(second.token().to_hex().as_str())
    );
    lease.extend(2 * LONG).await.unwrap();
    lease.release().await.unwrap();
    second.release().await.unwrap();
    assert_eq!((new.get("held"), new.get("second")), (None, None));
}
