//! Callers that wait for the lease of another manager.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use redlock_tokio::{Config, ConfigBuilder, Manager, MemoryServer, Renewal, Tokio};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn servers<const N: usize>() -> [MemoryServer; N] {
    std::array::from_fn(|_| MemoryServer::new(Tokio::default()))
}

fn manager(nodes: &[MemoryServer], config: ConfigBuilder) -> Manager {
    let config = config.build().unwrap();
    match nodes {
        [node] => Manager::single(node, config).unwrap(),
        nodes => Manager::redlock(nodes, config).unwrap(),
    }
}

/// Settings with a retry delay of an hour.
fn patient() -> ConfigBuilder {
    Config::builder().ttl(ms(30_000)).retry_delay(ms(3_600_000))
}

#[tokio::test(start_paused = true)]
async fn waiting_caller_is_woken_by_release_and_expiry() {
    let (one, five) = (servers::<1>(), servers::<5>());
    for nodes in [&one[..], &five] {
        let (holder, waiter) = (manager(nodes, patient()), manager(nodes, patient()));
        let lease = holder.lock("r").acquire().await.unwrap();
        let waits = tokio::spawn({
            let lock = waiter.lock("r").auto_renew(Renewal::Off);
            async move { lock.acquire_within(ms(86_400_000)).await }
        });
        sleep(ms(10_000)).await;
        assert!(!waits.is_finished());
        let start = Instant::now();
        lease.release().await.unwrap();
        let lease = waits.await.unwrap().unwrap();
        assert!(start.elapsed() < ms(5), "{:?}", start.elapsed());

        // A crashed process releases nothing.
        std::mem::forget(lease);
        let start = Instant::now();
        holder
            .lock("r")
            .acquire_within(ms(86_400_000))
            .await
            .unwrap()
            .release()
            .await
            .unwrap();
        assert!(
            (29_600..30_100).contains(&start.elapsed().as_millis()),
            "{:?}",
            start.elapsed()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn caller_retries_after_the_delay_without_wake_on_release() {
    let nodes = servers::<1>();
    let waiter = manager(
        &nodes,
        Config::builder()
            .retry_delay(ms(1_000))
            .wake_on_release(false),
    );
    nodes[0].set("r", "another client", None);
    let waits = tokio::spawn(async move { waiter.lock("r").acquire_within(ms(60_000)).await });
    sleep(ms(1)).await;
    nodes[0].remove("r");
    let start = Instant::now();
    waits.await.unwrap().unwrap().release().await.unwrap();
    assert!(
        (990..1_600).contains(&start.elapsed().as_millis()),
        "{:?}",
        start.elapsed()
    );
}

/// All tasks hold the lease for 1 ms and acquire it again at once. Returns the number of leases of each manager.
async fn contend(managers: Vec<Manager>, tasks: usize, span: Duration) -> Vec<u32> {
    let end = Instant::now() + span;
    let mut contenders = JoinSet::new();
    let mut wins = Vec::new();
    for manager in managers {
        let won = Arc::new(AtomicU32::new(0));
        wins.push(Arc::clone(&won));
        for _ in 0..tasks {
            let (lock, won) = (manager.lock("r"), Arc::clone(&won));
            contenders.spawn(async move {
                while Instant::now() < end {
                    let lease = lock.acquire_within(ms(60_000)).await.unwrap();
                    won.fetch_add(1, Ordering::Relaxed);
                    sleep(ms(1)).await;
                    lease.release().await.unwrap();
                }
            });
        }
    }
    contenders.join_all().await;
    wins.iter()
        .map(|wins| wins.load(Ordering::Relaxed))
        .collect()
}

fn least_of_most(wins: &[u32]) -> f64 {
    f64::from(*wins.iter().min().unwrap()) / f64::from(*wins.iter().max().unwrap())
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn managers_get_similar_shares() {
    for (managers, tasks, share) in [(2, 1, 0.7), (8, 1, 0.7), (3, 20, 0.4)] {
        let nodes = servers::<1>();
        let managers = (0..managers)
            .map(|_| manager(&nodes, Config::builder()))
            .collect();
        let wins = contend(managers, tasks, ms(2_000)).await;
        // Tokio's timer rounds up, so 1 ms takes 2 ms.
        assert!(
            wins.iter().sum::<u32>() > 500 && least_of_most(&wins) > share,
            "{tasks} each: {wins:?}"
        );
    }
}

/// A manager acquires in the moment between two leases of another one. The delay of the requests makes room for that.
#[tokio::test(start_paused = true)]
async fn managers_without_wake_on_release_all_acquire() {
    let nodes = servers::<1>();
    nodes[0].set_request_delay(ms(1));
    let config = || {
        Config::builder()
            .retry_delay(ms(100))
            .wake_on_release(false)
    };
    let wins = contend(
        (0..4).map(|_| manager(&nodes, config())).collect(),
        1,
        ms(20_000),
    )
    .await;
    assert!(least_of_most(&wins) > 0.3, "{wins:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn yields_cost_little_without_contention() {
    let nodes = servers::<1>();
    let alone = manager(&nodes, Config::builder());
    let begun = Instant::now();
    let [wins] = contend(vec![alone], 1, ms(20_000)).await[..] else {
        panic!("one contender")
    };
    // The same without the yields to other managers.
    let each = begun.elapsed() / wins;
    let lease = manager(&nodes, Config::builder())
        .lock("other")
        .acquire()
        .await
        .unwrap();
    let start = Instant::now();
    sleep(ms(1)).await;
    lease.release().await.unwrap();
    assert!(
        each < start.elapsed() + start.elapsed() / 50,
        "{each:?} instead of {:?}",
        start.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn many_managers_are_served_in_turn_without_failed_attempts() {
    let nodes = servers::<3>();
    let managers: Vec<_> = (0..256)
        .map(|_| manager(&nodes, Config::builder()))
        .collect();
    let wins = contend(managers.clone(), 1, ms(1_000)).await;
    // The first never had to wait, and learns of the others later.
    assert!(
        wins[1..].iter().all(|other| other.abs_diff(wins[1]) <= 1) && wins[1] > 2,
        "{wins:?}"
    );
    // The one failed attempt tells a manager of the others.
    assert_eq!(
        managers
            .iter()
            .map(|manager| manager.stats().attempts_failed)
            .max(),
        Some(1)
    );
}

#[tokio::test(start_paused = true)]
async fn standby_behind_another_asks_every_ten_seconds() {
    let nodes = servers::<1>();
    nodes[0].set("r", "another client", None);
    let managers = [(); 2].map(|()| manager(&nodes, Config::builder()));
    for lock in managers.iter().map(|manager| manager.lock("r")) {
        tokio::spawn(async move { lock.acquire_within(Duration::MAX).await });
        sleep(ms(1)).await;
    }
    sleep(ms(65_000)).await;
    assert_eq!(managers[1].stats().attempts_failed, 7);
}
