//! Tells a daemon that a clean-up starts from a worker that is restarted during a stop.
//!
//! Both end up as orphans in a new session. The worker is the child of an *earlier* process: one
//! that ran when the signal came. The daemon is the child of a *launcher* such as `pg_ctl`, which
//! has started after the signal. The system does not record the former parent of an orphan, so
//! without evidence of a launcher an orphan is a worker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::run::work::Work;
use crate::run::work::table::{Identity, Process, clock_tick};

/// What the tables since a signal have shown of where processes come from.
#[derive(Default)]
pub(super) struct Origins {
    /// Has the living members of the last table.
    origins: BTreeMap<Identity, Origin>,
    /// The clock tick by which an earlier process has last ended.
    last_exit: Option<u64>,
    /// The processes that may have started between a key and the first table.
    after_key: BTreeSet<Identity>,
    earlier_stacks: BTreeSet<u64>,
    /// The sessions of earlier processes and of workers.
    work_sessions: BTreeSet<i32>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Earlier,
    /// It is the child of an earlier process, or may have been.
    Worker,
    /// It is or was the child of a process that has started after the signal.
    Launched,
    /// It is an orphan that only one table has shown. A table is no snapshot, and may still show
    /// the former parent as alive.
    Undecided,
}

impl Origins {
    /// Notes the work just before it gets a signal, or with `is_typed` just after the terminal has
    /// sent one to the command's group.
    pub(super) fn new(work: &Work, is_typed: bool, now: Duration) -> Self {
        let mut origins = Self::default();

        // A trap can start its launcher before this program learns of the key. An orphan is left
        // out, because no table has shown the end of its parent.
        if is_typed {
            let key_tick = clock_tick(now.saturating_sub(KEY_DELAY));
            let recent = work.living().filter(|it| {
                it.started >= key_tick && it.group == work.group() && !work.is_orphan(it)
            });
            origins.after_key = recent.map(Process::identity).collect();
        }

        origins.update(work, &BTreeSet::new(), now);
        origins
    }

    /// Takes a new table. `clean_up` has the ids of the members that are new since the signal.
    pub(super) fn update(&mut self, work: &Work, clean_up: &BTreeSet<i32>, now: Duration) {
        for (&identity, &origin) in &self.origins {
            if origin == Origin::Earlier && work.find_same(identity).is_none() {
                self.last_exit = Some(clock_tick(now));
            }
        }

        let mut origins = BTreeMap::new();
        for process in work.living() {
            let origin = self.origin_of(process, work, clean_up);
            if origin == Origin::Earlier {
                self.earlier_stacks.insert(process.stack);
            }
            if matches!(origin, Origin::Earlier | Origin::Worker) {
                self.work_sessions.insert(process.session);
            }
            origins.insert(process.identity(), origin);
        }
        self.origins = origins;
    }

    /// Returns the ids of the daemons that launchers have left, with their descendants.
    pub(super) fn daemons(&self, work: &Work) -> BTreeSet<i32> {
        let mut daemons = BTreeSet::new();
        for process in work.living() {
            let is_launched = self.get(process) == Some(Origin::Launched);
            // A group of its own is not enough, because `timeout` makes one for its command.
            let is_in_new_session = !self.work_sessions.contains(&process.session);
            // Parents are listed before their children.
            let has_left = work.is_unattached(process) || daemons.contains(&process.parent);

            if is_launched && is_in_new_session && has_left {
                daemons.insert(process.pid);
            }
        }
        daemons
    }

    /// Returns whether only the next table shows if a process is a daemon.
    pub(super) fn is_undecided(&self, process: &Process) -> bool {
        self.get(process) == Some(Origin::Undecided)
    }

    fn get(&self, process: &Process) -> Option<Origin> {
        self.origins.get(&process.identity()).copied()
    }

    fn origin_of(&self, process: &Process, work: &Work, clean_up: &BTreeSet<i32>) -> Origin {
        let is_earlier =
            |it: &Process| !clean_up.contains(&it.pid) && !self.after_key.contains(&it.identity());
        if is_earlier(process) {
            return Origin::Earlier;
        }

        match self.get(process) {
            None => match work.parent_of(process) {
                Some(parent) if is_earlier(parent) => Origin::Worker,
                Some(_) => Origin::Launched,
                None => Origin::Undecided,
            },
            Some(Origin::Undecided) if self.may_be_worker(process) => Origin::Worker,
            Some(Origin::Undecided) => Origin::Launched,
            Some(origin) => origin,
        }
    }

    /// Returns whether an earlier process can have been the parent of an orphan.
    fn may_be_worker(&self, orphan: &Process) -> bool {
        let has_outlived_one = self.last_exit.is_some_and(|tick| orphan.started <= tick);
        // nginx is its own launcher: it forks and exits too quickly for a table to show that.
        let is_fork_of_launcher = orphan.is_fork && !self.earlier_stacks.contains(&orphan.stack);

        has_outlived_one && !is_fork_of_launcher
    }
}

/// How long after Ctrl-C a busy machine may take to read the first table.
const KEY_DELAY: Duration = Duration::from_millis(200);
