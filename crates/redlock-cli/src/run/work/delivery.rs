//! Decides which processes of the work get a signal, and remembers which have got it.

use std::collections::{BTreeMap, BTreeSet};

use rustix::process::Signal;

use super::scripts::{Forwarder, Scripts};
use super::table::{GroupState, Identity, Process};
use super::wrappers::{Reach, reach, wraps};
use super::{GUARDIAN_NAME, Work, list};
use crate::run::process::signals::{STOPS, terminates};

/// The processes for which a signal is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The command, which decides about its own workers. A shell forwards nothing, so its commands get the signal too.
    Program,
    /// The process group of the command.
    Group,
    All,
}

/// The receiver of one system call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The process group of the command.
    CommandGroup,
    /// Another group that the work has made, given by its known processes.
    Group(Vec<Process>),
    Process(Process),
}

/// A signal, and what has got it.
pub(crate) struct Delivery {
    pub(crate) signal: Signal,
    pub(crate) scope: Scope,
    /// The groups that have got it as a whole. A process that starts in them later may be a part of the clean-up.
    groups: BTreeSet<i32>,
    processes: BTreeSet<Identity>,
    /// The processes that get it if they lose their parent.
    heirs: BTreeSet<Identity>,
    scripts: Scripts,
    /// Names the processes that this program may not signal, although the signal is meant for them.
    pub(crate) protected: Option<String>,
}

/// How the signal comes to a process.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    /// This program sends it.
    Direct,
    /// The terminal, or a wrapper that is known by its name.
    Forwarded,
    /// The guardian of a `redlock run` within the command.
    InnerGuardian,
    /// Its parent is another wrapper, which may or may not forward it.
    Presumed,
    /// It is below a program that has been told to stop, and decides about it.
    Unknown,
}

impl Delivery {
    pub(crate) fn new(signal: Signal, scope: Scope) -> Self {
        Self {
            signal,
            scope,
            groups: BTreeSet::new(),
            processes: BTreeSet::new(),
            heirs: BTreeSet::new(),
            scripts: Scripts::default(),
            protected: None,
        }
    }

    /// Leaves out the group of the command, which has got the signal from elsewhere.
    pub(crate) fn without_group(mut self, work: &Work) -> Self {
        self.groups.insert(work.group);
        self
    }

    /// Returns the first receivers.
    pub(crate) fn begin(&mut self, work: &mut Work) -> Vec<Target> {
        let (scope, group, command, orphans) =
            (self.scope, work.group, work.command, orphans(work));
        // An orphan of a script, as from `(worker &)`, is one of its commands.
        let is_program = work
            .living()
            .any(|process| Some(process.pid) == command && !process.is_shell);
        self.send(work, |process| match scope {
            Scope::Program => {
                Some(process.pid) == command || (!is_program && orphans.contains(&process.pid))
            }
            Scope::Group => process.group == group,
            Scope::All => true,
        })
    }

    /// Returns the receivers among the processes that others have left since then. With `is_late`, wrappers have had the
    /// time to forward the signal. A script that sees its step end before its own signal goes on to the next step.
    pub(crate) fn follow_up(&mut self, work: &mut Work, is_late: bool) -> Vec<Target> {
        let orphans = orphans(work);
        let living: BTreeMap<_, _> = work
            .living()
            .map(|process| (process.pid, process))
            .collect();
        let interrupted = self.scripts.interrupted_commands(&living);
        // `unshare --fork` blocks the signal for ever.
        let is_cut_off = |child: &Process| {
            living.get(&child.parent).is_some_and(|parent| {
                parent.holds(self.signal) && runs_other_program(parent, child)
            })
        };
        let is_due = |process: &&Process| {
            let is_heir = work.command.is_none() || self.heirs.contains(&process.identity());
            Some(process.pid) == work.command
                || (is_heir && orphans.contains(&process.pid))
                || (is_late && (interrupted.contains(&process.identity()) || is_cut_off(process)))
        };
        let due: BTreeSet<_> = work
            .living()
            .filter(is_due)
            .filter(|process| !self.has_got(process))
            .map(|process| process.pid)
            .collect();
        self.send(work, |process| due.contains(&process.pid))
    }

