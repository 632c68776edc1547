//! Decides which processes of the work get a signal, and remembers which have got it.
//!
//! Each round has three steps. This file chooses the processes that are *due*. [`routes`] follows
//! the signal from these down the tree. [`receipts`] turns the result into system calls.
//!
//! The *work* is the command with its descendants, except detached daemons. A *table* is one
//! reading of its processes. The *clean-up* is what signal handlers start. A *wrapper* is a program
//! such as `sudo` or `timeout`, which runs the command that its arguments name.
//!
//! The *scope* says for which processes a signal is meant: `Main` for the command alone, and after
//! its end for what it has left; `Program` also for the commands of each shell that gets it;
//! `Group` for the command's process group; `All` for the whole work. A process is *protected* if
//! we lack the permission to signal it.

mod awaited_readers;
mod clean_up;
mod daemons;
mod log_readers;
mod receipts;
mod routes;
mod scripts;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use rustix::process::Signal;

use awaited_readers::AwaitedReaders;
use clean_up::EarlierWork;
use daemons::Origins;
use log_readers::LogReaders;
use receipts::Receipts;
use routes::Router;

use super::table::{Identity, Process, list};
use super::wrappers::runs_other_program;
use super::{Scope, Target, Work};

/// A signal, and what has got it.
pub(crate) struct Delivery {
    signal: Signal,
    scope: Scope,
    router: Router,
    receipts: Receipts,
    log_readers: LogReaders,
    awaited_readers: AwaitedReaders,
    /// `None` if it is not known when the work has got the signal.
    earlier: Option<EarlierWork>,
    /// `None` if what starts after the signal is treated as all other work.
    clean_up: Option<CleanUp>,
    /// The members of the command's group when the signal was first sent.
    first_group: BTreeSet<Identity>,
}

struct CleanUp {
    origins: Origins,
    /// Whether it still has time to finish. Its daemons are spared afterwards too.
    is_spared: bool,
}

/// The system calls of one round.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) targets: Vec<Target>,
    /// Names the receivers that this program has no permission to signal.
    pub(crate) protected: Option<String>,
}

impl Delivery {
    pub(crate) fn new(signal: Signal, scope: Scope) -> Self {
        Self {
            signal,
            scope,
            router: Router::new(signal, scope),
            receipts: Receipts::default(),
            log_readers: LogReaders::new(scope),
            awaited_readers: AwaitedReaders::default(),
            earlier: None,
            clean_up: None,
            first_group: BTreeSet::new(),
        }
    }

    /// Leaves out the group of the command, which has got the signal from elsewhere.
    pub(crate) fn without_group(mut self, work: &Work) -> Self {
        self.receipts.add_group(work.group(), work);
        self
    }

    /// Leaves out what the handlers of the signal start from `now` on.
    pub(crate) fn without_clean_up(mut self, work: &Work, now: Duration) -> Self {
        if work.living().any(|process| process.handles(self.signal)) {
            let is_typed = self.receipts.contains_group(work.group());
            self.clean_up = Some(CleanUp {
                origins: Origins::new(work, is_typed, now),
                is_spared: true,
            });
        }
        self
    }

    /// Includes the readers of logs, for a signal that is known to be for the whole group.
    pub(crate) fn with_log_readers(mut self) -> Self {
        self.log_readers.stop_sparing();
        self
    }

    /// Includes the clean-up and the readers of logs in all later rounds.
    pub(crate) fn stop_sparing(&mut self) {
        self.log_readers.stop_sparing();
        if let Some(clean_up) = &mut self.clean_up {
            clean_up.is_spared = false;
        }
    }

    pub(crate) const fn signal(&self) -> Signal {
        self.signal
    }

    /// Returns the first receivers.
    pub(crate) fn begin(&mut self, work: &mut Work, now: Duration) -> Batch {
        self.earlier = Some(EarlierWork::new(work, now));
        let in_group = work
            .living()
            .filter(|process| process.group == work.group());
        self.first_group = in_group.map(Process::identity).collect();
        self.log_readers.update(work);

        let due = work.ids_of(|process| self.is_due_at_first(process, work));
        self.send(work, &due)
    }

