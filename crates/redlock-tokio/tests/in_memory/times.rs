//! How long callers have waited and held, in `stats()`.

use std::time::Duration;

use redlock_tokio::{Config, Locks, Manager, MemoryServer, Tokio};
use tokio::time::{sleep, timeout};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[tokio::test(start_paused = true)]
async fn waits_include_the_queue_and_each_end_of_a_lease_counts_once() {
    let manager = Manager::single(MemoryServer::new(Tokio::default()), Config::default()).unwrap();
    let lock = manager
        .lock("r")
        .configure(|settings| settings.max_hold(ms(5_000)));
    let released = lock.acquire().await.unwrap();
    lock.try_acquire().await.unwrap_err();
    let (dropped, ()) = tokio::join!(lock.acquire_within(ms(9_000)), async {
        sleep(ms(700)).await;
        released.release().await.unwrap();
    });
    sleep(ms(100)).await;
    drop(dropped.unwrap());
    let lost = lock.try_acquire().await.unwrap();
    sleep(ms(9_000)).await;
    lost.release().await.unwrap_err();
    let handed_over = lock.try_acquire().await.unwrap();
    sleep(ms(200)).await;
    let _ticket = handed_over.hand_over(ms(1_000)).await.unwrap();
    timeout(ms(50), lock.acquire()).await.unwrap_err();

    let stats = manager.stats();
    assert_eq!((stats.waited.count(), stats.waited.sum()), (5, ms(700)));
    assert_eq!((stats.held.count(), stats.held.sum()), (4, ms(6_000)));
    let up_to = |millis| {
        stats
            .held
            .buckets()
            .find(|(bound, _)| *bound == ms(millis))
            .unwrap()
            .1
    };
    assert_eq!(
        [50, 100, 250, 1_000, 5_000, 3_600_000].map(up_to),
        [0, 1, 2, 3, 4, 4]
    );
}

#[tokio::test(start_paused = true)]
async fn call_for_several_resources_counts_once() {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    let take = || ["a", "b"].map(|name| server.set(name, "another client", Some(ms(1_000))));
    take();
    let lease = manager
        .lock_any(["a", "b"])
        .acquire_within(ms(9_000))
        .await
        .unwrap();
    sleep(ms(100)).await;
    lease.release().await.unwrap();
    take();
    let leases = Locks::new(["a", "b", "c"].map(|name| manager.lock(name)))
        .acquire_within(ms(9_000))
        .await;
    leases.unwrap().release().await.unwrap();

    let stats = manager.stats();
    assert_eq!((stats.waited.count(), stats.held.count()), (2, 4));
    assert!(
        (ms(2_000)..ms(2_100)).contains(&stats.waited.sum()),
        "{stats:?}"
    );
}
