//! Leases of three runtimes in one program, on the same servers: they exclude each other.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use redlock_driver::{Config, Connect, Error, Manager, Renewal};
use redlock_tests::harness::{HANG_LIMIT, shared_primaries, unique};

const TURNS: u64 = 40;

fn manager<R: Connect + Default>(urls: &[String]) -> Manager<R> {
    let config = Config::builder()
        .ttl(HANG_LIMIT)
        .operation_timeout(HANG_LIMIT);
    Manager::redlock(
        urls,
        config
            .retry_delay(Duration::from_millis(5))
            .build()
            .unwrap(),
    )
    .unwrap()
}

/// Increases a counter that only the lease protects.
async fn take_turns<R: Connect + Default>(urls: Vec<String>, key: String, counter: Arc<AtomicU64>) {
    let lock = manager::<R>(&urls)
        .lock(key)
        .auto_renew(Renewal::ThirdOfTtl);
    for _ in 0..TURNS {
        let lease = lock.acquire_within(5 * HANG_LIMIT).await.unwrap();
        let seen = counter.load(Ordering::SeqCst);
        R::default()
            .sleep_until(R::default().now().saturating_add(Duration::from_millis(2)))
            .await;
        counter.store(seen + 1, Ordering::SeqCst);
        lease.release().await.unwrap();
    }
}

#[test]
fn leases_of_three_runtimes_exclude_each_other() {
    let urls: Vec<String> = shared_primaries(3).iter().map(|node| node.url()).collect();
    let (key, counter) = (unique("mixed"), Arc::new(AtomicU64::new(0)));
    let threads = [
        {
            let (urls, key, counter) = (urls.clone(), key.clone(), Arc::clone(&counter));
            thread::spawn(move || {
                let runtime = tokio::runtime::Runtime::new().unwrap();
                runtime.block_on(take_turns::<redlock_tokio::Tokio>(urls, key, counter));
            })
        },
        {
            let (urls, key, counter) = (urls.clone(), key.clone(), Arc::clone(&counter));
            thread::spawn(move || {
                async_std::task::block_on(take_turns::<redlock_async_std::AsyncStd>(
                    urls, key, counter,
                ));
            })
        },
        {
            let counter = Arc::clone(&counter);
            thread::spawn(move || {
                smol::block_on(take_turns::<redlock_smol::Smol>(urls, key, counter));
            })
        },
    ];
    for thread in threads {
        thread.join().unwrap();
    }
    assert_eq!(counter.load(Ordering::SeqCst), 3 * TURNS);
}

/// One thread holds two leases of two runtimes at the same time. Both are renewed beyond their ttl and then released.
#[test]
fn leases_of_two_runtimes_can_be_held_by_one_thread() {
    let nodes = shared_primaries(3);
    let urls: Vec<String> = nodes.iter().map(|node| node.url()).collect();
    let (one, other) = (unique("side"), unique("side"));
    // Only a pause of the whole machine for 2 s could lose a lease.
    let ttl = Duration::from_millis(2_500);
    let renewal = Duration::from_millis(200);
    let tokio = tokio::runtime::Runtime::new().unwrap();
    let first = manager::<redlock_tokio::Tokio>(&urls)
        .lock(one.as_str())
        .ttl(ttl)
        .auto_renew(renewal);
    let second = manager::<redlock_async_std::AsyncStd>(&urls)
        .lock(other.as_str())
        .ttl(ttl)
        .auto_renew(renewal);
    let first_lease = tokio.block_on(first.acquire()).unwrap();
    let second_lease = async_std::task::block_on(second.acquire()).unwrap();
    thread::sleep(ttl + ttl / 2);
    assert!(first_lease.is_valid() && second_lease.is_valid());

    // The first lease excludes the other runtime.
    let intruder = manager::<redlock_async_std::AsyncStd>(&urls).lock(one.as_str());
    let refused = async_std::task::block_on(intruder.try_acquire()).unwrap_err();
    assert_matches!(refused, Error::NotAcquired(failure) if failure.is_taken());
    tokio.block_on(first_lease.release()).unwrap();
    async_std::task::block_on(second_lease.release()).unwrap();
}
