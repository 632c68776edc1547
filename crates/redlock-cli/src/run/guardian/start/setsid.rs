//! Keeps the lease for a command that `setsid(1)` starts.
//!
//! The command leads its process group, on which `kill -- -$$` in a script relies. A leader cannot
//! make a session, so `setsid` forks, and exits with 0 while its child does the work.

use std::ffi::OsString;
use std::path::Path;

use rustix::process::Pid;

use crate::run::guardian::messages::Status;
use crate::run::work::table::Table;

/// What the command line says about `setsid`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setsid {
    /// It is the program. So the command gets no group, and makes its own without a fork.
    First,
    /// It has an option with which it waits for its child, or is meant to leave it.
    Explicit,
    /// The command may come to it, as by `exec setsid worker` in a script. Its child then becomes
    /// the command.
    Possible,
}

impl Setsid {
    /// Finds out how a command line uses `setsid`.
    pub(super) fn of(command: &[OsString]) -> Self {
        let program = command.first().map(Path::new);
        if program.is_some_and(|program| program.ends_with(NAME)) {
            return Self::First;
        }

        // The words may be inside of one argument, as in `sh -c 'setsid -f worker'`.
        let line = command.join(" ".as_ref());
        let line = line.to_string_lossy();
        let words: Vec<_> = line.split_whitespace().collect();
        let options = ["-f", "--fork", "-w", "--wait"];
        let has_option = words
            .array_windows()
            .any(|[word, next]| Path::new(word).ends_with(NAME) && options.contains(next));

        if has_option {
            Self::Explicit
        } else {
            Self::Possible
        }
    }

    /// Returns whether a command that has ended with this name and status has left its work to a
    /// child.
    pub(crate) fn has_forked(self, name: Option<&str>, status: Status) -> bool {
        self == Self::Possible && name == Some(NAME) && status == Status::Exited(0)
    }
}

/// Returns the child that `setsid` has just left: the youngest orphan. A hidden one has no start
/// time, and may be it.
pub(crate) fn child(table: &Table) -> Option<Pid> {
    let orphans = table
        .processes
        .iter()
        .filter(|process| process.parent == table.root.pid);
    let youngest = orphans.max_by_key(|orphan| {
        let is_hidden = orphan.started == 0;
        (is_hidden, orphan.started, orphan.pid)
    })?;
    Pid::from_raw(youngest.pid)
}

const NAME: &str = "setsid";
