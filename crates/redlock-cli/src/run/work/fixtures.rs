//! Builds processes and tables for unit tests.

use rustix::process::Signal;

use super::Target;
use super::table::{GroupState, Process, State, Stream, Table};

/// The id of the guardian, which is the parent of the command and of orphans.
pub(crate) const ROOT: i32 = 2;

/// The id of the command, and of its group.
pub(crate) const COMMAND: i32 = 100;

/// Returns a program without handlers in the group of the command, which has started at the boot.
pub(crate) fn process(pid: i32, parent: i32) -> Process {
    Process {
        pid,
        parent,
        group: COMMAND,
        state: State::Running,
        ..Process::default()
    }
}

pub(crate) fn command() -> Process {
    process(COMMAND, ROOT)
}

pub(crate) fn table(processes: &[Process]) -> Table {
    let has_group = processes.iter().any(|process| process.group == COMMAND);
    Table {
        root: process(ROOT, 1).in_group(ROOT),
        processes: processes.to_vec(),
        group: if has_group {
            GroupState::Exists
        } else {
            GroupState::Empty
        },
    }
}

/// Returns the targets as `kill` takes them, with a negative number for a group.
pub(crate) fn ids(targets: &[Target]) -> Vec<i32> {
    let id = |target: &Target| match target {
        Target::CommandGroup => -COMMAND,
        Target::Group(members) => -members[0].group,
        Target::Process(process) => process.pid,
    };
    targets.iter().map(id).collect()
}

pub(crate) const NONE: [i32; 0] = [];

impl Process {
    pub(crate) fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    pub(crate) fn shell(self) -> Self {
        self.with(|it| it.is_shell = true)
    }

    /// Gives it a handler for each signal that can have one.
    pub(crate) fn trapping(self) -> Self {
        self.with(|it| it.handled = !(1 << (Signal::KILL.as_raw() - 1)))
    }

    pub(crate) fn protected(self) -> Self {
        self.with(|it| it.is_protected = true)
    }

    pub(crate) fn log_reader(self) -> Self {
        self.with(|it| it.reads = Some(Stream::Stderr))
    }

    pub(crate) fn consumer(self) -> Self {
        self.with(|it| it.reads = Some(Stream::Data))
    }

    /// Makes it a fork of the program that has its stack at this address.
    pub(crate) fn fork_of(self, stack: u64) -> Self {
        Self {
            is_fork: true,
            stack,
            ..self
        }
    }

    pub(crate) fn in_state(self, state: State) -> Self {
        Self { state, ..self }
    }

    pub(crate) fn in_group(self, group: i32) -> Self {
        Self { group, ..self }
    }

    pub(crate) fn in_session(self, session: i32) -> Self {
        Self {
            session,
            ..self.in_group(session)
        }
    }

    pub(crate) fn started_at(self, started: u64) -> Self {
        Self { started, ..self }
    }

    /// Sets its command line, and its name to the first word.
    pub(crate) fn running(mut self, line: &str) -> Self {
        self.words = line.split(' ').map(str::to_owned).collect();
        self.name = self.words[0].clone();
        self
    }
}
