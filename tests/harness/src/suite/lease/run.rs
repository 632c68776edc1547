//! Work under a lease, and the end of a manager.

use std::assert_matches;
use std::cell::Cell;

use redlock_driver::{Error, LockLost, LossReason, Renewal, RunError};

use crate::harness::{HANG_LIMIT, Stopwatch, own_servers, shared_primaries};
use crate::suite::support::{
    Adapter, LONG, WITHOUT_WAITING, by_deadline, eventually, key, long_timeouts, ms,
    nodes_with_key, redlock, repeat_until_fast, sleep, timed, urls,
};

pub async fn run_stops_the_work_when_the_lease_expires<R: Adapter>() {
    let nodes = shared_primaries(3);
    let manager = redlock::<R, _>(urls(&nodes), long_timeouts().ttl(ms(400)).build().unwrap());
    // On a busy machine the lease may expire before the acquire returns.
    let lease = manager
        .lock(key("expires"))
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    let (watch, left) = (Stopwatch::start(), lease.valid_for());
    let (stopped, _) = by_deadline::<R, _>(left, lease.run(sleep::<R>(LONG))).await;
    assert_eq!(stopped.unwrap_err().reason, LossReason::Expired);
    let took = watch.elapsed();
    assert!(took + ms(5) > left, "{took:?} of {left:?}");

    // Work that blocks its thread cannot be stopped. It still ends with an error.
    let lease = manager
        .lock(key("expires"))
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    let blocked = lease
        .run(async { std::thread::sleep(ms(600)) })
        .await
        .unwrap_err();
    assert_eq!(blocked.reason, LossReason::Expired);
}

pub async fn error_of_the_work_is_returned<R: Adapter>() {
    let Some(nodes) = own_servers(3) else { return };
    let manager = redlock::<R, _>(
        urls(&nodes),
        long_timeouts()
            .attempts(1_000)
            .retry_delay(ms(20))
            .build()
            .unwrap(),
    );
    // For releases that get no reply.
    let short_timeout = |name: &str| {
        manager
            .lock(name)
            .configure(|settings| settings.operation_timeout(ms(200)))
    };
    let result = short_timeout("run")
        .run(async |lease| {
            assert!(lease.is_valid());
            nodes.iter().for_each(|node| node.freeze());
            Err::<(), _>("error of the work")
        })
        .await;
    assert_eq!(result, Ok(Err("error of the work")));
    nodes.iter().for_each(|node| node.thaw());

    // If the lease is lost too, the error contains both.
    let result = manager
        .lock("run-lost")
        .run(async |_| {
            nodes
                .iter()
                .for_each(|node| node.set("run-lost", "another client"));
            Err::<(), _>("error of the work")
        })
        .await;
    let lost = LockLost {
        reason: LossReason::Refused,
    };
    assert_eq!(
        result,
        Err(RunError::LostMeanwhile {
            lost,
            done: Err("error of the work")
        })
    );

    let lease = short_timeout("run-lease")
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    nodes.iter().for_each(|node| node.freeze());
    let result = lease.run(async { Err::<(), _>("error of the work") }).await;
    assert_eq!(result, Ok(Err("error of the work")));
    let release = lease.release().await.unwrap_err();
    assert_matches!(release, Error::NotReleased(_));
    nodes.iter().for_each(|node| node.thaw());
}

pub async fn validity_checks_need_no_network<R: Adapter>() {
    let Some(nodes) = own_servers(3) else { return };
    let manager = redlock::<R, _>(
        urls(&nodes),
        long_timeouts().operation_timeout(ms(500)).build().unwrap(),
    );
    let lease = manager
        .lock("valid")
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    nodes.iter().for_each(|node| node.freeze());
    let ask = async {
        sleep::<R>(ms(50)).await;
        // 1,000 times, during an extension that takes 500 ms.
        repeat_until_fast(ms(100), async || {
            for _ in 0..1_000 {
                assert!(lease.is_valid());
                assert!(lease.valid_for() > LONG / 2);
            }
        })
        .await;
    };
    let (extended, ()) = futures_util::future::join(lease.extend(LONG), ask).await;
    assert_matches!(extended, Err(Error::NotExtended(_)));
}

pub async fn run_releases_the_lease<R: Adapter>() {
    let nodes = shared_primaries(3);
    let manager = redlock::<R, _>(urls(&nodes), long_timeouts().build().unwrap());
    let key = key("scoped");
    let lock = manager.lock(key.clone());
    let held = lock
        .run(async |lease| (lease.is_valid(), nodes_with_key(&nodes, &key) >= 2))
        .await
        .unwrap();
    assert_eq!(held, (true, true));
    eventually::<R>("no key on any node", HANG_LIMIT, || {
        nodes_with_key(&nodes, &key) == 0
    })
    .await;

    // Dropped by its caller.
    let begun = Cell::new(false);
    {
        let scoped = std::pin::pin!(lock.run(async |_| {
            begun.set(true);
            sleep::<R>(LONG).await;
        }));
        let timeout =
            std::pin::pin!(eventually::<R>("the work has begun", HANG_LIMIT, || begun.get()));
        assert!(matches!(
            futures_util::future::select(scoped, timeout).await,
            futures_util::future::Either::Right(_)
        ));
    }
    eventually::<R>("no key on any node", HANG_LIMIT, || {
        nodes_with_key(&nodes, &key) == 0
    })
    .await;
    assert_eq!(
        manager.stats().given_up,
        1,
        "the lease was dropped, not released"
    );
}

pub async fn close_releases_every_lease<R: Adapter>() {
    let nodes = shared_primaries(3);
    let manager = redlock::<R, _>(urls(&nodes), long_timeouts().build().unwrap());
    let (held, wanted) = (key("closed"), key("closed"));
    let lease = manager
        .lock(held.clone())
        .auto_renew(Renewal::ThirdOfTtl)
        .acquire()
        .await
        .unwrap();
    let lost = lease.lost();
    nodes
        .iter()
        .for_each(|node| node.set(&wanted, "another client"));
    let waiting = manager.lock(wanted.clone());
    let (cancelled, ()) = futures_util::future::join(waiting.acquire_within(LONG), async {
        eventually::<R>("the caller waits", HANG_LIMIT, || {
            manager.stats().attempts_failed > 0
        })
        .await;
        let ((), took) = timed(manager.close()).await;
        assert!(took < WITHOUT_WAITING, "{took:?}");
    })
    .await;
    assert!(cancelled.unwrap_err().to_string().contains("cancelled"));
    assert_eq!(lost.await, LossReason::Closed);
    assert!(!lease.is_valid());
    assert_matches!(
        lease.release().await,
        Err(Error::LockLost(lost)) if lost.reason == LossReason::Closed
    );
    assert_eq!(nodes_with_key(&nodes, &held), 0);
    assert_eq!(
        manager.lock(held).acquire().await.unwrap_err(),
        Error::Closed
    );
    assert_eq!(manager.stats().running, 0);
    nodes.iter().for_each(|node| assert!(node.del(&wanted)));
}
