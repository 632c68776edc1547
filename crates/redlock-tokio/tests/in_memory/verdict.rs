//! The reason that a wait gives when it ends without a lease.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

use std::time::Duration;

use redlock_tokio::{Config, Error, Locks, Manager, MemoryServer, NotAcquired, Tokio};
use tokio::time::sleep;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns servers that are 30 ms away, at which another client holds `a` and `b`.
fn taken_and_distant(count: usize) -> (Vec<MemoryServer>, Manager) {
    let servers: Vec<_> = (0..count)
        .map(|_| MemoryServer::new(Tokio::default()))
        .collect();
    for server in &servers {
        server.set("a", "another client", None);
        server.set("b", "another client", None);
        server.set_request_delay(ms(30));
        server.set_reply_delay(ms(30));
    }
    let manager = match &servers[..] {
        [only] => Manager::single(only, Config::default()),
        _ => Manager::redlock(&servers, Config::default()),
    };
    (servers, manager.unwrap())
}

/// Waits with each kind of lock at the same time, so that most callers also wait in the queue of the manager.
async fn wait_in_all_ways(manager: &Manager, patience: Duration) -> [NotAcquired; 4] {
    let (one, all, any) = (
        manager.lock("a"),
        manager.lock_all(["a", "b"]),
        manager.lock_any(["a", "b"]),
    );
    let parts = Locks::new([manager.lock("a"), manager.lock("b")]);
    let (one, all, any, parts) = tokio::join!(
        one.acquire_within(patience),
        all.acquire_within(patience),
        any.acquire_within(patience),
        parts.acquire_within(patience),
    );
    [
        one.unwrap_err(),
        all.unwrap_err(),
        any.unwrap_err(),
        parts.unwrap_err().error,
    ]
    .map(|error| match error {
        Error::NotAcquired(failure) => failure,
        other => panic!("{other}"),
    })
}

#[tokio::test(start_paused = true)]
async fn held_resource_is_taken_whenever_the_wait_ends() {
    for (count, one_is_down) in [(1, false), (3, false), (3, true)] {
        let (servers, manager) = taken_and_distant(count);
        servers[0].refuse(one_is_down);
        for patience in (0..1_500).step_by(37) {
            for (way, failure) in wait_in_all_ways(&manager, ms(patience))
                .await
                .iter()
                .enumerate()
            {
                assert!(failure.is_taken(), "way {way}, {patience} ms: {failure}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_fail_during_the_wait_are_reported() {
    // A refusal shows in any attempt. Silence shows after a pause and an operation timeout.
    for (count, refuses, fails_at) in [
        (1, true, 1_600),
        (3, true, 1_600),
        (1, false, 600),
        (3, false, 600),
    ] {
        let (servers, manager) = taken_and_distant(count);
        let (failures, ()) = tokio::join!(wait_in_all_ways(&manager, ms(2_000)), async {
            sleep(ms(fails_at)).await;
            for server in &servers {
                if refuses {
                    server.refuse(true);
                } else {
                    server.hang();
                }
            }
        });
        assert!(
            failures.iter().all(NotAcquired::is_unreachable),
            "{failures:?}"
        );
    }
}
