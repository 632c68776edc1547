//! The system calls for the work: reads tables of processes, and sends signals.
//!
//! The *work* is the command with its descendants, except detached daemons. A process is *hidden*
//! if `/proc` does not show it. A *wrapper* is a program such as `sudo` or `timeout`, which runs
//! the command that its arguments name.

pub(crate) mod open_pipes;
mod procfs;
mod search;

use std::collections::{BTreeMap, BTreeSet};

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, kill_process, kill_process_group, test_kill_process, test_kill_process_group,
};

use procfs::Sleep;
use search::{Search, hidden, is_child};

use super::table::{Detail, GroupState, Process, Table};
use super::wrappers::GROUP_WRAPPERS;
use super::{GUARDIAN_NAME, Target};

/// The access to the processes of one command.
pub(crate) struct System {
    /// The process group of the command. `None` from when it is gone, because its id may be given
    /// to another process.
    group: Option<Pid>,
    search: Search,
}

impl System {
    /// `adopts_orphans` says whether this process is a subreaper.
    pub(crate) fn new(command: Pid, adopts_orphans: bool) -> Self {
        Self {
            group: Some(command),
            search: Search::new(command.as_raw_pid(), adopts_orphans),
        }
    }

    /// Reads the descendants of this process, and the state of the command's group.
    pub(crate) fn read(&mut self, detail: Detail) -> Table {
        // If the group is gone, forget its id before the search uses it. The table gets the state
        // of the group after the search.
        self.check_group();
        let mut processes = self
            .search
            .descendants(self.group.map(Pid::as_raw_pid), detail);
        if detail > Detail::Tree {
            describe(&mut processes, detail);
        }

        Table {
            root: self.search.root.clone(),
            processes,
            group: self.check_group(),
        }
    }

    /// Returns the name of a process, also of a zombie.
    pub(crate) fn name(&self, pid: Pid) -> Option<String> {
        self.search
            .read(pid.as_raw_pid())
            .map(|process| process.name)
    }

    /// Returns the state of the command's group, and notes if it is gone. Call it after waiting for
    /// a child.
    pub(crate) fn check_group(&mut self) -> GroupState {
        match self.group.map_or(Err(Errno::SRCH), test_kill_process_group) {
            Err(Errno::SRCH) => {
                // While the command exists, it can make the group again.
                self.group = self.group.filter(|command| is_child(command.as_raw_pid()));
                GroupState::Empty
            }
            Err(Errno::PERM) => GroupState::Protected,
            _ => GroupState::Exists,
        }
    }

    /// Sends a signal to the targets, and to no later process with one of their ids. Returns
    /// whether any has got it.
    pub(crate) fn send(&self, signal: Signal, targets: &[Target]) -> bool {
        let mut is_accepted = false;
        for target in targets {
            is_accepted |= match target {
                Target::CommandGroup => send_to_group(signal, self.group),
                Target::Group(members) => send_to_group(signal, self.group_of(members)),
                Target::Process(process) => self.send_to_process(signal, process),
            };
        }
        is_accepted
    }

    /// Returns the group of these processes if one is still in it. Otherwise its id may belong to
    /// another process.
    fn group_of(&self, members: &[Process]) -> Option<Pid> {
        let member = members.iter().find(|member| {
            self.read_again(member)
                .is_some_and(|now| now.group == member.group)
        })?;
        Pid::from_raw(member.group)
    }

    /// Signals a process unless its id has gone to another one. Returns whether it got the signal.
    fn send_to_process(&self, signal: Signal, process: &Process) -> bool {
        let Some(pid) = Pid::from_raw(process.pid) else {
            return false;
        };

        // The descriptor stays with one process. So if the check after it succeeds, it belongs to
        // the right one.
        #[cfg(target_os = "linux")]
        if let Ok(descriptor) =
            rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty())
            && self.read_again(process).is_some()
            && rustix::process::pidfd_send_signal(descriptor, signal).is_ok()
        {
            return true;
        }

