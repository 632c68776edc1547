//! Follows a signal down the tree: where this program must send it, and where others bring it.
//!
//! A *wrapper* is a program such as `sudo` or `timeout`, which runs the command that its arguments
//! name. A process is *due* if it must get the signal in this round. The *receipts* are the
//! processes that have got it.
//!
//! The *scope* says for which processes a signal is meant: `Main` for the command alone, and after
//! its end for what it has left; `Program` also for the commands of each shell that gets it;
//! `Group` for the command's process group; `All` for all descendants except daemons. A *guardian*
//! is the helper process with which a `redlock run` signals its command.

use std::collections::{BTreeMap, BTreeSet};

use rustix::process::Signal;

use super::log_readers::LogReaders;
use super::receipts::Receipts;
use super::scripts::{Forwarder, Scripts};
use crate::run::process::signals::{STOPS, ends_by_default, terminates};
use crate::run::work::table::{Identity, Process, Stream};
use crate::run::work::wrappers::{Reach, reach, runs_other_program, wraps};
use crate::run::work::{GUARDIAN_NAME, Scope, Work};

/// Finds the routes of one signal, and remembers the processes that it has passed over.
pub(super) struct Router {
    signal: Signal,
    scope: Scope,
    /// The processes that existed when the signal came to a process above them.
    below_receivers: BTreeSet<Identity>,
    scripts: Scripts,
}

/// The result of one round.
#[derive(Default)]
pub(super) struct Routes {
    /// The ids of the processes to which this program must send the signal.
    pub(super) direct: BTreeSet<i32>,
    /// The groups to which wrappers send it.
    pub(super) forwarded_groups: BTreeSet<i32>,
}

/// How the signal comes to a process.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    /// This program sends it.
    Direct,
    /// The terminal sends it, or a wrapper that is known by its name.
    Forwarded,
    /// The guardian of a `redlock run` within the command sends it.
    InnerGuardian,
    /// Its parent is another wrapper, which may or may not forward it.
    Presumed,
    /// It is below a program that has been told to stop, and decides about it.
    Unknown,
}

/// A process to which the signal comes, or may come.
#[derive(Clone, Copy)]
struct Reached<'a> {
    process: &'a Process,
    route: Route,
}

impl Router {
    pub(super) fn new(signal: Signal, scope: Scope) -> Self {
        Self {
            signal,
            scope,
            below_receivers: BTreeSet::new(),
            scripts: Scripts::default(),
        }
    }

    pub(super) fn was_below_receiver(&self, process: &Process) -> bool {
        self.below_receivers.contains(&process.identity())
    }

    /// Returns the commands of the scripts to which a wrapper has forwarded the signal.
    pub(super) fn interrupted_commands(&self, work: &Work) -> BTreeSet<Identity> {
        self.scripts.interrupted_commands(work)
    }

    /// Follows the signal from the processes that are `due`. Adds those to which others bring it to
    /// `receipts`.
    pub(super) fn route(
        &mut self,
        work: &Work,
        due: &BTreeSet<i32>,
        log_readers: &LogReaders,
        receipts: &mut Receipts,
    ) -> Routes {
        let mut routes = Routes::default();
        let mut reached: BTreeMap<i32, Reached<'_>> = BTreeMap::new();

        for process in work.living() {
            if log_readers.spares_with_descendants(process) {
                continue;
            }

            // First, how the signal comes from above. Parents are listed before their children.
            let mut inherited = None;
            if let Some(&parent) = reached.get(&process.parent) {
                self.below_receivers.insert(process.identity());
                inherited = self.follow_to_child(parent, process, work);
                match self.known_reach(parent, process) {
                    Some(Reach::Child) => inherited = Some(Route::Forwarded),
                    Some(Reach::Group) => _ = routes.forwarded_groups.insert(process.group),
                    None => {}
                }
            }
            if routes.forwarded_groups.contains(&process.group) {
                inherited = Some(Route::Forwarded);
            }

            // Then, whether this program must send it. No process may get it twice.
            let is_due = due.contains(&process.pid);
            let has_signal = receipts.contains(process);
            let route = match inherited {
                Some(route @ (Route::Forwarded | Route::InnerGuardian)) => route,
                // It has the signal already, as from the terminal. Go on to its children.
                _ if is_due && has_signal => Route::Forwarded,
                _ if is_due => Route::Direct,
                Some(route) if !has_signal => route,
                // It is not due, and the signal does not come to it or has come in an earlier
                // round.
                _ => continue,
            };

            match route {
                Route::Direct if log_readers.spares(process) => {}
                Route::Direct => _ = routes.direct.insert(process.pid),
                Route::Forwarded | Route::InnerGuardian => receipts.add(process),
                Route::Presumed | Route::Unknown => {}
            }
            reached.insert(process.pid, Reached { process, route });
        }
        routes
    }

