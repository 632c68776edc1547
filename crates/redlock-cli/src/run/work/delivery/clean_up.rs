//! Tells the clean-up, which the handlers of a signal start, from the work that ran before.

use std::collections::BTreeSet;
use std::time::Duration;

use rustix::process::Signal;

use crate::run::work::Work;
use crate::run::work::table::{Identity, Process, clock_tick};

/// The work at the moment of a signal.
pub(super) struct CleanUp {
    /// The clock tick of the signal. A process that the table lacked may still be older.
    tick: u64,
    /// A handler often starts its first process within that tick, so the time is not enough.
    earlier_processes: BTreeSet<Identity>,
    earlier_sessions: BTreeSet<i32>,
}

impl CleanUp {
    /// Notes the work just before it gets `signal`. Returns `None` if it has no handler for that.
    pub(super) fn expect(signal: Signal, work: &Work, now: Duration) -> Option<Self> {
        if !work.living().any(|process| process.handles(signal)) {
            return None;
        }

        Some(Self {
            tick: clock_tick(now),
            earlier_processes: work.living().map(Process::identity).collect(),
            earlier_sessions: work.living().map(|process| process.session).collect(),
        })
    }

    /// Returns whether a process has started after the signal. A hidden one has no start time.
    pub(super) fn is_new(&self, process: &Process) -> bool {
        process.started >= self.tick && !self.earlier_processes.contains(&process.identity())
    }

    /// Returns whether a process has left the sessions of the work, as a daemon does. A group of
    /// its own is not enough, because `timeout` makes one for an ordinary command.
    pub(super) fn is_in_new_session(&self, process: &Process) -> bool {
        !self.earlier_sessions.contains(&process.session)
    }
}
