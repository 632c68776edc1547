//! Checks that a lease works at the server.
//!
//! `must` fails a check at once. After a failed `should` it is tried again, because a busy machine
//! may be the cause.

use std::time::Duration;

use redis::{Value, cmd};
use redlock_core::{Config, Error};
use redlock_driver::{Connect, Manager};

use super::super::key::key;
use super::super::outcome::{During as _, Outcome, must, should};
use super::bench::{ConnectBench, LONG, ask};

/// Checks that a fenced lease is acquired, excludes a second one, and is extended and released. A
/// separate connection reads what the server has stored.
pub(super) async fn carries_a_lease<R: Connect>(bench: ConnectBench<R>) -> Outcome {
    let resource = key()?;
    let fence = key()?;
    let watcher = bench.connect().await?;
    let config = Config::builder()
        .ttl(LONG)
        .attempts(1)
        .fencing_by_clock(false)
        .restart_guard(Duration::ZERO)
        .build()
        .during("settings")?;
    let manager =
        Manager::single_on(bench.runtime.clone(), &*bench.url, config).during("a manager")?;

    let lock = manager.lock(&*resource).fencing(&*fence);
    let lease = lock.acquire().await.during("acquiring a lease")?;
    let value = ask(&watcher, cmd("GET").arg(&resource))
        .await
        .during("GET")?;
    let token = Value::BulkString(lease.token().to_hex().as_str().into());
    must(
        value == token,
        format_args!("the key of a lease did not have the token for its value"),
    )?;
    let number = lease.fencing_token().map(redlock_core::FencingToken::get);
    must(
        number == Some(1),
        format_args!("the first fencing token was {number:?}"),
    )?;

    let refused = lock.acquire().await;
    let taken = matches!(&refused, Err(Error::NotAcquired(failure)) if failure.is_taken());
    should(
        taken,
        format_args!("acquiring a lease that is held ended as {refused:?}"),
    )?;

    lease.extend(2 * LONG).await.during("extending a lease")?;
    lease.release().await.during("releasing a lease")?;
    let value = ask(&watcher, cmd("GET").arg(&resource))
        .await
        .during("GET")?;
    must(
        value == Value::Nil,
        format_args!("a lease that was released left its key"),
    )?;

    manager.close().await;
    ask(&watcher, cmd("DEL").arg(&fence))
        .await
        .during("DEL")
        .map(|_| ())
}
