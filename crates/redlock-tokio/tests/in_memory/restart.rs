//! A server in memory restarts under a holder with the default settings.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::assert_matches;
use std::time::Duration;

use redlock_tokio::{Config, Error, Lease, Manager, MemoryServer, Tokio};
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

fn process(server: &MemoryServer) -> Manager {
    Manager::single(server, Config::default()).unwrap()
}

/// Checks that a rival is refused, and that the lease outlasts its ttl.
async fn assert_only_holder(lease: Lease, rival: &Manager) {
    let refused = rival.lock("r").try_acquire().await;
    assert_matches!(refused, Err(error) if error.is_taken());

    sleep(100 * SECOND).await;
    assert_eq!(lease.check(), Ok(()));
    lease.release().await.unwrap();
    let _next = rival.lock("r").try_acquire().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn restart_without_data_gives_one_holder() {
    for held_for in [0, 100, 500, 5_000, 10_000].map(Duration::from_millis) {
        let server = MemoryServer::new(Tokio::default());
        let lease = process(&server).lock("r").acquire().await.unwrap();
        if !held_for.is_zero() {
            sleep(held_for).await;
        }

        server.restart_empty();
        assert_only_holder(lease, &process(&server)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn lease_is_restored_after_each_restart_with_its_fencing_token() {
    let server = MemoryServer::new(Tokio::default());
    let manager = process(&server);
    let lease = manager.lock("r").fencing("fence").acquire().await.unwrap();
    let counter = server.get("fence");

    for _ in 0..3 {
        sleep(SECOND).await;
        server.restart_empty();
        lease.extend(30 * SECOND).await.unwrap();
        assert_eq!(server.get("fence"), counter);
    }
    assert_only_holder(lease, &process(&server)).await;
}

#[tokio::test(start_paused = true)]
async fn guard_begins_at_the_end_of_an_outage() {
    let faults: [fn(&MemoryServer, bool); 3] = [
        MemoryServer::refuse,
        MemoryServer::lose_requests,
        |server, hangs| {
            if hangs {
                server.hang();
            } else {
                server.resume();
            }
        },
    ];
    for set_fault in faults {
        let server = MemoryServer::new(Tokio::default());
        let lease = process(&server).lock("r").acquire().await.unwrap();
        let rival = process(&server);
        sleep(SECOND).await;

        server.restart_empty();
        set_fault(&server, true);
        let failed = rival.lock("r").try_acquire().await;
        assert_matches!(failed, Err(Error::NotAcquired(failure)) if failure.is_unreachable());
        sleep(12 * SECOND).await;

        set_fault(&server, false);
        assert_only_holder(lease, &rival).await;
    }
}

#[tokio::test(start_paused = true)]
async fn restart_of_all_nodes_gives_one_holder() {
    let servers = [(); 3].map(|()| MemoryServer::new(Tokio::default()));
    let process = || Manager::redlock(&servers, Config::default()).unwrap();
    let lease = process().lock("r").acquire().await.unwrap();
    sleep(SECOND).await;

    servers.iter().for_each(MemoryServer::restart_empty);
    assert_only_holder(lease, &process()).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_restarted_server_makes_a_call_wait_and_only_with_the_guard() {
    let server = MemoryServer::new(Tokio::default());
    let time_to_acquire = async |manager: Manager| {
        let started = Instant::now();
        let lease = manager.lock("r").try_acquire().await.unwrap();
        lease.release().await.unwrap();
        started.elapsed()
    };
    assert_eq!(time_to_acquire(process(&server)).await, Duration::ZERO);

    server.restart_empty();
    let config = Config::builder().restart_guard(Duration::ZERO);
    let unguarded = Manager::single(&server, config.build().unwrap()).unwrap();
    assert_eq!(time_to_acquire(unguarded).await, Duration::ZERO);
    assert_eq!(time_to_acquire(process(&server)).await, 2 * SECOND);
    assert_eq!(time_to_acquire(process(&server)).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn key_that_is_removed_is_not_restored() {
    let server = MemoryServer::new(Tokio::default());
    let lease = process(&server).lock("r").acquire().await.unwrap();
    server.restart_empty();
    sleep(SECOND).await;

    assert!(server.remove("r"));
    lease.lost().await;
    assert_eq!(server.get("r"), None);
}
