//! Compiles the driver's generic code for this runtime, in debug builds.
//!
//! Without optimization, rustc uses the copy of a generic function that a dependency has compiled.
//! So a program does not compile the driver again: the example `quickstart` of `redlock-tokio`
//! takes 1 s instead of 5 s. The adapters for tokio, smol and async-std have the same file.

#![allow(
    dead_code,
    reason = "nothing is called, and the linker drops what a program does not use"
)]

use std::pin::Pin;
use std::time::Duration;

use redlock_driver::{Config, Error};

use crate::Manager;

type Calls = Pin<Box<dyn Future<Output = Result<(), Error>>>>;

/// Makes rustc compile [`calls`], because it compiles all code that a static refers to.
static CALLS: fn() -> Calls = || Box::pin(calls());

async fn calls() -> Result<(), Error> {
    let manager = Manager::single("", Config::default())?;
    let lock = manager.lock("");
    lock.try_acquire().await?.extend(Duration::ZERO).await?;
    lock.acquire().await?.lost().await;
    lock.acquire_within(Duration::ZERO).await?.release().await?;
    manager.close().await;
    Ok(())
}