    /// Returns the receivers of a later round: processes that lack the signal, and have become due
    /// since [`begin`](Self::begin), as by the exit of their parent.
    ///
    /// `is_late` says that wrappers have had the time to forward the signal. Only then do the
    /// processes behind them get it from us: a script that saw its step end before it had the
    /// signal itself would go on to the next step.
    pub(crate) fn follow_up(&mut self, work: &mut Work, is_late: bool) -> Batch {
        self.log_readers.update(work);
        if let Some(earlier) = &self.earlier {
            let new = work.living().filter(|process| earlier.is_new(process));
            self.receipts.note_late_members(new);
        }

        let behind_wrappers = if is_late {
            self.behind_wrappers(work)
        } else {
            BTreeSet::new()
        };

        let due = work.ids_of(|process| {
            // After `exec setsid`, the command is another process than at first.
            let is_due = work.is_command(process)
                || self.is_left_behind(process, work)
                || behind_wrappers.contains(&process.pid);
            is_due && !self.receipts.contains(process)
        });
        self.send(work, &due)
    }

    /// Returns the log readers that would keep the stop from ending. Call it once for each table.
    pub(crate) fn end_awaited_readers(
        &mut self,
        work: &mut Work,
        grace: Duration,
        now: Duration,
    ) -> Batch {
        let due = self
            .awaited_readers
            .update(work, &self.log_readers, grace, now);

        // A reader that ignores the signal is left out, so that `names_without_signal` names it.
        let receivers = work.ids_of(|process| {
            let has_effect = !process.ignores(self.signal) && !self.receipts.contains(process);
            due.contains(&process.pid) && has_effect
        });
        self.send_directly(work, &receivers)
    }

    /// Returns the further receivers of a signal that has turned out to be for the whole group.
    pub(crate) fn widen(&mut self, work: &mut Work) -> Batch {
        self.log_readers.stop_sparing();
        let rest = work.ids_of(|process| {
            self.first_group.contains(&process.identity()) && !self.receipts.contains(process)
        });
        self.send_directly(work, &rest)
    }

    /// Names the processes that this signal has not reached, unless it was for all.
    pub(crate) fn names_without_signal(&self, work: &Work) -> Option<String> {
        if self.scope == Scope::All {
            return None;
        }

        // A spared log reader can be the cause only if a shell has nothing else to wait for.
        let mut scripts = self.log_readers.scripts_without_commands(work);
        scripts.retain(|&pid| work.find(pid).is_some_and(|script| script.is_shell));
        let last_readers = work.descendants_of(&scripts);
        list(work.living().filter(|process| {
            let may_be_cause =
                !self.log_readers.spares(process) || last_readers.contains(&process.pid);
            may_be_cause && !self.receipts.contains(process)
        }))
    }

    /// Notes where the processes of a new table come from, for [`new_daemons`](Self::new_daemons).
    pub(crate) fn note_origins(&mut self, work: &Work, now: Duration) {
        let ids = work.ids_of(|process| self.is_clean_up(process));
        if let Some(clean_up) = &mut self.clean_up {
            clean_up.origins.update(work, &ids, now);
        }
    }

    /// Returns the ids of the daemons that the clean-up has started, with their descendants.
    pub(crate) fn new_daemons(&self, work: &Work) -> BTreeSet<i32> {
        match &self.clean_up {
            Some(clean_up) => clean_up.origins.daemons(work),
            None => BTreeSet::new(),
        }
    }

    /// Returns whether the scope includes a process in the first round, whatever its parent does.
    fn is_due_at_first(&self, process: &Process, work: &Work) -> bool {
        if work.is_command(process) {
            return true;
        }

        match self.scope {
            Scope::Main => !work.has_command(),
            // An orphan of a script, as from `(worker &)`, is one of its commands.
            Scope::Program => {
                work.is_orphan(process) && work.command().is_none_or(|command| command.is_shell)
            }
            Scope::Group => process.group == work.group(),
            Scope::All => true,
        }
    }

