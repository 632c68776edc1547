//! Connections that break, and commands whose replies are late or lost.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::{join, join_all};
use redlock_driver::{Config, Error, Lock, Manager, NotAcquiredReason};

use crate::harness::{HANG_LIMIT, Relay, Stopwatch, own_servers, shared_primaries, unused_address};
use crate::suite::support::{
    Adapter, LONG, WITHOUT_WAITING, by_deadline, eventually, key, long_timeouts, ms, sleep, timed,
    wait_until_idle,
};

/// For operations that must end at their deadline.
const SHORT_TIMEOUT: Duration = ms(200);

fn config() -> Config {
    long_timeouts().build().unwrap()
}

/// The same lock, for an operation that must end at its deadline.
fn short_timeout<R: Adapter>(lock: Lock<R>) -> Lock<R> {
    lock.configure(|settings| settings.operation_timeout(SHORT_TIMEOUT))
}

fn single<R: Adapter>(url: impl Into<String>, config: Config) -> Manager<R> {
    Manager::single(url.into(), config).unwrap()
}

/// Connects the manager, so that a fault delays a command and not the connect.
async fn connect<R: Adapter>(manager: &Manager<R>) {
    // The first operations may time out.
    for _ in 0..100 {
        if let Ok(lease) = manager.lock(key("warm")).acquire().await {
            return lease.release().await.unwrap();
        }
    }
    panic!("the manager cannot connect");
}

fn assert_unreachable(error: &Error) {
    let reason = match error {
        Error::NotAcquired(failure) => failure.reason,
        other => panic!("{other}"),
    };
    assert_eq!(reason, NotAcquiredReason::Unreachable, "{error}");
}

pub async fn timed_out_set_is_deleted_when_it_runs<R: Adapter>() {
    let Some(nodes) = own_servers(1) else { return };
    let manager = single::<R>(nodes[0].url(), config());
    connect(&manager).await;
    let sets = nodes[0].command_calls("set");
    nodes[0].freeze();
    assert_unreachable(
        &short_timeout(manager.lock("late"))
            .acquire()
            .await
            .unwrap_err(),
    );
    nodes[0].thaw();
    eventually::<R>("the late command runs", HANG_LIMIT, || {
        nodes[0].command_calls("set") > sets
    })
    .await;
    eventually::<R>("its key is deleted", HANG_LIMIT, || {
        nodes[0].get("late").is_none()
    })
    .await;
    wait_until_idle(&manager).await;
    assert_eq!(nodes[0].get("late"), None);
    assert!(
        manager
            .lock("late")
            .acquire_within(HANG_LIMIT)
            .await
            .is_ok()
    );
}

/// The server closes idle connections. The next command is sent on a new one without delay, even after many commands in
/// one batch.
pub async fn closed_idle_connection_is_replaced_without_delay<R: Adapter>() {
    let Some(nodes) = own_servers(1) else { return };
    let manager = single::<R>(nodes[0].url(), config());
    for crowd in [1, 10] {
        let together = async |name: &str| {
            let locks: Vec<_> = (0..crowd)
                .map(|number| manager.lock(format!("{name}:{number}")))
                .collect();
            let leases = join_all(locks.iter().map(|lock| lock.acquire())).await;
            leases.into_iter().map(Result::unwrap).collect::<Vec<_>>()
        };
        for releases in [false, true] {
            let held = manager.lock("held").acquire().await.unwrap();
            drop(together("crowd").await);
            eventually::<R>("only one is held", HANG_LIMIT, || {
                manager.stats().running == 1
            })
            .await;
            let mut server = nodes[0].connection();
            redis::cmd("CLIENT")
                .arg(&["KILL", "TYPE", "normal"])
                .exec(&mut server)
                .unwrap();
            // The runtime needs a moment to notice the close.
            sleep::<R>(ms(50)).await;
            let ((), took) = timed(async {
                if releases {
                    held.release().await.unwrap();
                } else {
                    drop(manager.lock("next").try_acquire().await.unwrap());
                    drop(held);
                }
            })
            .await;
            assert!(took < WITHOUT_WAITING, "{crowd}, {releases}: {took:?}");
            eventually::<R>("no key", HANG_LIMIT, || nodes[0].keys().is_empty()).await;
        }
    }
}

