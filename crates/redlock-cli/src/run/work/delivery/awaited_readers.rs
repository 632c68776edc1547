//! Notices that a stop waits only for the log readers that it has spared.
//!
//! A reader ends when its pipe has no writer left. That never happens if its own script waits for
//! it, as a plain `wait` of bash does.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use super::log_readers::LogReaders;
use crate::run::work::Work;
use crate::run::work::table::{Identity, Process};

/// What the last table has shown. One table proves nothing, because processes run while it is read.
#[derive(Default)]
pub(super) struct AwaitedReaders {
    /// The scripts that wait only for their log readers, and since when.
    waiting_since: BTreeMap<Asleep, Duration>,
    /// The processes that sleep until a child ends or a pipe has data.
    asleep: BTreeSet<Asleep>,
}

/// A sleeping process. It is equal in two tables if the process has not run between them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Asleep {
    identity: Identity,
    wakeups: u64,
}

impl AwaitedReaders {
    /// Takes a new table, and returns the ids of the readers that must get the signal now. The
    /// consumers behind a `tee` are among them, because its end would be the end of their input.
    pub(super) fn update(
        &mut self,
        work: &Work,
        readers: &LogReaders,
        grace: Duration,
        now: Duration,
    ) -> BTreeSet<i32> {
        let idle = self.note_idle(work);
        self.note_waiting_scripts(work, readers, now);

        let mut waiting = BTreeSet::new();
        let mut overdue = BTreeSet::new();
        for (script, since) in &self.waiting_since {
            let pid = script.identity.pid;
            if !idle.contains(&pid) {
                continue;
            }

            waiting.insert(pid);
            if now >= since.saturating_add(grace) && !is_finishing_log(pid, work, &idle) {
                overdue.insert(pid);
            }
        }

        // Without a waiting script, only the guardian waits for the readers.
        let awaited = if waiting.is_empty() {
            work.ids_of(|process| readers.contains(process))
        } else {
            work.descendants_of(&waiting)
        };

        let is_log_written = awaited.is_subset(&idle);
        if is_log_written && !may_log_more(work, readers, &waiting, &awaited) {
            awaited
        } else {
            work.descendants_of(&overdue)
        }
    }

    /// Returns the ids of the processes that have slept since the last table.
    fn note_idle(&mut self, work: &Work) -> BTreeSet<i32> {
        let asleep = work.living().filter(|process| is_asleep(process));
        let before = mem::replace(&mut self.asleep, asleep.map(Asleep::of).collect());

        let idle = self.asleep.intersection(&before);
        idle.map(|process| process.identity.pid).collect()
    }

    fn note_waiting_scripts(&mut self, work: &Work, readers: &LogReaders, now: Duration) {
        let before = mem::take(&mut self.waiting_since);
        let scripts = readers.scripts_without_commands(work);

        for process in work.living() {
            if process.is_waiting && scripts.contains(&process.pid) {
                let script = Asleep::of(process);
                let since = before.get(&script).copied().unwrap_or(now);
                self.waiting_since.insert(script, since);
            }
        }
    }
}

impl Asleep {
    const fn of(process: &Process) -> Self {
        Self {
            identity: process.identity(),
            wakeups: process.wakeups,
        }
    }
}

const fn is_asleep(process: &Process) -> bool {
    process.is_waiting || process.awaits_input
}

/// Returns whether a script has closed its log, and a reader still works on it. That reader is a
/// part of the clean-up, and ends by itself.
fn is_finishing_log(script: i32, work: &Work, idle: &BTreeSet<i32>) -> bool {
    let mut children = work.living().filter(|process| process.parent == script);
    let is_closed = children.all(|child| child.reads.is_none());

    let readers = work.descendants_of(&BTreeSet::from([script]));
    is_closed && !readers.is_subset(idle)
}

/// Returns whether a process is left that may write to the `awaited` readers while the `scripts`
/// wait.
fn may_log_more(
    work: &Work,
    readers: &LogReaders,
    scripts: &BTreeSet<i32>,
    awaited: &BTreeSet<i32>,
) -> bool {
    // The callers of a script have not inherited its pipe.
    let callers = work.ancestors_of(scripts);
    let has_other_work = work.living().any(|process| {
        let is_waiting = scripts.contains(&process.pid) || callers.contains(&process.pid);
        let is_reader = awaited.contains(&process.pid) || readers.contains(process);
        let is_idle_reader = is_reader && is_asleep(process);
        !is_waiting && !is_idle_reader
    });

    // A clean-up can detach itself, as `setsid -f alert` does, or can have told a daemon to shut
    // down. Without its reader, either would die of SIGPIPE.
    has_other_work || work.has_new_daemons() || work.has_living_daemons()
}
