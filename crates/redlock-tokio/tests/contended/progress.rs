//! Ends a test whose clients get no leases.

use redlock_tests::harness::{HANG_LIMIT, Stopwatch};

/// A count of leases, and the time since it last grew.
pub(crate) struct Progress {
    leases: usize,
    since: Stopwatch,
}

impl Progress {
    pub(crate) fn start() -> Self {
        Self {
            leases: 0,
            since: Stopwatch::start(),
        }
    }

    /// Records the count. Panics if it has not grown for [`HANG_LIMIT`].
    pub(crate) fn record(&mut self, leases: usize) {
        if leases > self.leases {
            self.leases = leases;
            self.since = Stopwatch::start();
        }

        assert!(
            self.since.elapsed() < HANG_LIMIT,
            "no lease after the first {leases}"
        );
    }
}