/// Connections break again and again under 40 callers. No caller waits for a deadline, and no key is left.
pub async fn connections_broken_under_load_leave_no_key<R: Adapter>() {
    let span = if std::env::var_os("REDLOCK_LONG").is_some() {
        ms(10_000)
    } else {
        ms(500)
    };
    for count in [1, 5] {
        let Some(nodes) = own_servers(count) else {
            return;
        };
        let config = long_timeouts().build().unwrap();
        let manager: Manager<R> = if count == 1 {
            single(nodes[0].url(), config)
        } else {
            Manager::redlock(nodes.iter().map(|node| node.url()), config).unwrap()
        };
        connect(&manager).await;
        let watch = Stopwatch::start();
        let caller = async |number: u32| {
            let mut slowest = ms(0);
            for turn in 0.. {
                if watch.elapsed() > span {
                    break;
                }
                let since = watch.elapsed();
                if let Ok(lease) = manager
                    .lock(format!("{number}:{}", turn % 3))
                    .try_acquire()
                    .await
                {
                    if turn % 4 == 0 {
                        let _ = lease.extend(manager.config().ttl().as_duration()).await;
                    }
                    if turn % 5 > 0 {
                        let _ = lease.release().await;
                    }
                }
                slowest = slowest.max(watch.elapsed() - since);
            }
            slowest
        };
        let break_connections = async {
            while watch.elapsed() < span {
                sleep::<R>(ms(30)).await;
                for node in &nodes {
                    let mut server = node.connection();
                    redis::cmd("CLIENT")
                        .arg(&["KILL", "TYPE", "normal"])
                        .exec(&mut server)
                        .unwrap();
                }
            }
        };
        let (slowest, ()) = join(join_all((0..40).map(caller)), break_connections).await;
        let slowest = slowest.into_iter().max().unwrap();
        // An acquire, an extension and a release, of which none waits for its deadline.
        assert!(slowest < WITHOUT_WAITING, "{count} nodes: {slowest:?}");
        eventually::<R>("every lease is over", HANG_LIMIT, || {
            manager.stats().running == 0
        })
        .await;
        // Long before the keys expire.
        eventually::<R>("no key", HANG_LIMIT, || {
            nodes.iter().all(|node| node.keys().is_empty())
        })
        .await;
    }
}

/// The bytes of a `SET` are delayed. The delete on another connection arrives before them.
pub async fn delayed_set_leaves_no_key<R: Adapter>() {
    let Some(nodes) = own_servers(1) else { return };
    let relay = Relay::start(nodes[0].address());
    let manager = single::<R>(relay.url(), config());
    connect(&manager).await;
    let sets = nodes[0].command_calls("set");
    relay.hold_requests(true);
    assert_unreachable(
        &short_timeout(manager.lock("held-back"))
            .acquire()
            .await
            .unwrap_err(),
    );
    sleep::<R>(ms(300)).await;
    assert_eq!(nodes[0].command_calls("set"), sets);
    relay.hold_requests(false);
    eventually::<R>("the first command arrives", HANG_LIMIT, || {
        nodes[0].command_calls("set") > sets
    })
    .await;
    wait_until_idle(&manager).await;
    eventually::<R>("its key is deleted", HANG_LIMIT, || {
        nodes[0].get("held-back").is_none()
    })
    .await;
}

/// The command is executed and its reply lost. The attempt fails and its key is deleted; the next attempt, with a new
/// token, succeeds.
pub async fn acquire_succeeds_after_a_lost_reply<R: Adapter>() {
    let nodes = shared_primaries(1);
    let relay = Relay::start(nodes[0].address());
    let manager = single::<R>(
        relay.url(),
        long_timeouts().retry_delay(ms(50)).build().unwrap(),
    );
    connect(&manager).await;
    let (key, fence) = (key("lost-reply"), key("lost-reply-fence"));
    let lock = manager.lock(key.clone()).fencing(fence.clone());
    let first = lock.acquire().await.unwrap();
    let number = first.fencing_token().unwrap().get();
    first.release().await.unwrap();
    relay.drop_replies(true);
    let lock = short_timeout(lock);
    let (lease, ()) = join(lock.acquire_within(HANG_LIMIT), async {
        eventually::<R>("an attempt has failed", HANG_LIMIT, || {
            manager.stats().attempts_failed > 0
        })
        .await;
        relay.drop_replies(false);
    })
    .await;
    let lease = lease.unwrap();
    let attempts = manager.stats().attempts_failed + 1;
    assert_eq!(
        nodes[0].get(&key).as_deref(),
        Some(lease.token().to_hex().as_str())
    );
    let token = lease.fencing_token().unwrap().get();
    assert!(
        token > number && token <= number + attempts,
        "{token} after {number} and {attempts} attempts"
    );
    assert_eq!(nodes[0].get(&fence), Some(token.to_string()));
    drop(lease);
    eventually::<R>("the key is deleted", HANG_LIMIT, || {
        nodes[0].get(&key).is_none()
    })
    .await;
    nodes[0].del(&fence);
}

pub async fn half_open_connection_is_replaced<R: Adapter>() {
    // A proxy that closes the connection at the query of the first dial gets two more.
    crate::needs!(AllCommands);
    let nodes = shared_primaries(1);
    let relay = Relay::start(nodes[0].address());
    let manager = single::<R>(relay.url(), config());
    connect(&manager).await;
    assert_eq!(relay.connections(), 1);
    relay.black_hole_existing();
    let lock = short_timeout(manager.lock(key("half-dead")));
    assert_unreachable(
        &by_deadline::<R, _>(SHORT_TIMEOUT, lock.acquire())
            .await
            .0
            .unwrap_err(),
    );
    let (lease, took) = timed(manager.lock(key("half-dead")).acquire()).await;
    assert!(took < WITHOUT_WAITING, "{took:?}");
    lease.unwrap().release().await.unwrap();
    // The delete after the failed acquire has the short timeout too. If its reply is late, that takes a connection.
    assert!(
        (2..=3).contains(&relay.connections()),
        "{} connections",
        relay.connections()
    );
}

