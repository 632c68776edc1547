//! Calls after a time in which replies were late or lost.

use std::time::Duration;

use futures_util::future::join_all;
use redlock_tokio::{Config, Lock, Manager, MemoryServer, Tokio};
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn lone_client_does_not_pause_once_the_server_has_caught_up() {
    for failed_calls in 1..=20 {
        let server = MemoryServer::new(Tokio::default());
        let manager = Manager::single(&server, Config::default()).unwrap();
        let lock = manager.lock("r");

        server.set_reply_delay(Duration::from_secs(1));
        for _ in 0..failed_calls {
            lock.acquire().await.unwrap_err();
        }
        server.set_reply_delay(Duration::ZERO);
        sleep(Duration::from_secs(2)).await;

        let begun = Instant::now();
        let _lease = lock.acquire().await.unwrap();
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn outage_does_not_make_a_few_calls_wait_for_each_other() {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    let locks = ["a", "b", "c", "d", "e"].map(|name| manager.lock(name));

    server.lose_requests(true);
    let begun = Instant::now();
    for _ in 0..40 {
        join_all(locks.iter().map(Lock::try_acquire)).await;
    }
    assert_eq!(begun.elapsed(), Duration::from_secs(20));

    server.lose_requests(false);
    server.set_reply_delay(Duration::from_millis(300));
    let leases = join_all(locks.iter().map(Lock::try_acquire)).await;
    assert!(leases.iter().all(Result::is_ok), "{leases:?}");
}

#[tokio::test(start_paused = true)]
async fn call_right_after_late_replies_outlasts_the_pause() {
    for failed_calls in 1..=20 {
        let server = MemoryServer::new(Tokio::default());
        let manager = Manager::single(&server, Config::default()).unwrap();

        server.set_reply_delay(Duration::from_millis(700));
        for _ in 0..failed_calls {
            manager.lock("a").try_acquire().await.unwrap_err();
        }
        server.set_reply_delay(Duration::ZERO);

        let _lease = manager.lock("b").try_acquire().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn lock_with_too_short_a_timeout_leaves_the_others_their_room() {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    server.set_reply_delay(Duration::from_millis(150));

    let timeout = Duration::from_millis(50);
    let hasty = manager
        .lock("r")
        .configure(|it| it.operation_timeout(timeout));
    for _ in 0..20 {
        hasty.try_acquire().await.unwrap_err();
    }

    let locks: Vec<_> = (0..20).map(|it| manager.lock(it.to_string())).collect();
    let leases = join_all(locks.iter().map(Lock::try_acquire)).await;
    assert!(leases.iter().all(Result::is_ok), "{leases:?}");
}