        // Linux before 5.3 and some sandboxes have no such descriptors.
        self.read_again(process).is_some() && kill_process(pid, signal).is_ok()
    }

    /// Returns the present state of a process, or `None` if it is gone. A hidden one is recognized
    /// by its session.
    fn read_again(&self, process: &Process) -> Option<Process> {
        if !process.is_hidden()
            && let Some(now) = self.search.read(process.pid)
        {
            return (now.started == process.started).then_some(now);
        }

        hidden(process.pid, process.parent)
            .filter(|now| now.session == process.session || is_child(now.pid))
    }
}

fn send_to_group(signal: Signal, group: Option<Pid>) -> bool {
    group.is_some_and(|group| kill_process_group(group, signal).is_ok())
}

/// Adds what the choice of a signal's receivers depends on.
///
/// Reading a command line blocks while the memory of its process is locked, so only the necessary
/// ones are read.
fn describe(processes: &mut [Process], detail: Detail) {
    let mut children: BTreeMap<_, _> = processes
        .iter()
        .map(|process| (process.pid, BTreeSet::new()))
        .collect();
    for process in processes.iter().filter(|process| process.is_alive()) {
        if let Some(siblings) = children.get_mut(&process.parent) {
            siblings.insert(process.pid);
        }
    }

    // Only this level asks which processes are shells and wrappers.
    let needs_programs = detail == Detail::Programs;
    let child_count = |pid| children.get(&pid).map_or(0, BTreeSet::len);
    let has_inner_guardian = processes
        .iter()
        .any(|process| process.name == GUARDIAN_NAME && child_count(process.pid) > 0);

    for process in processes.iter_mut().filter(|process| process.is_alive()) {
        process.is_protected =
            Pid::from_raw(process.pid).map(test_kill_process) == Some(Err(Errno::PERM));
        if process.is_hidden() {
            continue;
        }

        // The guardian of a `redlock run` within the command signals the commands of its shells.
        // These shells must be known, so that their commands do not get the signal twice.
        let needs_shells = needs_programs || has_inner_guardian;
        process.is_shell = needs_shells && procfs::is_shell(process.pid);
        if needs_programs {
            process.reads = procfs::parent_stream(process);
        }

        // A wrapper has one child, and is recognized by comparing the command lines of the two. For
        // one that can signal a whole group, the options say whether it does.
        let is_in_chain = child_count(process.pid) == 1 || child_count(process.parent) == 1;
        let is_group_wrapper = GROUP_WRAPPERS.contains(&process.name.as_str());
        if is_group_wrapper || (needs_programs && is_in_chain) {
            process.words = procfs::words(process.pid);
        }

        if needs_programs && let Some(children) = children.get(&process.pid) {
            add_sleep(process, children);
        }
    }
}

/// Adds what a process with these living children sleeps for, and how often it has woken.
fn add_sleep(process: &mut Process, children: &BTreeSet<i32>) {
    let sleep = procfs::sleep(process);
    process.awaits_input = sleep == Some(Sleep::ForInput);
    if children.is_empty() && !process.awaits_input {
        return;
    }

    // A waiting shell wakes only for a signal or the end of a child, so its count of wake-ups
    // (`add_status`) can show later that it got a signal. The children are read again after that
    // count: if one has ended meanwhile, the shell does not count as waiting.
    procfs::add_status(process);
    if sleep == Some(Sleep::ForChild) {
        let children_now = procfs::children(process).map(BTreeSet::from_iter);
        process.is_waiting = children_now.as_ref() == Some(children);
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    use super::*;

    #[test]
    fn later_process_with_the_same_id_gets_no_signal() {
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        let system = System::new(Pid::from_child(&child), false);
        let process = procfs::read(child.id().try_into().unwrap()).unwrap();
        let earlier = Process {
            started: process.started - 1,
            ..process.clone()
        };
        assert!(!system.send(Signal::TERM, &[Target::Process(earlier)]));
        assert!(system.send(Signal::KILL, &[Target::Process(process)]));
        assert_eq!(child.wait().unwrap().signal(), Some(Signal::KILL.as_raw()));
    }
}
