//! Compiles the driver's Redis client for this runtime, so that a program does not compile it again
//! after each edit. `docs/internals/architecture.md#build-time` says how that works.
//!
//! The code of leases needs nothing here, because the methods of this crate that call it are not
//! generic.

#![allow(
    dead_code,
    reason = "nothing is called, and the linker drops what a program does not use"
)]

use redlock_driver::{Config, ConfigError};

use crate::manager::Manager;

/// Makes rustc compile the constructor, because it compiles all code that a static refers to.
static MANAGER: fn() -> Result<Manager, ConfigError> = || Manager::single("", Config::default());
