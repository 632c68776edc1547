//! The checks that `redlock-conformance` exports. They are here because programs also name them by
//! this path.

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

pub use report::{Report, Violation};
pub use run::Check;
pub use time::{EARLY, LATE};

use crate::node::transport::Transport;
use crate::redis::Connect;
use crate::runtime::Runtime;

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
