//! Checks that a runtime does what a lease needs.
//!
//! If you implement [`Runtime`], one line in a test checks it. The adapters of this workspace are checked in the same
//! way.
//!
//! ```no_run
//! # #[derive(Clone, Default)] struct MyRuntime;
//! # impl redlock_driver::Runtime for MyRuntime {
//! #     fn now(&self) -> redlock_driver::Instant { redlock_driver::Instant::EPOCH }
//! #     fn sleep_until(&self, _: redlock_driver::Instant) -> impl Future<Output = ()> + Send + 'static { async {} }
//! #     fn spawn(&self, _: impl Future<Output = ()> + Send + 'static) -> Result<(), redlock_driver::NotRunning> { Ok(()) }
//! # }
//! # fn my_block_on<T>(_: impl Future<Output = T>) -> T { unreachable!() }
//!
//! fn conforms() {
//!     my_block_on(redlock_conformance::check(MyRuntime::default())).unwrap();
//! }
//! ```
//!
//! [`check`] runs about forty checks, one after the other. That takes about two seconds, or almost no time with a clock
//! that advances by itself, such as tokio's paused one. The first check that fails ends the run with a [`Violation`].
//! It names the check, what happened, and what the runtime must do instead. [`checks`] returns the list, so that each
//! check can be run alone.
//!
//! - `clock::*`, `sleep::*` and `task::*` check the methods of [`Runtime`].
//! - `lease::*` check that the methods work together, with leases on nodes in memory
//!   ([`MemoryServer`]).
//! - `connect::*` check connections to a Redis server: see [`check_connect`].
//! - `transport::*` check a [`Transport`], which takes the place of both: see [`check_transport`].
//!
//! # Requirements
//!
//! The runtime that is checked must poll the future, for example with its `block_on`. The checks do not panic. If the
//! runtime panics during a check, that is a violation. So is a check that makes no progress for ten seconds of real
//! time. Only a runtime that blocks the thread forever cannot be reported.
//!
//! # Timing
//!
//! No sleep may end more than [`EARLY`] before its deadline, and nothing may be later than [`LATE`]. A busy machine can
//! be late through no fault of the runtime. So a check that fails only because of that is repeated, and fails after ten
//! tries in a row. [`Report::repeated`] names the repeated checks.
//!
//! [`MemoryServer`]: redlock_driver::MemoryServer

#![forbid(unsafe_code)]
#![warn(clippy::exhaustive_enums, clippy::exhaustive_structs)]

mod connect;
mod key;
mod lease;
mod outcome;
mod report;
mod run;
mod runtime;
mod time;
mod transport;
mod watchdog;

#[cfg(test)]
mod tests;

use redlock_driver::{Connect, Runtime, Transport};

pub use report::{Report, Violation};
pub use run::Check;
pub use time::{EARLY, LATE};

/// Runs all [`checks`] in order.
///
/// # Errors
/// The first [`Violation`]. The later checks depend on the earlier ones, so they are not run.
///
/// # Cancel safety
/// The future may be dropped at any point. Tasks that a check has spawned then end by themselves.
pub async fn check<R: Runtime>(runtime: R) -> Result<Report, Violation> {
    run::run_all(checks(), run::LIMIT, runtime).await
}

/// Runs all [`connect_checks`] in order, against the Redis server at `url`.
///
/// This takes about a second of real time, so a paused clock does not work. Use a test server of
/// version 6 or later, and a user that may call `CLIENT`. All keys begin with
/// `{redlock:conformance}:`, and expire within a minute.
///
/// # Errors
/// The first [`Violation`]. This is also the result if there is no server at `url`.
///
/// # Cancel safety
/// As for [`check`].
pub async fn check_connect<R: Connect>(runtime: R, url: &str) -> Result<Report, Violation> {
    run::run_all(connect_checks(url), run::LIMIT, runtime).await
}

/// Runs all [`transport_checks`] in order, on the node to which `transport` sends.
///
/// Use a test node. All keys begin with `{redlock:conformance}:`, and expire within a minute,
/// except for one fencing counter.
///
/// The order of commands is not checked, because a lease is safe without it.
///
/// # Errors
/// The first [`Violation`].
///
/// # Cancel safety
/// As for [`check`].
pub async fn check_transport<R: Runtime, T: Transport>(
    runtime: R,
    transport: T,
) -> Result<Report, Violation> {
    run::run_all(transport_checks(transport), run::LIMIT, runtime).await
}

/// Returns the checks that [`check`] runs, in order.
#[must_use]
pub fn checks<R: Runtime>() -> Vec<Check<R>> {
    let mut checks = runtime::checks();
    checks.extend(lease::checks());
    checks
}

/// Returns the checks that [`check_connect`] runs, in order.
#[must_use]
pub fn connect_checks<R: Connect>(url: &str) -> Vec<Check<R>> {
    connect::checks(url)
}

/// Returns the checks that [`check_transport`] runs, in order.
#[must_use]
pub fn transport_checks<R: Runtime, T: Transport>(transport: T) -> Vec<Check<R>> {
    transport::checks(transport)
}
