//! The clock that all processes of a machine share.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

use crate::failure::Failure;

/// Returns the time since the machine started. Readings of different processes can be compared.
pub(crate) fn now() -> Result<Duration, Failure> {
    Ok(clock_gettime(ClockId::CLOCK_MONOTONIC)?.into())
}

/// Parses a reading that another process wrote in nanoseconds.
pub(crate) fn parse(nanos: &str) -> Result<Duration, Failure> {
    Ok(Duration::from_nanos(nanos.trim().parse()?))
}
