//! Finds the processes that read a script's log, as `tee` does after `exec > >(tee log) 2>&1`.
//!
//! They are spared from a signal, because without them the script's handler would die of SIGPIPE.

use std::collections::BTreeSet;

use crate::run::work::table::{Identity, Process, Stream};
use crate::run::work::{Scope, Work};

/// The log readers that the tables have shown since one signal.
pub(super) struct LogReaders {
    scope: Scope,
    are_spared: bool,
    /// The readers of a script's standard error, with their descendants.
    of_stderr: BTreeSet<Identity>,
    /// Each `tee` that reads a script's output. That may be a backup, but `tee` publishes nothing.
    /// The signal goes on to its descendants, which might.
    tees: BTreeSet<Identity>,
    /// The children to which scripts write their logs: readers, and subshells around a `tee`.
    children_of_scripts: BTreeSet<Identity>,
}

impl LogReaders {
    pub(super) const fn new(scope: Scope) -> Self {
        Self {
            scope,
            are_spared: true,
            of_stderr: BTreeSet::new(),
            tees: BTreeSet::new(),
            children_of_scripts: BTreeSet::new(),
        }
    }

    /// Notes the readers in a new table. They can be recognized only while their script lives.
    pub(super) fn update(&mut self, work: &Work) {
        for process in work.living() {
            let Some(parent) = work.parent_of(process) else {
                continue;
            };

            if self.of_stderr.contains(&parent.identity()) {
                self.of_stderr.insert(process.identity());
            }

            if process.reads == Some(Stream::Stderr) && self.keeps_its_reader(parent, work) {
                self.of_stderr.insert(process.identity());
                self.children_of_scripts.insert(process.identity());
            }

            if let Some(child) = tee_or_its_subshell(process, parent)
                && let Some(script) = work.parent_of(child)
                && self.keeps_its_tee(script, work)
            {
                self.tees.insert(process.identity());
                self.children_of_scripts.insert(child.identity());
            }
        }
    }

    /// Treats log readers as all other processes from here on.
    pub(super) const fn stop_sparing(&mut self) {
        self.are_spared = false;
    }

    pub(super) fn contains(&self, process: &Process) -> bool {
        let identity = process.identity();
        self.tees.contains(&identity) || self.of_stderr.contains(&identity)
    }

    pub(super) fn spares(&self, process: &Process) -> bool {
        self.are_spared && self.contains(process)
    }

    pub(super) fn spares_with_descendants(&self, process: &Process) -> bool {
        self.are_spared && self.of_stderr.contains(&process.identity())
    }

    /// Returns the ids of the scripts that have no children except the readers of their logs.
    pub(super) fn scripts_without_commands(&self, work: &Work) -> BTreeSet<i32> {
        let mut with_readers = BTreeSet::new();
        let mut with_commands = BTreeSet::new();
        for process in work.living().filter(|process| !work.is_orphan(process)) {
            if self.children_of_scripts.contains(&process.identity()) {
                with_readers.insert(process.parent);
            } else {
                with_commands.insert(process.parent);
            }
        }
        &with_readers - &with_commands
    }

    fn keeps_its_reader(&self, script: &Process, work: &Work) -> bool {
        match self.scope {
            Scope::Main => work.is_command(script),
            // Any other program decides about its children.
            Scope::Program => script.is_shell,
            Scope::Group | Scope::All => false,
        }
    }

    fn keeps_its_tee(&self, script: &Process, work: &Work) -> bool {
        match self.scope {
            Scope::Main => work.is_command(script),
            // After `exec service`, the script is no shell any more.
            Scope::Program => true,
            Scope::Group | Scope::All => false,
        }
    }
}

/// If a process is a `tee` that reads a script's output, returns the child of that script: the
/// process itself, or the subshell that runs `>(tee log)`.
fn tee_or_its_subshell<'a>(process: &'a Process, parent: &'a Process) -> Option<&'a Process> {
    if process.name != "tee" {
        return None;
    }
    if process.reads.is_some() {
        return Some(process);
    }

    let is_subshell = parent.is_shell && parent.is_fork;
    (is_subshell && parent.reads.is_some()).then_some(parent)
}
