//! Reads how much processor time was used.

use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;

use crate::failure::Failure;

/// Returns the processor time that this process, or this thread, has used.
pub(crate) fn cpu_time(used_by: UsageWho) -> Result<Duration, Failure> {
    let usage = getrusage(used_by)?;
    let micros = usage.user_time().num_microseconds() + usage.system_time().num_microseconds();
    Ok(Duration::from_micros(micros.unsigned_abs()))
}
