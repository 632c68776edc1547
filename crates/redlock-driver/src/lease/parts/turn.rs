//! Keeps what a lease shares with the other callers of its manager.
//!
//! The next caller for its resources waits for its *permit*. Callers whose wait for a permit has
//! timed out may share its *last attempt*. Leases that follow each other on one resource are a
//! *series*, which decides when other managers go first.

use redlock_core::{NotAcquired, NotAcquiredReason};

use crate::wait::{LastAttempt, Permit, SeriesId, Turn};

/// The turn of a lease among the callers of its manager.
///
/// Invariants: the lease leaves its series once. Dropping a permit or a last attempt wakes callers,
/// so the methods return them, to be dropped outside the lock.
pub(crate) struct LeaseTurn {
    turn: Turn,
    /// `None` when the lease has left it.
    series: Option<SeriesId>,
    was_acquired: bool,
    /// The series of the pool from which a caller of `lock_any` has got the lease.
    pool_series: Option<SeriesId>,
}

impl LeaseTurn {
    #[inline]
    pub(crate) const fn new(turn: Turn, series: SeriesId) -> Self {
        Self {
            turn,
            series: Some(series),
            was_acquired: false,
            pool_series: None,
        }
    }

    #[inline]
    pub(crate) const fn permit(&self) -> Option<&Permit> {
        self.turn.permit.as_ref()
    }

    #[inline]
    pub(crate) const fn take_permit(&mut self) -> Option<Permit> {
        self.turn.permit.take()
    }

    /// Returns the permit and the last attempt, if they are still there.
    #[inline]
    pub(crate) fn take_all(&mut self) -> Turn {
        std::mem::take(&mut self.turn)
    }

    /// Notes that the lease is held, and returns its last attempt.
    #[inline]
    pub(crate) const fn on_acquired(&mut self) -> Option<Box<LastAttempt>> {
        self.was_acquired = true;
        self.turn.last_attempt.take()
    }

    /// Returns the last attempt, with the failure for the callers that share it.
    pub(crate) fn on_acquire_failed(&mut self, failure: &NotAcquired) -> Option<Box<LastAttempt>> {
        let mut attempt = self.turn.last_attempt.take()?;

        // If this caller was cancelled, the others must still ask.
        if failure.reason != NotAcquiredReason::Cancelled {
            attempt.set_failure(failure.clone());
        }
        Some(attempt)
    }

    /// Returns the series that is to learn of other clients from this lease. A caller without a
    /// permit joins no line, and may be refused because of its own manager, so its view must not
    /// replace what the series knows.
    pub(crate) fn series_to_inform(&self) -> Option<SeriesId> {
        self.permit().and(self.series)
    }

    /// Notes that the lease belongs to the series of a pool too.
    pub(crate) const fn enter_pool_series(&mut self, id: SeriesId) {
        self.pool_series = Some(id);
    }

    /// Returns the series of the pool to leave, if the lease has one and has not left it.
    #[inline]
    pub(crate) const fn leave_pool_series(&mut self) -> Option<SeriesId> {
        self.pool_series.take()
    }

    /// Returns the series to leave, unless the lease has left it.
    #[inline]
    pub(crate) const fn leave_series(&mut self) -> Option<SeriesId> {
        self.series.take()
    }

    /// Returns the series to leave, if the lease was held and has not left it.
    #[inline]
    pub(crate) const fn leave_series_if_acquired(&mut self) -> Option<SeriesId> {
        if self.was_acquired {
            self.leave_series()
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use redlock_core::Instant;

    use super::*;
    use crate::wait::RecentLeases;

    fn without_permit() -> LeaseTurn {
        let (series, _) = RecentLeases::default().enter("a", Instant::EPOCH, Instant::EPOCH, None);
        LeaseTurn::new(Turn::default(), series)
    }

    #[test]
    fn held_lease_leaves_its_series_once() {
        let mut turn = without_permit();
        assert_eq!(turn.leave_series_if_acquired(), None);

        turn.on_acquired();
        assert!(turn.leave_series_if_acquired().is_some());
        assert_eq!(turn.leave_series(), None);
    }

    #[test]
    fn lease_without_a_permit_does_not_inform_its_series() {
        let mut turn = without_permit();
        assert_eq!(turn.series_to_inform(), None);
        assert!(turn.leave_series().is_some());
    }
}
