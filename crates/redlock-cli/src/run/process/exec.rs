//! Prepares the process of the command, and then replaces itself by the command.
//!
//! A process must ask for its parent-death signal and for the terminal itself, between fork and exec. The standard
//! library offers that only in unsafe code (`CommandExt::pre_exec`). So `redlock run` starts this program a second
//! time, with the hidden subcommand [`SUBCOMMAND`]. That process prepares itself and then calls exec.

use std::env;
use std::ffi::OsString;
use std::io;
use std::os::fd::RawFd;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use rustix::process::{Pid, getpid, getppid};

use super::not_started;
use super::start_report::StartReporter;
use super::terminal::Terminal;
use crate::exit::Code;

/// The first argument of the second start.
pub(crate) const SUBCOMMAND: &str = "__exec";

/// What the new process does before exec.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PreExec {
    /// The process of `redlock run`.
    pub(crate) parent: Pid,
    /// The signal that the command gets when `redlock run` dies.
    pub(crate) parent_death_signal: Option<ParentDeathSignal>,
    /// Whether to move the command into the foreground of the terminal.
    pub(crate) foreground: bool,
    /// The pipe on which to report that exec has failed.
    pub(crate) start_report: Option<RawFd>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ParentDeathSignal {
    Term,
    Kill,
}

impl PreExec {
    /// Returns the command that starts this program a second time, with `command` as its last arguments.
    pub(crate) fn command(self, command: &[OsString]) -> io::Result<Command> {
        let parent_death_signal = match self.parent_death_signal {
            None => "none",
            Some(ParentDeathSignal::Term) => "term",
            Some(ParentDeathSignal::Kill) => "kill",
        };
        let foreground = if self.foreground { "foreground" } else { "background" };
        let mut second = Command::new(own_executable()?);
        second
            .arg0("redlock")
            .arg(SUBCOMMAND)
            .arg(self.parent.to_string())
            .args([parent_death_signal, foreground])
            .arg(self.start_report.map_or_else(|| "none".to_owned(), |pipe| pipe.to_string()));
        second.args(command);
        Ok(second)
    }

    /// Parses the arguments between [`SUBCOMMAND`] and the command.
    fn parse(mut args: impl Iterator<Item = OsString>) -> Option<Self> {
        let parent = Pid::from_raw(args.next()?.to_str()?.parse().ok()?)?;
        let parent_death_signal = match args.next()?.to_str()? {
            "none" => None,
            "term" => Some(ParentDeathSignal::Term),
            "kill" => Some(ParentDeathSignal::Kill),
            _ => return None,
        };
        let foreground = args.next()? == "foreground";
        let start_report = match args.next()?.to_str()? {
            "none" => None,
            pipe => Some(pipe.parse().ok()?),
        };
        Some(Self { parent, parent_death_signal, foreground, start_report })
    }

    /// Prepares this process.
    fn apply(self) -> io::Result<()> {
        self.request_parent_death_signal()?;
        if self.foreground
            && let Some(terminal) = Terminal::open()
        {
            terminal.give_to(getpid());
        }
        Ok(())
    }

    /// Returns systemd's variables for sockets and a watchdog, changed to name this process. systemd sets them for the
    /// process of `redlock run`, and programs ignore them if they name another process.
    fn systemd_variables(self) -> impl Iterator<Item = (&'static str, String)> {
        let parent = self.parent.to_string();
        ["LISTEN_PID", "WATCHDOG_PID"]
            .into_iter()
            .filter(move |name| env::var(name).is_ok_and(|pid| pid == parent))
            .map(|name| (name, getpid().to_string()))
    }

    /// Asks the kernel to send this process a signal when `redlock run` dies. Linux only.
    fn request_parent_death_signal(self) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        {
            use rustix::process::{Signal, set_parent_process_death_signal};
            let signal = match self.parent_death_signal {
                None => return Ok(()),
                Some(ParentDeathSignal::Term) => Signal::TERM,
                Some(ParentDeathSignal::Kill) => Signal::KILL,
            };
            set_parent_process_death_signal(Some(signal))?;
        }
        // If the parent has died before this call, the kernel sends nothing.
        if self.parent_death_signal.is_some() && getppid() != Some(self.parent) {
            return Err(io::Error::other("redlock was killed before the command could start"));
        }
        Ok(())
    }
}

/// Prepares this process and replaces it by the command. `args` are the arguments after [`SUBCOMMAND`]. Returns only on
/// failure.
pub(crate) fn exec(mut args: impl Iterator<Item = OsString>) -> Code {
    let Some(pre_exec) = PreExec::parse(args.by_ref()) else { return Code::USAGE };
    let Some(program) = args.next() else { return Code::USAGE };
    let mut command = Command::new(&program);
    command.args(args).envs(pre_exec.systemd_variables());
    let reporter = pre_exec.start_report.and_then(StartReporter::inherit);
    let error = match pre_exec.apply() {
        Ok(()) => command.exec(),
        Err(error) => error,
    };
    if let Some(reporter) = reporter {
        reporter.report_failure();
    }
    not_started::failure(program.as_ref(), &error).report()
}

/// Returns the path of this program. On Linux that is a link to the running program, which works even if an update has
/// replaced the file.
fn own_executable() -> io::Result<PathBuf> {
    let link = PathBuf::from("/proc/self/exe");
    if link.exists() { Ok(link) } else { env::current_exe() }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use super::*;

    #[test]
    fn parse_reads_what_command_writes() {
        for parent_death_signal in [None, Some(ParentDeathSignal::Term), Some(ParentDeathSignal::Kill)] {
            for (foreground, start_report) in [(false, None), (true, Some(7))] {
                let parent = Pid::from_raw(42).unwrap();
                let pre_exec = PreExec { parent, parent_death_signal, foreground, start_report };
                let command = pre_exec.command(&["make".into(), "-j".into()]).unwrap();
                let mut args = command.get_args().map(OsStr::to_owned).skip(1);
                assert_eq!(PreExec::parse(args.by_ref()), Some(pre_exec));
                assert_eq!(args.collect::<Vec<_>>(), ["make", "-j"]);
            }
        }
    }

    #[test]
    fn malformed_arguments_are_rejected() {
        for args in [&["x", "none", "background"][..], &["1", "stop", "background"], &["1"], &[]] {
            assert_eq!(PreExec::parse(args.iter().map(OsString::from)), None, "{args:?}");
        }
    }
}
