//! Waits for the end of a lease.

use std::pin::pin;
use std::time::Duration;

use async_io::Timer;
use futures_util::future::{Either, select};
use redlock_driver::LossReason;

use crate::background::{BackgroundThread, is_forked};

/// Waits for the end of a lease, on any thread. It does not keep the lease alive.
#[derive(Clone, Debug)]
pub struct Lost {
    lost: redlock_driver::Lost<BackgroundThread>,
}

/// How a lease ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum LeaseEnd {
    /// It was lost for this reason. Work under it must stop.
    Lost(LossReason),
    /// It was released while it was held.
    Released,
}

impl Lost {
    pub(crate) const fn new(lost: redlock_driver::Lost<BackgroundThread>) -> Self {
        Self { lost }
    }

    /// Waits until the lease has ended.
    #[must_use]
    pub fn wait(&self) -> LeaseEnd {
        if is_forked() {
            // Only the parent holds the lease.
            return LeaseEnd::Lost(LossReason::Closed);
        }
        async_io::block_on(self.lost.clone().or_released()).map_or(LeaseEnd::Released, LeaseEnd::Lost)
    }

    /// The same for at most `limit`. Returns `None` if the lease is still held then.
    #[must_use]
    pub fn wait_for(&self, limit: Duration) -> Option<LeaseEnd> {
        if is_forked() {
            return Some(LeaseEnd::Lost(LossReason::Closed));
        }
        let ended = pin!(self.lost.clone().or_released());
        match async_io::block_on(select(ended, Timer::after(limit))) {
            Either::Left((end, _)) => Some(end.map_or(LeaseEnd::Released, LeaseEnd::Lost)),
            Either::Right(_) => None,
        }
    }
}