    fn has_got(&self, process: &Process) -> bool {
        self.groups.contains(&process.group) || self.processes.contains(&process.identity())
    }

    /// Returns the targets through which the signal comes once to each process that is due, and to those below it that
    /// the scope includes.
    fn send(&mut self, work: &mut Work, is_due: impl Fn(&Process) -> bool) -> Vec<Target> {
        let (direct, forwarded_groups) = self.route(work, is_due);
        let is_direct = |process: &&Process| direct.contains(&process.pid);
        self.protected = list(
            work.living()
                .filter(is_direct)
                .filter(|process| process.is_protected),
        );
        let mut targets = Vec::new();
        let is_group_due = self.scope != Scope::Program || work.command.is_none();
        // SIGKILL does no harm twice, so it goes to the group whatever the table shows.
        let is_blind = work.has_unseen_group() || self.signal == Signal::KILL;
        if is_group_due && is_blind && self.groups.insert(work.group) {
            targets.push(Target::CommandGroup);
            if work.group_state == GroupState::Protected {
                self.protected.get_or_insert_with(|| work.group_name());
            }
        }
        let mut groups: BTreeMap<i32, Vec<&Process>> = BTreeMap::new();
        for process in work
            .living()
            .filter(|process| !self.groups.contains(&process.group))
        {
            groups.entry(process.group).or_default().push(process);
        }
        // The group of the command first: a script must not see its step end, and go on to the next one.
        let first = groups.remove_entry(&work.group);
        let order = work
            .living()
            .filter_map(|process| groups.remove_entry(&process.group));
        for (group, members) in first.into_iter().chain(order) {
            // A process can also join a group that has other processes, such as that of the calling script.
            let is_own = group == work.group || members.iter().any(|process| process.pid == group);
            if is_own && self.is_for_whole_group(&members, &direct) {
                self.groups.insert(group);
                let other = || Target::Group(members.iter().copied().cloned().collect());
                targets.push(if group == work.group {
                    Target::CommandGroup
                } else {
                    other()
                });
                continue;
            }
            for process in members.into_iter().filter(is_direct) {
                self.processes.insert(process.identity());
                targets.push(Target::Process(process.clone()));
            }
        }
        self.groups.extend(forwarded_groups);
        work.signalled
            .extend(work.members.iter().filter(is_direct).map(Process::identity));
        targets
    }

    /// Returns whether a group gets one signal as a whole. That also reaches the command that a shell is just starting,
    /// and the children of a hidden process, which may be a shell.
    fn is_for_whole_group(&self, members: &[&Process], direct: &BTreeSet<i32>) -> bool {
        let is_direct = |process: &&Process| direct.contains(&process.pid);
        if members
            .iter()
            .any(|process| process.is_hidden() && is_direct(process))
        {
            return !members.iter().any(|process| self.has_got(process));
        }
        members.iter().all(is_direct)
            && (self.scope != Scope::Program || members.iter().any(|process| process.is_shell))
    }

