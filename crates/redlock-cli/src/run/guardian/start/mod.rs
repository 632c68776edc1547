//! Starts the guardian and the command.
//!
//! `redlock run` has several threads, so it cannot fork. It starts this program a second time, with
//! the hidden subcommand [`SUBCOMMAND`]. That process forks: the parent is the guardian, and the
//! child prepares itself and calls exec.
//!
//! The *guardian* stops the command if the lease is lost or `redlock run` dies. It gets *orders*
//! from `redlock run` through one pipe, and sends *reports* through another.

mod exec;
mod not_started;
pub(super) mod pipes;
pub(super) mod setsid;

use std::ffi::{OsStr, OsString};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{self, Command};
use std::time::Duration;
use std::{env, fs};

use clap::ValueEnum as _;
use fork::Fork;
use rustix::io::Errno;
use rustix::process::{Pid, getppid, setpgid};

use setsid::Setsid;

use super::machine::events::{Forwarding, Policy};
use super::messages::Report;
use super::watch::Watch;
use crate::args::OnLost;
use crate::exit::{Code, Failure};
use crate::run::process::terminal::Terminal;
use crate::run::timing::Margins;
use crate::run::work::GUARDIAN_NAME;

/// The first argument of the second start.
pub(crate) const SUBCOMMAND: &str = "__guardian";

/// What the guardian is told at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Settings {
    /// The process of `redlock run`.
    pub(super) parent: Pid,
    pub(super) policy: Policy,
    /// Whether to move the command into the foreground of the terminal.
    pub(super) foreground: bool,
}

impl Settings {
    /// Returns the command that starts the guardian, with `command` as its last arguments.
    pub(super) fn command(self, command: &[OsString]) -> io::Result<Command> {
        let policy = self.policy;
        let on_lost = policy.on_lost.to_possible_value().ok_or(Errno::INVAL)?;
        let forwarding = policy.forwarding.to_possible_value().ok_or(Errno::INVAL)?;
        let durations = [policy.grace, policy.margins.stop, policy.margins.kill];
        let nanos = durations.map(|span| u64::try_from(span.as_nanos()).unwrap_or(u64::MAX));

        let mut guardian = this_program();
        guardian
            .arg0(GUARDIAN_NAME)
            .arg(SUBCOMMAND)
            .arg(self.parent.to_string())
            .arg(on_lost.get_name())
            .args(nanos.map(|number| number.to_string()))
            .arg(forwarding.get_name())
            .arg(policy.is_watched.to_string())
            .arg(self.foreground.to_string())
            .args(command)
            // A group of its own, so that a signal for the whole job does not kill the guardian.
            .process_group(0);
        Ok(guardian)
    }

    /// Parses the arguments between [`SUBCOMMAND`] and the command.
    fn parse(mut args: impl Iterator<Item = OsString>) -> Option<Self> {
        let ignore_case = false;
        let mut next = || args.next()?.into_string().ok();
        Some(Self {
            parent: Pid::from_raw(next()?.parse().ok().filter(|&pid| pid > 0)?)?,
            policy: Policy {
                on_lost: OnLost::from_str(&next()?, ignore_case).ok()?,
                grace: Duration::from_nanos(next()?.parse().ok()?),
                margins: Margins {
                    stop: Duration::from_nanos(next()?.parse().ok()?),
                    kill: Duration::from_nanos(next()?.parse().ok()?),
                },
                forwarding: Forwarding::from_str(&next()?, ignore_case).ok()?,
                is_watched: next()?.parse().ok()?,
            },
            foreground: next()?.parse().ok()?,
        })
    }
}

/// Runs the guardian. `args` are the arguments after [`SUBCOMMAND`].
pub(crate) fn run(mut args: impl Iterator<Item = OsString>) -> Code {
    let Some(settings) = Settings::parse(args.by_ref()) else {
        return Code::USAGE;
    };

    let result = match start(settings, &args.collect::<Vec<_>>()) {
        Ok(watch) => watch.run().map_err(Failure::cannot_wait),
        Err(error) => Err(Failure::not_started(error)),
    };
    result.map_or_else(Failure::report, |()| Code::OK)
}

