//! Ends this program after Ctrl-C or Ctrl-\ in such a way that the calling script or loop stops
//! too.
//!
//! A shell stops only if it has got the signal itself. bash also requires that the signal has
//! killed its child: it takes an exit with 130 for a sign that the child has handled the key.

use nix::libc::siginfo_t;
use rustix::process::{Resource, Rlimit, Signal, getpid, kill_current_process_group, setrlimit};
use signal_hook::low_level::emulate_default_handler;

use super::terminal::Terminal;
use crate::exit::Code;

/// A Ctrl-C or Ctrl-\ that was typed while this program ran.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Interrupt {
    pub(crate) signal: Signal,
    /// Whether the terminal has sent the signal to the group of the command, in place of the group
    /// of this program.
    pub(crate) has_missed_caller: bool,
}

impl Interrupt {
    /// Passes the signal on to the caller if the terminal has not, and dies of it if `code` stands
    /// for it. Call it when the lease is released and all messages are written.
    pub(crate) fn pass_on(self, code: Code) {
        // Process 1 has no calling shell, and cannot die of its own signal.
        if getpid().is_init() {
            return;
        }

        if self.has_missed_caller && Terminal::open().is_some_and(|terminal| terminal.is_ours()) {
            // The caller is in our group, which the terminal would have signalled if the command
            // had not been in the foreground. This program survives that, because it has a handler.
            let _ = kill_current_process_group(self.signal);
        }

        if code == Code::from_signal(self.signal.as_raw()) {
            // A core dump of SIGQUIT would replace that of the command, and contain the password.
            disable_core_dumps();
            let _ = emulate_default_handler(self.signal.as_raw());
        }
    }
}

fn disable_core_dumps() {
    let limit = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    let _ = setrlimit(Resource::Core, limit);

    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable);
}

/// The signals of Ctrl-C and Ctrl-\.
pub(crate) const TYPED: [Signal; 2] = [Signal::INT, Signal::QUIT];

/// Returns whether a terminal has sent a signal, and not a process.
#[cfg(target_os = "linux")]
pub(crate) const fn is_typed(info: &siginfo_t) -> bool {
    info.si_code == nix::libc::SI_KERNEL
}

/// Returns whether a terminal may have sent a signal. Only Linux reports that reliably.
#[cfg(not(target_os = "linux"))]
pub(crate) fn is_typed(_: &siginfo_t) -> bool {
    Terminal::open().is_some_and(|terminal| terminal.is_ours())
}
