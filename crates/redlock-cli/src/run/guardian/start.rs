//! Starts the guardian and the command.
//!
//! `redlock run` has several threads, so it cannot fork. It starts this program a second time, with the hidden subcommand
//! [`SUBCOMMAND`]. That process forks: the parent is the guardian, and the child prepares itself and calls exec.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::{File, OpenOptions};
use std::io::{self, PipeReader, Read as _, Write as _};
use std::os::fd::RawFd;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{self, Command};
use std::time::Duration;

use clap::ValueEnum as _;
use fork::Fork;
use rustix::io::{Errno, ioctl_fionbio};
use rustix::process::{Pid, getpid, getppid, setpgid};

use super::messages::Report;
use super::not_started;
use super::watch::Watch;
use crate::args::OnLost;
use crate::exit::{Code, Failure};
use crate::run::process::terminal::Terminal;
use crate::run::process::zombies::adopt_orphans;
use crate::run::work::GUARDIAN_NAME;

/// The first argument of the second start.
pub(crate) const SUBCOMMAND: &str = "__guardian";

/// What the guardian is told at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Settings {
    /// The process of `redlock run`.
    pub(super) parent: Pid,
    pub(super) on_lost: OnLost,
    pub(super) grace: Duration,
    /// Whether to move the command into the foreground of the terminal.
    pub(super) foreground: bool,
    /// The inherited pipe for orders.
    pub(super) orders: RawFd,
    /// The inherited pipe for reports.
    pub(super) reports: RawFd,
}

impl Settings {
    /// Returns the command that starts the guardian, with `command` as its last arguments.
    pub(super) fn command(self, command: &[OsString]) -> io::Result<Command> {
        let on_lost = self.on_lost.to_possible_value().ok_or(Errno::INVAL)?;
        let mut guardian = Command::new(own_executable()?);
        guardian
            .arg0(GUARDIAN_NAME)
            .args([SUBCOMMAND, &self.parent.to_string(), on_lost.get_name()])
            .arg(u64::try_from(self.grace.as_nanos()).unwrap_or(u64::MAX).to_string())
            .args([self.foreground.to_string(), self.orders.to_string(), self.reports.to_string()])
            .args(command)
            .process_group(0);
        Ok(guardian)
    }

