//! Notices that a program has forwarded a signal to a script.
//!
//! A shell runs its trap only when its present command has ended. So that command needs the signal
//! too, or the script never stops. But the script may also be a task that its service wants to
//! finish. The system shows only whether the shell has woken up.

use std::collections::{BTreeMap, BTreeSet};

use crate::run::work::Work;
use crate::run::work::table::{Identity, Process};

/// What says that the parent of a script forwards the signal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Forwarder {
    /// It is a wrapper that is known by its name.
    Known,
    /// Its arguments name the script.
    Wrapper,
    Unknown,
}

/// The shells that trap a signal and do not get it from this program, as they were before it was
/// sent.
#[derive(Default)]
pub(super) struct Scripts(BTreeMap<Identity, Script>);

struct Script {
    shell: Process,
    forwarder: Forwarder,
    commands: BTreeSet<Identity>,
}

impl Scripts {
    pub(super) fn add(&mut self, shell: &Process, forwarder: Forwarder, command: &Process) {
        let new = || Script {
            shell: shell.clone(),
            forwarder,
            commands: BTreeSet::new(),
        };
        self.0
            .entry(shell.identity())
            .or_insert_with(new)
            .commands
            .insert(command.identity());
    }

    /// Returns the commands of the scripts that have got the signal since then.
    pub(super) fn interrupted_commands(&self, work: &Work) -> BTreeSet<Identity> {
        self.0
            .values()
            .filter(|script| script.has_got_signal(work))
            .flat_map(|script| &script.commands)
            .copied()
            .collect()
    }
}

impl Script {
    /// Returns whether the shell has probably got the signal. The less is known about its parent,
    /// the more evidence that takes.
    fn has_got_signal(&self, work: &Work) -> bool {
        let Some(shell) = work.find_same(self.shell.identity()) else {
            return false;
        };
        let has_woken = shell.wakeups > self.shell.wakeups;

        match self.forwarder {
            Forwarder::Known => true,
            Forwarder::Wrapper => has_woken,
            // A shell that waits for its commands is woken only by the end of one, or by a signal.
            Forwarder::Unknown => {
                let keeps_waiting = self.shell.is_waiting && shell.is_waiting;
                let all_run = self.commands.iter().all(|&it| work.find_same(it).is_some());
                has_woken && keeps_waiting && all_run
            }
        }
    }
}
