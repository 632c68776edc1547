//! Commands that a server refuses, and what still works without them.

use redlock_driver::{Config, Manager, Renewal};

use crate::harness::{Capabilities, FakeRedis, Refusal};
use crate::suite::support::{Adapter, eventually, ms, sleep};

fn config() -> Config {
    // A busy machine may need more than the default timeout.
    Config::builder()
        .ttl(ms(60_000))
        .operation_timeout(ms(10_000))
        .attempts(1)
        .build()
        .unwrap()
}

/// How proxies and hosted servers refuse a command. `None` is the way of Redis.
const REFUSALS: [Option<Refusal>; 5] = [
    None,
    Some(Refusal::Error("ERR Command is not available: '{}'")),
    Some(Refusal::Error("unsupported command '{}'")),
    Some(Refusal::Error(
        "ERR command {} not support for your account",
    )),
    Some(Refusal::Close),
];

/// For its first lease, a manager without a restart guard sends only scripts, after the `INFO` of its dial.
/// From the second lease on it also sends `SET`.
pub async fn lease_needs_only_scripts<R: Adapter>() {
    for refusal in REFUSALS {
        let server = FakeRedis::refusing(Capabilities::OLD, refusal);
        let unguarded = config().to_builder().restart_guard(ms(0));
        let manager = Manager::<R>::single(server.url(), unguarded.build().unwrap()).unwrap();
        let lock = manager
            .lock("lock")
            .ttl(ms(6_000))
            .auto_renew(Renewal::ThirdOfTtl);
        let lease = lock.acquire().await.unwrap();
        lease.extend(ms(6_000)).await.unwrap();
        let mut calls = Vec::new();
        eventually::<R>("the lease is renewed", ms(60_000), || {
            calls.append(&mut server.calls());
            calls.retain(|name| !matches!(&**name, "INFO" | "HELLO" | "WAIT"));
            calls.len() >= 3
        })
        .await;
        lease.release().await.unwrap();
        calls.append(&mut server.calls());
        assert!(server.keys().is_empty(), "{refusal:?}");
        let [first, others @ ..] = &calls[..] else {
            panic!("{refusal:?}: nothing was sent")
        };
        let are_scripts = others.iter().all(|name| name.starts_with("EVAL"));
        assert!(first == "EVAL" && are_scripts, "{refusal:?}: {calls:?}");
    }
}

/// The manager recognises every way to refuse scripts, and uses compare commands instead.
pub async fn refused_scripts_are_replaced_by_compare_commands<R: Adapter>() {
    for refusal in REFUSALS {
        let server = FakeRedis::refusing(Capabilities::VALKEY_9.without_scripts(), refusal);
        let manager: Manager<R> = Manager::single(server.url(), config()).unwrap();
        if refusal == Some(Refusal::Close) {
            // It is unknown whether the lease could be released, so it is not acquired.
            manager.lock("lock").acquire().await.unwrap_err();
            assert!(server.keys().is_empty(), "{refusal:?}");
            continue;
        }
        for _ in 0..2 {
            let lease = manager.lock("lock").acquire().await.unwrap();
            lease
                .extend(ms(30_000))
                .await
                .unwrap_or_else(|error| panic!("{refusal:?}: {error}"));
            lease
                .release()
                .await
                .unwrap_or_else(|error| panic!("{refusal:?}: {error}"));
            assert!(server.keys().is_empty(), "{refusal:?}");
        }
    }
}

/// Tracking takes a connection of its own, with `HELLO` and `CLIENT TRACKING`.
pub async fn refused_tracking_disables_only_wake_on_release<R: Adapter>() {
    for refusal in REFUSALS {
        let server = FakeRedis::refusing(Capabilities::OLD, refusal);
        let config = config().to_builder().retry_delay(ms(100)).build().unwrap();
        let [holder, waiter]: [Manager<R>; 2] =
            [(); 2].map(|()| Manager::single(server.url(), config.clone()).unwrap());
        let lease = holder.lock("lock").acquire().await.unwrap();
        let lock = waiter.lock("lock");
        let release = async {
            sleep::<R>(ms(300)).await;
            lease.release().await.unwrap();
        };
        let (next, ()) = futures_util::future::join(lock.acquire_within(ms(60_000)), release).await;
        next.unwrap().release().await.unwrap();
        assert!(server.keys().is_empty(), "{refusal:?}");
    }
}
