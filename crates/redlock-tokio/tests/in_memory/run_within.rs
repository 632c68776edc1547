//! `run_within` on each kind of lock.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::assert_matches;
use std::time::Duration;

use redlock_tokio::{Config, Error, Locks, Manager, MemoryServer, Tokio};
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

/// `run` gets a patience, and works for 10 s under a lease on `a`.
async fn check(run: impl AsyncFn(&Manager, Duration) -> Result<(), Error>) {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    server.set("a", "another client's", Some(8 * SECOND));
    let begun = Instant::now();
    assert_matches!(
        run(&manager, 5 * SECOND).await,
        Err(error) if error.is_taken()
    );
    assert_eq!(begun.elapsed().as_secs_f64().round(), 5.0);
    run(&manager, 5 * SECOND).await.unwrap();
    assert_eq!((begun.elapsed().as_secs(), server.get("a")), (18, None));
}

#[tokio::test(start_paused = true)]
async fn patience_limits_the_wait_and_not_the_work() {
    let work = || sleep(10 * SECOND);
    check(async |manager, patience| {
        Ok(manager
            .lock("a")
            .run_within(patience, async |_| work().await)
            .await?)
    })
    .await;
    check(async |manager, patience| {
        Ok(manager
            .lock_any(["a"])
            .run_within(patience, async |_| work().await)
            .await?)
    })
    .await;
    check(async |manager, patience| {
        let both = Locks::new(["a", "b"].map(|name| manager.lock(name)));
        Ok(both.run_within(patience, async |_| work().await).await?)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn only_the_chosen_resource_is_held_at_least() {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    for name in ["a", "b"] {
        server.set(name, "another client's", Some(SECOND));
    }
    let any = manager.lock_any(["a", "b"]).hold_at_least(60 * SECOND);
    let chosen = any
        .run_within(5 * SECOND, async |lease| lease.resource().to_owned())
        .await
        .unwrap();
    sleep(59 * SECOND).await;
    assert_eq!(server.keys(), [chosen]);
}