    /// Returns whether a process is due because no parent is left to decide about it.
    fn is_left_behind(&self, process: &Process, work: &Work) -> bool {
        if !work.is_orphan(process) {
            return false;
        }
        if !work.has_command() {
            return !self.is_spared(process);
        }

        match self.scope {
            Scope::Main => false,
            // While the command runs, an orphan is due only if it ran below a process that got the
            // signal, and has since lost its parent.
            Scope::Program | Scope::Group | Scope::All => self.router.was_below_receiver(process),
        }
    }

    /// Returns the ids of the processes that a wrapper or its script keeps from the signal.
    fn behind_wrappers(&self, work: &Work) -> BTreeSet<i32> {
        if self.scope == Scope::Main {
            return BTreeSet::new();
        }

        // A script that has the signal runs its trap only after its present command has ended, so
        // that command needs the signal too.
        let interrupted = self.router.interrupted_commands(work);
        work.ids_of(|process| {
            // A wrapper such as `unshare --fork` keeps the signal blocked and pending (`holds`),
            // and so never forwards it.
            let is_blocked = work.parent_of(process).is_some_and(|parent| {
                parent.holds(self.signal) && runs_other_program(parent, process)
            });
            is_blocked || interrupted.contains(&process.identity())
        })
    }

    fn is_spared(&self, process: &Process) -> bool {
        let Some(clean_up) = &self.clean_up else {
            return false;
        };

        let has_time = clean_up.is_spared && self.is_clean_up(process);
        has_time || clean_up.origins.is_undecided(process)
    }

    fn is_clean_up(&self, process: &Process) -> bool {
        let Some(earlier) = &self.earlier else {
            return false;
        };
        // A process that gets the signal late has started its children as ordinary work.
        let is_reached =
            self.router.was_below_receiver(process) || self.receipts.contains_by_id(process);
        earlier.is_new(process) && !is_reached
    }

    /// Returns the calls by which the signal comes once to each process that is due, and to those
    /// below it that the scope includes.
    fn send(&mut self, work: &mut Work, due: &BTreeSet<i32>) -> Batch {
        let routes = self
            .router
            .route(work, due, &self.log_readers, &mut self.receipts);
        let batch = self.send_directly(work, &routes.direct);

        // Only now, because the wrapper that signals such a group may be in it.
        for group in routes.forwarded_groups {
            self.receipts.add_group(group, work);
        }
        batch
    }

    /// Returns the calls that signal exactly these receivers, and the group of the command if the
    /// table may lack members of it. Notes that they have got the signal.
    fn send_directly(&mut self, work: &mut Work, receivers: &BTreeSet<i32>) -> Batch {
        let protected = work
            .living()
            .filter(|process| process.is_protected && receivers.contains(&process.pid));
        let mut batch = Batch {
            targets: Vec::new(),
            protected: list(protected),
        };

        if self.is_for_unseen_processes(work) && !self.receipts.contains_group(work.group()) {
            self.receipts.add_group(work.group(), work);
            batch.targets.push(Target::CommandGroup);
            batch.protected = batch.protected.or_else(|| work.protected_group_name());
        }

        let targets = self.receipts.add_receivers(work, receivers, self.scope);
        batch.targets.extend(targets);
        work.note_signalled(receivers);
        batch
    }

    /// Returns whether the command's group gets the signal for members that the table lacks.
    fn is_for_unseen_processes(&self, work: &Work) -> bool {
        let is_group_due = match self.scope {
            Scope::Main | Scope::Program => !work.has_command(),
            Scope::Group | Scope::All => true,
        };

        // SIGKILL does no harm twice, so it goes to the group whatever the table shows.
        is_group_due && (work.has_unseen_group() || self.signal == Signal::KILL)
    }
}