    /// Returns where `parent` forwards the signal, if it gets it and is known by its name.
    fn known_reach(&self, parent: Reached<'_>, child: &Process) -> Option<Reach> {
        let gets_signal = match parent.route {
            Route::Forwarded => true,
            // redlock lacks the permission to signal a protected process.
            Route::Direct | Route::InnerGuardian => !parent.process.is_protected,
            Route::Presumed | Route::Unknown => false,
        };
        if self.scope == Scope::Main || !gets_signal {
            return None;
        }

        reach(parent.process, child, self.signal)
    }

    /// Returns how the signal comes to `child`, if at all.
    fn follow_to_child(
        &mut self,
        parent: Reached<'_>,
        child: &Process,
        work: &Work,
    ) -> Option<Route> {
        match self.scope {
            Scope::Main if work.has_command() => None,
            Scope::Main => Some(Route::Direct),

            Scope::Program if parent.process.is_shell => self.follow_below_shell(parent, child),
            Scope::Program => self.route_below_program(parent, child),

            Scope::Group if child.group != parent.process.group => None,
            Scope::Group | Scope::All => Some(self.route_in_wide_scope(parent)),
        }
    }

    /// Returns how the signal comes to a command of a shell. If another program is to signal that
    /// shell, notes the script, so that its commands can get the signal later.
    fn follow_below_shell(&mut self, parent: Reached<'_>, child: &Process) -> Option<Route> {
        let shell = parent.process;

        // Only the script knows what SIGUSR1 means. It would kill a program in a group of its own.
        if !terminates(self.signal) && child.group != shell.group {
            return None;
        }

        let forwarder = match parent.route {
            Route::Direct => return Some(Route::Direct),
            Route::Forwarded | Route::InnerGuardian => Forwarder::Known,
            Route::Presumed => Forwarder::Wrapper,
            Route::Unknown => Forwarder::Unknown,
        };
        // A shell that handles or ignores the signal goes on waiting for its command. Any other
        // dies of it, and its commands become due as orphans.
        if shell.handles(self.signal) || shell.ignores(self.signal) {
            self.scripts.add(shell, forwarder, child);
        }
        self.route_of_worker()
    }

    /// Returns how the signal comes to the child of a program that is no shell.
    fn route_below_program(&self, parent: Reached<'_>, child: &Process) -> Option<Route> {
        let program = parent.process;
        // An inner `redlock run` forwards the signal to its own command.
        if program.name == GUARDIAN_NAME {
            return None;
        }

        // A wrapper that ignores the signal never forwards it, so we must signal its child. `time`
        // does that with SIGINT, and relies on the terminal.
        let drops_signal = program.ignores(self.signal) && runs_other_program(program, child);

        // In `pg_dump > >(upload)`, the shell makes `upload` a child of `pg_dump`, which does not
        // know of it. As an orphan, it would see the end of its input before it gets the signal.
        let survives_signal = program.handles(self.signal) || program.ignores(self.signal);
        let ends_program =
            STOPS.contains(&self.signal) || (ends_by_default(self.signal) && !survives_signal);
        let loses_input = ends_program && child.reads == Some(Stream::Data);

        match parent.route {
            Route::Direct if drops_signal || loses_input => Some(Route::Direct),
            // The parent may never get the signal, so nothing is presumed even if it is a wrapper.
            Route::Unknown => self.route_of_worker(),
            _ if wraps(program, child) => Some(Route::Presumed),
            // An ordinary program decides about its own workers.
            _ => self.route_of_worker(),
        }
    }

    /// Returns the route of a process whose parent decides about it. A signal after which a service
    /// may work on, such as SIGHUP, is not followed.
    fn route_of_worker(&self) -> Option<Route> {
        STOPS.contains(&self.signal).then_some(Route::Unknown)
    }

    /// Returns the route of a child that `Group` or `All` includes. This program signals it, unless
    /// the guardian of an inner `redlock run` does.
    fn route_in_wide_scope(&self, parent: Reached<'_>) -> Route {
        let is_inner_guardian = parent.process.name == GUARDIAN_NAME;
        let is_inner_script = parent.route == Route::InnerGuardian && parent.process.is_shell;

        if (is_inner_guardian || is_inner_script) && terminates(self.signal) {
            Route::InnerGuardian
        } else {
            Route::Direct
        }
    }
}
