//! The clock that `redlock run` and the guardian share.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Returns the time since a point that is the same for all processes. As for a lease, it includes
/// suspension.
pub(super) fn now() -> Duration {
    let clock = cfg_select! {
        target_os = "linux" => ClockId::Boottime,
        _ => ClockId::Monotonic,
    };
    clock_gettime(clock).try_into().unwrap_or_default()
}
