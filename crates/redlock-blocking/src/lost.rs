//! Waits for the end of a lease.

use std::pin::pin;
use std::time::Duration;

use async_io::Timer;
use futures_util::future::{Either, select, select_all};
use redlock_driver::LossReason;

use crate::background::{BackgroundThread, block_on, is_forked};

/// Waits for the end of a lease, on any thread. It does not keep the lease alive.
#[derive(Clone, Debug)]
pub struct Lost {
    /// One for each lease.
    parts: Vec<redlock_driver::Lost<BackgroundThread>>,
}

/// How a lease ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum LeaseEnd {
    /// It was lost for this reason. Work under it must stop.
    Lost(LossReason),
    /// It was released or handed over before a loss was known.
    Released,
}

impl Lost {
    pub(crate) fn new(
        parts: impl IntoIterator<Item = redlock_driver::Lost<BackgroundThread>>,
    ) -> Self {
        Self {
            parts: parts.into_iter().collect(),
        }
    }

    /// Waits until the lease has ended.
    #[must_use]
    pub fn wait(&self) -> LeaseEnd {
        if is_forked() {
            // Only the parent holds the lease.
            return LeaseEnd::Lost(LossReason::Closed);
        }
        block_on(self.end())
    }

    /// The same for at most `limit`. Returns `None` if the lease is still held then.
    #[must_use]
    pub fn wait_for(&self, limit: Duration) -> Option<LeaseEnd> {
        if is_forked() {
            return Some(LeaseEnd::Lost(LossReason::Closed));
        }
        let ended = pin!(self.end());
        match block_on(select(ended, Timer::after(limit))) {
            Either::Left((end, _)) => Some(end),
            Either::Right(_) => None,
        }
    }

    /// Resolves at the first loss, or when all leases are released.
    async fn end(&self) -> LeaseEnd {
        let mut held: Vec<_> = self
            .parts
            .iter()
            .map(|part| Box::pin(part.clone().or_released()))
            .collect();

        // Each poll looks at all leases, so `wait_for` finds a loss that has happened also with a
        // limit of zero.
        while !held.is_empty() {
            match select_all(held).await {
                (Some(reason), ..) => return LeaseEnd::Lost(reason),
                // This lease was released.
                (None, _, others) => held = others,
            }
        }
        LeaseEnd::Released
    }
}
