//! How long callers have waited and held, in `stats()`.

use std::future::pending;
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

fn oldest(manager: &Manager) -> Option<(String, Duration)> {
    let lease = manager.stats().oldest_lease?;
    Some((lease.resource().to_owned(), lease.age()))
}

#[tokio::test(start_paused = true)]
async fn work_that_hangs_shows_as_the_oldest_lease() {
    let manager = Manager::single(MemoryServer::new(Tokio::default()), Config::default()).unwrap();
    assert_eq!(oldest(&manager), None);

    let lock = manager.lock("hangs");
    let hanging = tokio::spawn(async move { lock.run(async |_| pending::<()>().await).await });
    sleep(ms(90_000)).await;
    let younger = manager.lock("younger").acquire().await.unwrap();
    sleep(ms(5_000)).await;
    assert_eq!(oldest(&manager), Some(("hangs".to_owned(), ms(95_000))));

    hanging.abort();
    hanging.await.unwrap_err();
    assert_eq!(oldest(&manager), Some(("younger".to_owned(), ms(5_000))));

    younger.release().await.unwrap();
    assert_eq!(oldest(&manager), None);
}

#[tokio::test(start_paused = true)]
async fn oldest_lease_counts_neither_a_wait_nor_a_lost_lease() {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    server.set("r", "another client", Some(ms(20_000)));

    let lock = manager.lock("r");
    let (lease, ()) = tokio::join!(lock.acquire_within(ms(60_000)), async {
        sleep(ms(10_000)).await;
        assert_eq!(oldest(&manager), None);
    });
    sleep(ms(700)).await;
    assert_eq!(oldest(&manager), Some(("r".to_owned(), ms(700))));

    let lease = lease.unwrap();
    server.remove("r");
    lease.lost().await;
    assert_eq!(oldest(&manager), None);
}

#[tokio::test(start_paused = true)]
async fn oldest_lease_may_be_a_part_of_a_call_and_have_a_long_name() {
    let manager = Manager::single(MemoryServer::new(Tokio::default()), Config::default()).unwrap();
    let any = manager.lock_any(["€".repeat(100)]);
    let _lease = any.acquire().await.unwrap();
    sleep(ms(300)).await;

    assert_eq!(oldest(&manager), Some(("€".repeat(85), ms(300))));
}

#[tokio::test(start_paused = true)]
async fn stats_are_copied_and_stay_equal_while_a_lease_only_ages() {
    let manager = Manager::single(MemoryServer::new(Tokio::default()), Config::default()).unwrap();
    let _lease = manager.lock("r").acquire().await.unwrap();
    let before = manager.stats();
    sleep(ms(1_000)).await;

    assert_eq!([manager.stats(); 2], [before; 2]);
}
