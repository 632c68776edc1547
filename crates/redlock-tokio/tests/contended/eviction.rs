//! With the default settings, a server that is evicting keys grants no lease, and a healthy cache
//! is not refused.

use std::time::Duration;

use redis::cmd;
use redlock_tests::harness::{HANG_LIMIT, Server, Stopwatch, Warnings, may_own_servers};
use redlock_tokio::{Config, Error, LossReason, Manager};
use tokio::time::{sleep, timeout};

fn cache(policy: &str) -> Server {
    Server::builder()
        .direct()
        .arg("--maxmemory", "16mb")
        .arg("--maxmemory-policy", policy)
        .start()
}

/// Writes this many megabytes of pages without an expiry, as far as the server takes them.
fn fill(server: &Server, megabytes: usize) {
    let page = "x".repeat(10_000);
    let mut connection = server.connection();
    for number in 0..100 * megabytes {
        let _ = cmd("SET")
            .arg(format!("page:{number}"))
            .arg(&page)
            .exec(&mut connection);
    }
}

fn empty(server: &Server) {
    cmd("FLUSHALL").exec(&mut server.connection()).unwrap();
}

/// Evicts all keys with an expiry, and leaves the server with room.
fn evict(server: &Server) {
    let mut commands = redis::pipe();
    commands.cmd("SET").arg(&["page", "", "EX", "600"]);
    commands.cmd("CONFIG").arg(&["SET", "maxmemory", "1"]);
    commands.cmd("CONFIG").arg(&["SET", "maxmemory", "16mb"]);
    commands.exec(&mut server.connection()).unwrap();
    assert_ne!(server.info("evicted_keys").unwrap(), "0");
}

/// Lowers the limit of the server so that it is 95 % full.
fn make_nearly_full(server: &Server) {
    let used: u64 = server.info("used_memory").unwrap().parse().unwrap();
    server.config_set("maxmemory", &(used + used / 20).to_string());
}

/// Has the defaults, except for time for a busy machine.
fn manager(server: &Server, allow_eviction: bool) -> Manager {
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .allow_eviction(allow_eviction);
    Manager::single(server.url(), config.build().unwrap()).unwrap()
}

#[track_caller]
fn assert_evicting(error: &Error) {
    let text = error.to_string();
    for words in ["evicting", "separate Redis", "allow_eviction"] {
        assert!(text.contains(words), "{text}");
    }
    assert!(error.is_transient(), "{text}");
}

#[tokio::test]
async fn cache_with_room_grants_leases_and_is_warned_of_once() {
    if !may_own_servers() {
        return;
    }
    let server = cache("allkeys-lru");
    fill(&server, 8);
    let warnings = Warnings::record();

    let manager = manager(&server, false);
    for _ in 0..3 {
        let lease = manager.lock("payout").try_acquire().await.unwrap();
        lease.release().await.unwrap();
    }
    assert_eq!(
        warnings.count(server.address(), "the server can evict keys"),
        1
    );
}

#[tokio::test]
async fn full_cache_grants_no_lease_unless_that_is_allowed() {
    if !may_own_servers() {
        return;
    }
    let server = cache("allkeys-lru");
    let running = manager(&server, false);
    running
        .lock("before")
        .try_acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    fill(&server, 32);

    let new = manager(&server, false);
    for manager in [&running, &new] {
        assert_evicting(&manager.lock("payout").try_acquire().await.unwrap_err());
    }
    running.close().await;
    assert_eq!(server.get("payout"), None);
    let _lease = manager(&server, true)
        .lock("allowed")
        .try_acquire()
        .await
        .unwrap();

    // This manager has seen no eviction, so room is enough for it.
    empty(&server);
    let after = manager(&server, false);
    let _lease = after.lock("payout").try_acquire().await.unwrap();
}

#[tokio::test]
async fn refusal_of_a_full_cache_counts_as_evicting_and_its_outage_as_unreachable() {
    if !may_own_servers() {
        return;
    }
    let server = cache("allkeys-lru");
    fill(&server, 32);
    let manager = manager(&server, false);
    let failures = || {
        let stats = manager.stats();
        (stats.evicting, stats.unreachable, stats.not_acquired)
    };

    assert_evicting(&manager.lock("payout").try_acquire().await.unwrap_err());
    assert_evicting(&manager.lock("payout").acquire().await.unwrap_err());
    assert_eq!(failures(), (2, 0, 2));

    server.kill();
    manager.lock("payout").acquire().await.unwrap_err();
    assert_eq!(failures(), (2, 1, 3));
}

#[tokio::test]
async fn renewal_and_release_go_on_near_the_limit() {
    if !may_own_servers() {
        return;
    }
    let server = cache("volatile-lru");
    evict(&server);
    let manager = manager(&server, false);
    let held = manager.lock("held").try_acquire().await.unwrap();

    fill(&server, 8);
    make_nearly_full(&server);
    assert_evicting(&manager.lock("new").try_acquire().await.unwrap_err());

    held.extend(10 * HANG_LIMIT).await.unwrap();
    held.release().await.unwrap();

    server.config_set("maxmemory", "64mb");
    let _lease = manager
        .lock("new")
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
}

/// The memory is free again when the waiter asks, so only the count of evictions can stop it.
#[tokio::test]
async fn waiter_that_an_eviction_wakes_gets_no_lease() {
    if !may_own_servers() {
        return;
    }
    let server = cache("volatile-lru");
    let (holder, waiter) = (manager(&server, false), manager(&server, false));
    let held = holder.lock("payout").try_acquire().await.unwrap();
    let lock = waiter.lock("payout");
    assert!(lock.try_acquire().await.unwrap_err().is_transient());

    let eviction = async {
        sleep(Duration::from_millis(300)).await;
        evict(&server);
    };
    let (acquired, ()) = tokio::join!(lock.acquire_within(Duration::from_secs(2)), eviction);

    assert_evicting(&acquired.unwrap_err());
    assert_eq!(
        timeout(HANG_LIMIT, held.lost()).await,
        Ok(LossReason::Refused)
    );
}

#[tokio::test]
async fn full_cache_that_has_never_evicted_grants_leases() {
    if !may_own_servers() {
        return;
    }
    let server = cache("volatile-lru");
    fill(&server, 8);
    make_nearly_full(&server);

    let lock = manager(&server, false).lock("payout");
    let _lease = lock.try_acquire().await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn new_client_waits_after_an_eviction_and_the_next_one_does_not() {
    if !may_own_servers() {
        return;
    }
    let server = cache("volatile-lru");
    let held = manager(&server, false)
        .lock("payout")
        .try_acquire()
        .await
        .unwrap();

    let watch = Stopwatch::start();
    evict(&server);
    let _first = manager(&server, false)
        .lock("payout")
        .try_acquire()
        .await
        .unwrap();
    assert!(watch.elapsed() >= Duration::from_secs(2));
    assert_eq!(
        timeout(HANG_LIMIT, held.lost()).await,
        Ok(LossReason::Refused)
    );

    // A client that waits leaves the mark with `EVAL`, and its first acquire is one more.
    let scripts = server.command_calls("eval");
    let _second = manager(&server, false)
        .lock("other")
        .try_acquire()
        .await
        .unwrap();
    assert_eq!(server.command_calls("eval"), scripts + 1);
}