/// Starts the command, and returns the loop that watches it. If this fails, the command does not
/// run.
fn start(settings: Settings, words: &[OsString]) -> io::Result<Watch> {
    if getppid() != Some(settings.parent) {
        return Err(io::Error::other("redlock was killed"));
    }
    let (orders, mut reports) = pipes::receive()?;
    set_process_name(GUARDIAN_NAME);

    // The child waits at this pipe until it has its group and the terminal, and is watched.
    let (gate, mut gate_opener) = io::pipe()?;
    let Fork::Parent(command) = fork::fork()? else {
        // This is the child. `exec::run` returns only if the command could not be executed.
        drop(gate_opener);
        let code = exec::run(settings, gate, words);
        let _ = reports.write_all(&Report::NotExecuted.encode());
        process::exit(code.get().into());
    };
    let command = Pid::from_raw(command).ok_or(Errno::SRCH)?;

    let setsid = Setsid::of(words);
    // `Setsid::First` means that the command line begins with the program `setsid`.
    let terminal = if setsid == Setsid::First {
        // The command makes its own group, in a new session, which has no terminal.
        None
    } else {
        setpgid(Some(command), Some(command))?;
        Terminal::open()
    };

    let watch = Watch::new(
        settings.policy,
        command,
        setsid,
        terminal.as_ref(),
        orders,
        reports,
    )?;
    if settings.foreground
        && let Some(terminal) = terminal
    {
        terminal.give_to(command);
    }

    // Fails if a signal has killed the child. The guardian reports that as the end of the command.
    let _ = gate_opener.write_all(&[1]);
    Ok(watch)
}

/// Sets the name of this process in the process list, which would be `exe` otherwise.
#[cfg(target_os = "linux")]
pub(super) fn set_process_name(name: &str) {
    if let Ok(name) = std::ffi::CString::new(name) {
        let _ = nix::sys::prctl::set_name(&name);
    }
}

/// Does nothing, because only Linux lets a process set its name.
#[cfg(not(target_os = "linux"))]
pub(super) const fn set_process_name(_: &str) {}

/// Returns a command that starts this program again.
pub(super) fn this_program() -> Command {
    // This link works even if an update has replaced the file.
    let link = Path::new("/proc/self/exe");
    if !link.exists() {
        return match env::current_exe() {
            Ok(path) => Command::new(path),
            Err(_) => Command::new(env::args_os().next().unwrap_or_default()),
        };
    }

    // After `ld.so OPTIONS redlock`, the link leads to the loader, which needs `OPTIONS redlock`
    // again. It hides these words from `args_os`, but `cmdline` has them, each ended by a zero
    // byte. After an ordinary start no word is hidden.
    let line = fs::read("/proc/self/cmdline").unwrap_or_default();
    let word_count = line.iter().filter(|&&byte| byte == 0).count();
    let hidden_count = word_count.saturating_sub(env::args_os().len());
    let words = line.split(|&byte| byte == 0).map(OsStr::from_bytes);
    let loader_args = words.skip(1).take(hidden_count);

    let mut command = Command::new(link);
    command.args(loader_args);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_reads_what_command_writes() {
        for (on_lost, forwarding, foreground) in [
            (OnLost::Term, Forwarding::Main, true),
            (OnLost::Kill, Forwarding::Default, false),
            (OnLost::Warn, Forwarding::All, false),
        ] {
            let parent = Pid::from_raw(42).unwrap();
            let grace = Duration::from_millis(1_500);
            let settings = Settings {
                parent,
                policy: Policy {
                    on_lost,
                    grace,
                    margins: Margins {
                        stop: grace / 2,
                        kill: grace / 3,
                    },
                    forwarding,
                    is_watched: !foreground,
                },
                foreground,
            };
            let command = settings.command(&["make".into(), "-j".into()]).unwrap();
            let mut args = command.get_args().map(OsStr::to_owned).skip(1);
            assert_eq!(Settings::parse(args.by_ref()), Some(settings));
            assert_eq!(args.collect::<Vec<_>>(), ["make", "-j"]);
        }
    }

    #[test]
    fn malformed_arguments_are_rejected() {
        for line in [
            "x term 1 1 1 all true true",
            "-1 term 1 1 1 all true true",
            "1 stop 1 1 1 all true true",
            "1 term 1 1 1 all true",
            "",
        ] {
            assert_eq!(
                Settings::parse(line.split(' ').map(OsString::from)),
                None,
                "{line}"
            );
        }
    }
}
