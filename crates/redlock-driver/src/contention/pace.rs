//! Limits how often the waiting callers of one manager ask without having been woken.

use std::sync::Arc;
use std::time::Duration;

/// Counts the callers that wait at the nodes: each has a clone.
///
/// If thousands asked in each `retry_delay`, they would take the processor and the connections from renewals.
#[derive(Clone, Default)]
pub(super) struct Pace(Arc<()>);

impl Pace {
    /// For how long a caller leaves out attempts after one has failed. A release still wakes it.
    pub(super) fn pause(&self) -> Option<Duration> {
        let callers = Arc::strong_count(&self.0).checked_sub(UNLIMITED_CALLERS)?;
        Some(PAUSE_PER_CALLER.saturating_mul(u32::try_from(callers).unwrap_or(u32::MAX)))
    }
}

const UNLIMITED_CALLERS: usize = 256;
const PAUSE_PER_CALLER: Duration = Duration::from_micros(500);
