//! Counts the restarts of the server and its uptime.

use core::time::Duration;

use super::clock::{Reading, between};

/// The current run of the server, since its last restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Run {
    restarts: u64,
    /// `None` before the first restart, and after each one until a call tells the time.
    started: Option<Reading>,
}

impl Run {
    /// Restarts the server. The new run starts at the next [`begin`](Self::begin).
    pub(super) const fn restart(&mut self) {
        self.restarts += 1;
        self.started = None;
    }

    /// Starts the run at `now` if the server was restarted. Otherwise does nothing.
    pub(super) fn begin(&mut self, now: Reading) {
        if self.restarts > 0 {
            self.started.get_or_insert(now);
        }
    }

    pub(super) const fn restarts(&self) -> u64 {
        self.restarts
    }

    pub(super) fn uptime(&self, now: Reading) -> Duration {
        match self.started {
            Some(start) => between(start, now),
            None if self.restarts == 0 => Duration::MAX,
            None => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uptime_counts_from_the_first_time_after_a_restart() {
        let mut run = Run::default();
        run.begin(5);
        assert_eq!((run.restarts(), run.uptime(7)), (0, Duration::MAX));
        run.restart();
        assert_eq!((run.restarts(), run.uptime(100)), (1, Duration::ZERO));
        run.begin(100);
        run.begin(200);
        assert_eq!(run.uptime(350), Duration::from_nanos(250));
    }
}