pub async fn operation_timeout_holds_for_every_fault<R: Adapter>() {
    let nodes = shared_primaries(1);
    let (mute, closing) = (
        Relay::start(nodes[0].address()),
        Relay::start(nodes[0].address()),
    );
    mute.black_hole_new(true);
    closing.refuse(true);
    for url in [
        mute.url(),
        closing.url(),
        format!("redis://{}", unused_address()),
    ] {
        let manager = single::<R>(url, config());
        for _ in 0..2 {
            let lock = short_timeout(manager.lock("deadline"));
            assert_unreachable(
                &by_deadline::<R, _>(SHORT_TIMEOUT, lock.acquire())
                    .await
                    .0
                    .unwrap_err(),
            );
        }
    }
    let Some(own) = own_servers(1) else { return };
    own[0].freeze();
    let manager = single::<R>(own[0].url(), config());
    let lock = short_timeout(manager.lock("deadline"));
    assert_unreachable(
        &by_deadline::<R, _>(SHORT_TIMEOUT, lock.acquire())
            .await
            .0
            .unwrap_err(),
    );
    own[0].thaw();
}

pub async fn restarted_server_is_reconnected<R: Adapter>() {
    crate::needs!(ServerErrors, Administration);
    let Some(nodes) = own_servers(1) else { return };
    let manager = single::<R>(nodes[0].url(), config());
    let fenced = manager.lock("killed").fencing("killed-fence");
    fenced.acquire().await.unwrap().release().await.unwrap();

    // The server dies while these commands are in flight.
    nodes[0].freeze();
    let locks: Vec<_> = (0..10)
        .map(|number| manager.lock(format!("in-flight-{number}")))
        .collect();
    let (failed, ()) = join(join_all(locks.iter().map(|lock| lock.acquire())), async {
        sleep::<R>(ms(50)).await;
        nodes[0].kill();
    })
    .await;
    for failed in failed {
        let failed = failed.unwrap_err();
        assert_unreachable(&failed);
        // Commands that were not written yet have gone to the next connection, which is refused.
        let text = failed.to_string();
        assert!(
            ["connection lost", "connection refused"]
                .iter()
                .any(|cause| text.contains(cause)),
            "{text}"
        );
    }

    nodes[0].restart();
    // The server has lost the script and the counter.
    let lease = fenced.acquire_within(HANG_LIMIT).await.unwrap();
    assert_eq!(lease.fencing_token().unwrap().get(), 1);
    lease.release().await.unwrap();
}

/// A server or a load balancer closes idle connections. No caller gets an error.
pub async fn reset_idle_connections_cause_no_error<R: Adapter>() {
    let nodes = shared_primaries(1);
    let relay = Relay::start(nodes[0].address());
    let manager = single::<R>(relay.url(), config());
    let key = key("idle");
    let lock = manager.lock(key.clone());
    for _ in 0..5 {
        relay.reset_all();
        sleep::<R>(ms(20)).await;
        let lease = lock.acquire().await.unwrap();
        relay.reset_all();
        sleep::<R>(ms(20)).await;
        lease.extend(2 * LONG).await.unwrap();
        relay.reset_all();
        sleep::<R>(ms(20)).await;
        lease.release().await.unwrap();
        assert_eq!(nodes[0].get(&key), None);
    }
}

/// Callers repeat commands on a server that does not reply. Only few of them run when it continues.
pub async fn commands_for_a_stalled_server_are_bounded<R: Adapter>() {
    crate::needs!(ServerErrors);
    let Some(nodes) = own_servers(1) else { return };
    let manager = single::<R>(nodes[0].url(), config());
    connect(&manager).await;
    let before = nodes[0].command_calls("set");
    nodes[0].freeze();
    let calls = Cell::new(0);
    let ask = async |number: usize| {
        let lock = manager.lock(format!("stalled-{number}"));
        let lock = lock.configure(|settings| settings.operation_timeout(ms(20)));
        while calls.get() < 2_000 {
            assert!(lock.acquire().await.is_err());
            calls.set(calls.get() + 1);
            sleep::<R>(ms(1)).await;
        }
    };
    join_all((0..16).map(ask)).await;
    nodes[0].thaw();
    wait_until_idle(&manager).await;
    // A lease ends when its deletes have failed, and the node repeats them. No key expires in this time.
    eventually::<R>("all keys are deleted", LONG / 2, || {
        nodes[0].keys().is_empty()
    })
    .await;
    let ran = nodes[0].command_calls("set") - before;
    assert!(
        ran <= 16 * 4,
        "{ran} of {} calls ran after all",
        calls.get()
    );
}
