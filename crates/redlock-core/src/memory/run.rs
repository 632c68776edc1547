//! Counts the restarts of the server and its uptime.

use core::time::Duration;

use super::clock::{Reading, between};

/// The current run of the server, since its last restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Run {
    restarts: u64,
    last_restart: LastRestart,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum LastRestart {
    /// It was never restarted.
    #[default]
    Never,
    /// It was restarted, and no call has told it the time since.
    NotTimed,
    At(Reading),
}

impl Run {
    /// Restarts the server. The new run starts at the next [`begin`](Self::begin).
    pub(super) const fn restart(&mut self) {
        self.restarts += 1;
        self.last_restart = LastRestart::NotTimed;
    }

    /// Starts the run at `now` if the server was restarted. Otherwise does nothing.
    pub(super) fn begin(&mut self, now: Reading) {
        if self.last_restart == LastRestart::NotTimed {
            self.last_restart = LastRestart::At(now);
        }
    }

    pub(super) const fn restarts(&self) -> u64 {
        self.restarts
    }

    pub(super) fn uptime(&self, now: Reading) -> Duration {
        match self.last_restart {
            LastRestart::Never => Duration::MAX,
            LastRestart::NotTimed => Duration::ZERO,
            LastRestart::At(start) => between(start, now),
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
