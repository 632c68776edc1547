//! Decides when the guardian reads the processes again. The system does not report a new orphan.

use std::time::Duration;

/// The times of the last reading and of the next one, on the shared clock.
pub(super) struct Schedule {
    started: Duration,
    has_terminal: bool,
    last: Duration,
    next: Duration,
}

impl Schedule {
    pub(super) fn new(now: Duration, has_terminal: bool) -> Self {
        Self {
            started: now,
            has_terminal,
            last: now,
            next: now + FIRST_INTERVAL,
        }
    }

    pub(super) const fn next(&self) -> Duration {
        self.next
    }

    /// Begins again with short intervals. Most processes that a signal ends do so at once.
    pub(super) const fn restart(&mut self, now: Duration) {
        self.started = now;
    }

    pub(super) fn read_soon(&mut self) {
        self.read_by(self.last + MIN_INTERVAL);
    }

    pub(super) fn read_by(&mut self, time: Duration) {
        self.next = self.next.min(time);
    }

    /// Notes that a table is being read. It may not show what happens from here on.
    pub(super) const fn begin_reading(&mut self, now: Duration) {
        self.last = now;
        self.next = Duration::MAX;
    }

    /// Notes a reading that has covered this number of threads, and plans the next one.
    /// `is_stopping` says that the work may have been told to stop.
    pub(super) fn end_reading(&mut self, now: Duration, threads: u32, is_stopping: bool) {
        // A daemon is spared by a stop only if a reading has seen it detached before. Ctrl-C
        // reaches the command directly, with no time for a reading first, so read often on a
        // terminal.
        let longest = if is_stopping {
            STOP_INTERVAL
        } else if self.has_terminal {
            SHORT_INTERVAL
        } else {
            LONG_INTERVAL
        };

        // Most scripts start their daemons at the beginning, so the interval grows: it is a tenth
        // of the time since the start.
        let interval = (now.saturating_sub(self.started) / 10).clamp(FIRST_INTERVAL, longest);
        let interval = interval
            .max(INTERVAL_PER_THREAD * threads)
            .min(LONG_INTERVAL);

        self.last = now;
        self.read_by(now + interval);
    }
}

/// When the processes are first read. A command that ends sooner does not pay for that.
const FIRST_INTERVAL: Duration = Duration::from_millis(20);

/// The shortest time between two readings while processes end.
const MIN_INTERVAL: Duration = Duration::from_millis(5);

/// The time between two readings during a stop. One of them must show `pg_ctl` with its server, for
/// which it waits at least 100 ms.
const STOP_INTERVAL: Duration = Duration::from_millis(40);

/// The time between two readings on a terminal.
const SHORT_INTERVAL: Duration = Duration::from_millis(100);

/// The time between two readings otherwise. It also limits how late a suspension of the machine is
/// noticed.
const LONG_INTERVAL: Duration = Duration::from_secs(1);

/// Limits the share of a processor that the readings of a large tree take.
const INTERVAL_PER_THREAD: Duration = Duration::from_millis(1);
