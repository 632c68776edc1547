//! The processes as they were at one reading.

use std::fmt;
use std::time::Duration;

use rustix::process::Signal;

use crate::output::names;

/// What the system shows of the descendants of the reading process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    /// The reading process.
    pub(crate) root: Process,
    /// Its descendants, zombies included, each after its parent. The command is among them until it
    /// has been waited for. Any other one may be missing.
    pub(crate) processes: Vec<Process>,
    pub(crate) group: GroupState,
}

/// What `kill(2)` says about the process group of the command. It does not depend on `/proc`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum GroupState {
    #[default]
    Exists,
    /// This program may signal none of its processes.
    Protected,
    Empty,
}

/// How much a reading must find out. Each level costs more than the one before, and includes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Detail {
    /// The processes that are cheap to find.
    Tree,
    /// All that can be found, and whether they may be signalled.
    Complete,
    /// Which of them are shells, and what these and possible wrappers do.
    Programs,
}

/// A process at the time when it was read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) pid: i32,
    /// When it was started, in clock ticks since the boot.
    pub(crate) started: u64,
    pub(crate) parent: i32,
    pub(crate) group: i32,
    pub(crate) session: i32,
    /// The file name of its program or script, cut to 15 bytes.
    pub(crate) name: String,
    pub(crate) state: State,
    pub(crate) threads: u32,
    /// The signals for which it has a handler, as a bit mask.
    pub(crate) handled: u64,
    /// The signals that it ignores, as a bit mask.
    pub(crate) ignored: u64,
    /// The signals that it has got and blocks, as a bit mask.
    pub(crate) held: u64,
    /// How often it has gone to sleep.
    pub(crate) wakeups: u64,
    /// Whether it sleeps until one of its children in the table ends.
    pub(crate) is_waiting: bool,
    /// Whether it sleeps in the read of an empty pipe.
    pub(crate) awaits_input: bool,
    /// Whether this program lacks the permission to send it a signal.
    pub(crate) is_protected: bool,
    pub(crate) is_shell: bool,
    /// The stream of its parent that it reads from a pipe, as its standard input.
    pub(crate) reads: Option<Stream>,
    /// Whether it has not called `exec`, and so runs the program of the process that forked it.
    pub(crate) is_fork: bool,
    /// The address of its stack, which `exec` chooses at random and `fork` keeps. 0 if this program
    /// may not read it.
    pub(crate) stack: u64,
    /// Its command line, split at white space too. Empty if it was not read.
    pub(crate) words: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum State {
    Running,
    Stopped,
    Zombie,
    /// `/proc` does not show it. Only its ids are known, and it may have children that are not.
    #[default]
    Hidden,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stream {
    /// Standard output alone, or a descriptor that the arguments name. It may carry a backup.
    Data,
    /// Standard error, with or without standard output.
    Stderr,
}

/// Tells a process from a later one with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Identity {
    pub(super) pid: i32,
    pub(super) started: u64,
}

impl Process {
    pub(super) const fn identity(&self) -> Identity {
        Identity {
            pid: self.pid,
            started: self.started,
        }
    }

    pub(super) fn is_alive(&self) -> bool {
        self.state != State::Zombie
    }

    pub(super) fn is_hidden(&self) -> bool {
        self.state == State::Hidden
    }

    pub(super) const fn handles(&self, signal: Signal) -> bool {
        self.handled & (1 << (signal.as_raw() - 1)) != 0
    }

    pub(super) const fn holds(&self, signal: Signal) -> bool {
        self.held & (1 << (signal.as_raw() - 1)) != 0
    }

    pub(super) const fn ignores(&self, signal: Signal) -> bool {
        self.ignored & (1 << (signal.as_raw() - 1)) != 0
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_hidden() {
            write!(f, "{}", self.pid)
        } else {
            write!(f, "{} ({})", self.pid, self.name)
        }
    }
}

/// Returns the start time of a process that starts this long after the boot.
pub(crate) fn clock_tick(since_boot: Duration) -> u64 {
    u64::try_from(since_boot.as_millis() / CLOCK_TICK.as_millis()).unwrap_or(u64::MAX)
}

/// Names the processes as they stand in a sentence, if there are any.
pub(super) fn list<'a>(mut processes: impl Iterator<Item = &'a Process>) -> Option<String> {
    let first = processes.by_ref().take(MAX_NAMES);
    let mut named: Vec<_> = first.map(Process::to_string).collect();
    let word = match named.len() {
        0 => return None,
        1 => "process",
        _ => "processes",
    };

    let rest = processes.count();
    if rest > 0 {
        named.push(format!("{rest} more"));
    }
    Some(format!("{word} {}", names::join(&named)))
}

/// How many processes a message names.
const MAX_NAMES: usize = 20;

/// The unit of the times in `/proc`. Linux has a `USER_HZ` of 100 on all targets of Rust.
const CLOCK_TICK: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::work::fixtures::{ROOT, command, process};

    #[test]
    fn masks_have_sighup_in_their_lowest_bit() {
        let process = Process {
            handled: 0x4000,
            held: 0x1,
            ignored: 0x2,
            ..command()
        };

        for signal in [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM] {
            assert_eq!(process.handles(signal), signal == Signal::TERM);
            assert_eq!(process.holds(signal), signal == Signal::HUP);
            assert_eq!(process.ignores(signal), signal == Signal::INT);
        }
    }

    #[test]
    fn list_names_twenty_processes_and_counts_the_rest() {
        let hidden = |pid| process(pid, ROOT).in_state(State::Hidden);
        let processes: Vec<_> = (1..=22).map(hidden).collect();
        let first = |count| list(processes.iter().take(count));

        assert_eq!(first(0), None);
        assert_eq!(first(1).unwrap(), "process 1");
        assert_eq!(first(2).unwrap(), "processes 1 and 2");
        assert!(first(20).unwrap().ends_with(" 19 and 20"));
        assert!(first(21).unwrap().ends_with(" 20 and 1 more"));
        assert!(first(22).unwrap().ends_with(" 20 and 2 more"));
    }
}
