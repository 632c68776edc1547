//! Decides when the work is stopped unless the lease is renewed.

use std::time::Duration;

use crate::run::timing::Margins;

/// The times that follow from the last renewal, on the shared clock.
#[derive(Clone, Copy)]
pub(super) struct Deadlines {
    /// When the stop begins.
    pub(super) stop: Duration,
    /// When the work gets SIGKILL, even if its grace time is not over.
    pub(super) kill: Duration,
    pub(super) expiry: Duration,
}

impl Deadlines {
    pub(super) const NONE: Self = Self {
        stop: Duration::MAX,
        kill: Duration::MAX,
        expiry: Duration::MAX,
    };

    pub(super) fn new(expiry: Duration, margins: Margins, now: Duration) -> Self {
        // If a late reply has granted the lease, little of its validity is left, and a renewal is
        // under way. That renewal keeps half of the time, or the work would be stopped at once.
        let longest = expiry.saturating_sub(now) / 2;

        Self {
            stop: expiry.saturating_sub(margins.stop.min(longest)),
            kill: expiry.saturating_sub(margins.kill.min(longest)),
            expiry,
        }
    }
}
