//! Compiles the driver's generic code for this runtime, so that a program does not compile it again
//! after each edit. `docs/internals/architecture.md#build-time` says how that works.
//!
//! The adapters for tokio, smol and async-std have the same file.

#![allow(
    dead_code,
    reason = "nothing is called, and the linker drops what a program does not use"
)]

use std::pin::Pin;
use std::time::Duration;

use redlock_driver::{Config, Error};

use crate::Manager;
#[cfg(feature = "claims")]
use crate::claims::{self, Claims};

type Calls<E> = Pin<Box<dyn Future<Output = Result<(), E>>>>;

/// Makes rustc compile [`lease_calls`], because it compiles all code that a static refers to.
static LEASE_CALLS: fn() -> Calls<Error> = || Box::pin(lease_calls());

#[cfg(feature = "claims")]
static QUEUE_CALLS: fn(Manager) -> Calls<claims::Error> = |manager| Box::pin(queue_calls(manager));

async fn lease_calls() -> Result<(), Error> {
    let manager = Manager::single("", Config::default())?;
    let lock = manager.lock("");
    lock.try_acquire().await?.extend(Duration::ZERO).await?;
    lock.acquire().await?.lost().await;
    lock.acquire_within(Duration::ZERO).await?.release().await?;
    manager.close().await;
    Ok(())
}

#[cfg(feature = "claims")]
async fn queue_calls(manager: Manager) -> Result<(), claims::Error> {
    let queue = Claims::new(&manager, "")?;
    queue.add("", "").await?;
    queue.claim_within(Duration::ZERO).await?;
    Ok(())
}