    /// Follows the signal down the tree, and notes where others bring it. Returns the processes to which this program must
    /// send it, and the groups to which wrappers do.
    fn route(
        &mut self,
        work: &Work,
        is_due: impl Fn(&Process) -> bool,
    ) -> (BTreeSet<i32>, BTreeSet<i32>) {
        let (mut reached, mut forwarded_groups) =
            (BTreeMap::<i32, (&Process, Route)>::new(), BTreeSet::new());
        for process in work.living() {
            let parent = reached.get(&process.parent).copied();
            let reach = parent
                .filter(|&(parent, route)| route == Route::Forwarded || !parent.is_protected)
                .filter(|&(_, route)| !matches!(route, Route::Presumed | Route::Unknown))
                .and_then(|(parent, _)| reach(parent, process, self.signal));
            if reach == Some(Reach::Group) {
                forwarded_groups.insert(process.group);
            }
            let route =
                match parent.and_then(|(parent, route)| self.route_below(parent, route, process)) {
                    _ if reach.is_some() || forwarded_groups.contains(&process.group) => {
                        Route::Forwarded
                    }
                    Some(Route::InnerGuardian) => Route::InnerGuardian,
                    _ if is_due(process) && self.has_got(process) => Route::Forwarded,
                    _ if is_due(process) => Route::Direct,
                    Some(route) if !self.has_got(process) => route,
                    _ => continue,
                };
            if matches!(route, Route::Forwarded | Route::InnerGuardian) {
                self.processes.insert(process.identity());
            }
            reached.insert(process.pid, (process, route));
        }
        let direct = reached
            .values()
            .filter(|(_, route)| *route == Route::Direct)
            .map(|(process, _)| process.pid);
        (direct.collect(), forwarded_groups)
    }

    /// Returns how the signal comes to `child`, if it comes to its parent by `route`.
    fn route_below(&mut self, parent: &Process, route: Route, child: &Process) -> Option<Route> {
        let (signal, terminates) = (self.signal, terminates(self.signal.as_raw()));
        self.heirs.insert(child.identity());
        if self.scope != Scope::Program {
            let is_inner =
                parent.name == GUARDIAN_NAME || (route == Route::InnerGuardian && parent.is_shell);
            return Some(if is_inner && terminates {
                Route::InnerGuardian
            } else {
                Route::Direct
            })
            .filter(|_| self.scope == Scope::All || child.group == parent.group);
        }
        let unknown = STOPS.contains(&signal).then_some(Route::Unknown);
        if !parent.is_shell {
            return match route {
                _ if parent.name == GUARDIAN_NAME => None,
                // `time` ignores SIGINT, and relies on the terminal.
                Route::Direct if parent.ignores(signal) && runs_other_program(parent, child) => {
                    Some(Route::Direct)
                }
                _ if route != Route::Unknown && wraps(parent, child) => Some(Route::Presumed),
                _ => unknown,
            };
        }
        // Only the script knows what SIGUSR1 means. It would kill a program that was given a group of its own.
        if !terminates && child.group != parent.group {
            return None;
        }
        let forwarder = match route {
            Route::Direct => return Some(Route::Direct),
            Route::Forwarded | Route::InnerGuardian => Forwarder::Known,
            Route::Presumed => Forwarder::Wrapper,
            Route::Unknown => Forwarder::Unknown,
        };
        if parent.handles(signal) || parent.ignores(signal) {
            self.scripts.add(parent, forwarder, child);
        }
        unknown
    }
}

/// Returns whether `parent` is a wrapper, and `child` no copy of it. A worker has the command line of its service.
fn runs_other_program(parent: &Process, child: &Process) -> bool {
    parent.words != child.words && wraps(parent, child)
}

/// Returns the ids of the members that have no parent in the work.
fn orphans(work: &Work) -> BTreeSet<i32> {
    let living: BTreeSet<_> = work.living().map(|process| process.pid).collect();
    work.living()
        .filter(|process| !living.contains(&process.parent))
        .map(|process| process.pid)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::work::table::Table;

    #[test]
    fn group_that_the_table_does_not_show_gets_the_signal_once() {
        for scope in [Scope::Program, Scope::Group, Scope::All] {
            for (group, targets) in [
                (GroupState::Exists, &[Target::CommandGroup][..]),
                (GroupState::Empty, &[]),
            ] {
                let mut work = Work::new(100);
                work.command = None;
                work.refresh(Table {
                    group,
                    ..Table::default()
                });
                let mut delivery = Delivery::new(Signal::TERM, scope);
                assert_eq!(delivery.begin(&mut work), targets, "{scope:?}, {group:?}");
                assert_eq!(
                    delivery.follow_up(&mut work, true),
                    [],
                    "{scope:?}, {group:?}"
                );
            }
        }
    }
}