    /// Parses the arguments between [`SUBCOMMAND`] and the command.
    fn parse(mut args: impl Iterator<Item = OsString>) -> Option<Self> {
        let mut next = || args.next()?.into_string().ok();
        Some(Self {
            parent: Pid::from_raw(next()?.parse().ok().filter(|&pid| pid > 0)?)?,
            on_lost: OnLost::from_str(&next()?, false).ok()?,
            grace: Duration::from_nanos(next()?.parse().ok()?),
            foreground: next()?.parse().ok()?,
            orders: next()?.parse().ok()?,
            reports: next()?.parse().ok()?,
        })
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

    /// Asks the kernel to send this process the signal of a lost lease when the guardian dies. That is all that can be
    /// done if `redlock run` and the guardian are killed together.
    #[cfg(target_os = "linux")]
    fn request_parent_death_signal(self) -> io::Result<()> {
        use rustix::process::{Signal, set_parent_process_death_signal};
        Ok(set_parent_process_death_signal(match self.on_lost {
            OnLost::Term => Some(Signal::TERM),
            OnLost::Kill => Some(Signal::KILL),
            OnLost::Warn => None,
        })?)
    }
}

/// Runs the guardian. `args` are the arguments after [`SUBCOMMAND`].
pub(crate) fn run(mut args: impl Iterator<Item = OsString>) -> Code {
    let Some(settings) = Settings::parse(args.by_ref()) else { return Code::USAGE };
    let Some(program) = args.next() else { return Code::USAGE };
    let result = match start(settings, &program, args) {
        Ok(watch) => watch.run().map_err(|error| Failure::internal("cannot wait for the command", error)),
        Err(error) => {
            Err(Failure::new(Code::NOT_EXECUTABLE, format!("the command could not be started: {error}")))
        }
    };
    result.map_or_else(Failure::report, |()| Code::OK)
}

/// Starts the command. If this fails, the command does not run.
fn start(settings: Settings, program: &OsStr, args: impl Iterator<Item = OsString>) -> io::Result<Watch> {
    if getppid() != Some(settings.parent) {
        return Err(io::Error::other("redlock was killed"));
    }
    let orders = inherit(settings.orders, File::options().read(true))?;
    let mut reports = inherit(settings.reports, File::options().write(true))?;
    #[cfg(target_os = "linux")]
    if let Ok(name) = std::ffi::CString::new(GUARDIAN_NAME) {
        let _ = nix::sys::prctl::set_name(&name);
    }
    adopt_orphans();

    let (gate, mut gate_opener) = io::pipe()?;
    let Fork::Parent(command) = fork::fork()? else {
        drop(gate_opener);
        let code = exec(settings, gate, Command::new(program).args(args));
        let _ = reports.write_all(&Report::NotExecuted.encode());
        process::exit(code.get().into());
    };
    let command = Pid::from_raw(command).ok_or(Errno::SRCH)?;
    setpgid(Some(command), Some(command))?;
    let terminal = Terminal::open();
    let watch = Watch::new(settings.on_lost, settings.grace, command, terminal.as_ref(), orders, reports)?;
    if let Some(terminal) = terminal.filter(|_| settings.foreground) {
        terminal.give_to(command);
    }
    // Fails if a signal has killed the child. The guardian reports that as the end of the command.
    let _ = gate_opener.write_all(&[1]);
    Ok(watch)
}

/// Replaces the child by the command, when the guardian has written to `gate`. Returns only on failure.
fn exec(settings: Settings, mut gate: PipeReader, command: &mut Command) -> Code {
    #[cfg(target_os = "linux")]
    let _ = settings.request_parent_death_signal();
    if gate.read_exact(&mut [0]).is_err() {
        return Code::NOT_EXECUTABLE;
    }
    let error = command.envs(settings.systemd_variables()).exec();
    not_started::failure(command.get_program().as_ref(), &error).report()
}

/// Takes over an inherited pipe. It does not block, and the command does not inherit it.
fn inherit(descriptor: RawFd, options: &OpenOptions) -> io::Result<File> {
    // Safe code cannot make a file from a number. A container may have `/proc`, and no `/dev/fd`.
    let folder = if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" };
    let path = format!("{folder}/{descriptor}");
    let file = options.open(&path).map_err(|error| io::Error::other(format!("{path}: {error}")))?;
    nix::unistd::close(descriptor)?;
    ioctl_fionbio(&file, true)?;
    Ok(file)
}

/// Returns the path of this program. On Linux that is a link to the running program, which works even if an update has
/// replaced the file.
fn own_executable() -> io::Result<PathBuf> {
    let link = PathBuf::from("/proc/self/exe");
    if link.exists() { Ok(link) } else { env::current_exe() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_reads_what_command_writes() {
        for (on_lost, foreground) in [(OnLost::Term, true), (OnLost::Kill, false), (OnLost::Warn, false)] {
            let (parent, grace) = (Pid::from_raw(42).unwrap(), Duration::from_millis(1_500));
            let settings = Settings { parent, on_lost, grace, foreground, orders: 7, reports: 8 };
            let command = settings.command(&["make".into(), "-j".into()]).unwrap();
            let mut args = command.get_args().map(OsStr::to_owned).skip(1);
            assert_eq!(Settings::parse(args.by_ref()), Some(settings));
            assert_eq!(args.collect::<Vec<_>>(), ["make", "-j"]);
        }
    }

    #[test]
    fn malformed_arguments_are_rejected() {
        for line in ["x term 1 true 7 8", "-1 term 1 true 7 8", "1 stop 1 true 7 8", "1 term 1 true 7", ""] {
            assert_eq!(Settings::parse(line.split(' ').map(OsString::from)), None, "{line}");
        }
    }
}
