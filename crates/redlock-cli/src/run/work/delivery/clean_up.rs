//! Tells the clean-up, which the handlers of a signal start, from the work that ran before.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::run::work::Work;
use crate::run::work::table::{Identity, Process, clock_tick};

/// The work at the moment of a signal.
pub(super) struct EarlierWork {
    /// The clock tick of the signal. A process that the table lacked may still be older.
    tick: u64,
    /// A handler often starts its first process within that tick, so the time is not enough.
    processes: BTreeSet<Identity>,
}

impl EarlierWork {
    /// Notes the work just before it gets a signal.
    pub(super) fn new(work: &Work, now: Duration) -> Self {
        Self {
            tick: clock_tick(now),
            processes: work.living().map(Process::identity).collect(),
        }
    }

    /// Returns whether a process has started after the signal. A hidden one has no start time.
    pub(super) fn is_new(&self, process: &Process) -> bool {
        process.started >= self.tick && !self.processes.contains(&process.identity())
    }
}
