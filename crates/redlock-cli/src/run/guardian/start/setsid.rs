//! Keeps the lease for a command that `setsid(1)` starts.
//!
//! The command leads its process group, on which `kill -- -$$` in a script relies. A leader cannot make a session, so
//! `setsid` forks, and exits with 0 while its child does the work.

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
    /// The command may come to it, as by `exec setsid worker` in a script. Its child then becomes the command.
    Possible,
}

impl Setsid {
    pub(super) fn of(command: &[OsString]) -> Self {
        let line = command.join(" ".as_ref());
        let line = line.to_string_lossy();
        let words: Vec<_> = line.split_whitespace().collect();
        let has = |options: &[&str]| {
            words
                .windows(2)
                .any(|pair| Path::new(pair[0]).ends_with(NAME) && options.contains(&pair[1]))
        };
        if command
            .first()
            .is_some_and(|program| Path::new(program).ends_with(NAME))
        {
            Self::First
        } else if has(&["-f", "--fork", "-w", "--wait"]) {
            Self::Explicit
        } else {
            Self::Possible
        }
    }

    /// Returns whether a command that has ended with this name and status has left its work to a child.
    pub(crate) fn has_forked(self, name: Option<&str>, status: Status) -> bool {
        self == Self::Possible && name == Some(NAME) && status == Status::Exited(0)
    }
}

/// Returns the child that `setsid` has just left: the youngest orphan. A hidden one has no start time, and may be it.
pub(crate) fn child(table: &Table) -> Option<Pid> {
    let orphans = table
        .processes
        .iter()
        .filter(|process| process.parent == table.root.pid);
    Pid::from_raw(
        orphans
            .max_by_key(|orphan| (orphan.started == 0, orphan.started, orphan.pid))?
            .pid,
    )
}

const NAME: &str = "setsid";
