//! Moves process groups into the foreground of the terminal.
//!
//! A terminal has one foreground process group. Only that group may read from the terminal, and it
//! gets the signals of Ctrl-C, Ctrl-Z and a hang-up. The command has a process group of its own, so
//! `redlock` moves that group into the foreground, and its own group back when the command has
//! ended.

use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal as _};

use nix::sys::signal::{SigSet, Signal};
use rustix::process::{Pid, getpgrp, kill_current_process_group};
use rustix::termios::{tcgetpgrp, tcsetpgrp};

/// The controlling terminal of this program.
pub(crate) struct Terminal {
    tty: File,
}

impl Terminal {
    /// Opens the controlling terminal, if there is one. Blocks SIGTTOU in the calling thread.
    pub(crate) fn open() -> Option<Self> {
        let tty = OpenOptions::new()
            .read(true)
            .write(true)
            .open("/dev/tty")
            .ok()?;

        // `give_to` is also called from the background. There the system would stop this program by
        // SIGTTOU. Threads and processes that start later inherit the blocked signal.
        SigSet::from(Signal::SIGTTOU).thread_block().ok()?;
        Some(Self { tty })
    }

    /// Returns whether the group of this program is in the foreground.
    pub(crate) fn is_ours(&self) -> bool {
        self.belongs_to(getpgrp())
    }

    /// Returns whether `group` is in the foreground.
    pub(crate) fn belongs_to(&self, group: Pid) -> bool {
        tcgetpgrp(&self.tty).is_ok_and(|foreground| foreground == group)
    }

    /// Moves `group` into the foreground. Does nothing if the terminal or the group does not exist
    /// any more.
    pub(crate) fn give_to(&self, group: Pid) {
        let _ = tcsetpgrp(&self.tty, group);
    }

    /// Moves the group of this program into the foreground if `group` is there. Another group, such
    /// as the shell, keeps its place.
    pub(crate) fn take_back_from(&self, group: Pid) {
        if self.belongs_to(group) {
            self.give_to(getpgrp());
        }
    }
}

/// Returns whether standard input and output are both terminals. Then the command starts in the
/// foreground. In a pipeline other programs may need the terminal, so there the command gets it
/// only when it tries to read from it.
pub(crate) fn is_stdin_and_stdout() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// Stops this program and its process group as Ctrl-Z does, and returns when they are continued. If
/// no shell controls the job, the system does not stop them, because nothing could continue them.
pub(crate) fn suspend() {
    // SIGTSTP has a handler here, and SIGSTOP stops the job even if no shell can continue it.
    let _ = kill_current_process_group(rustix::process::Signal::TTIN);
}
