//! Replaces the child of the guardian by the command.

use std::env;
use std::ffi::{OsStr, OsString};
use std::io::{self, PipeReader, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::io::Errno;
use rustix::process::{Pid, getpid};

use super::{Settings, not_started};
use crate::exit::Code;

/// Calls exec when the guardian, our parent, has written a byte to `gate`: the process group and
/// the terminal are ready then. Returns only on failure, with the exit code.
pub(super) fn run(settings: Settings, mut gate: PipeReader, command: &[OsString]) -> Code {
    #[cfg(target_os = "linux")]
    request_parent_death_signal(settings);

    // If the guardian fails before it has prepared the group, the pipe closes without a byte.
    if gate.read_exact(&mut [0]).is_err() {
        return Code::NOT_EXECUTABLE;
    };
    let [program, args @ ..] = command else {
        return Code::NOT_EXECUTABLE;
    };

    let error = exec(settings.parent, program, args);

    // POSIX says that `execvp` gives a script without `#!` to the shell. That of musl does not.
    if Errno::from_io_error(&error) == Some(Errno::NOEXEC)
        && let Some(script) = not_started::find(program.as_ref())
    {
        let shell_args = [&[script.into()], args].concat();
        exec(settings.parent, "/bin/sh".as_ref(), &shell_args);
    }

    not_started::failure(program.as_ref(), &error).report()
}

/// Calls exec, with systemd's variables changed to name this process. systemd sets them for
/// `redlock run`, which is `parent`, and programs ignore their sockets and their watchdog if the
/// variables name another process.
fn exec(parent: Pid, program: &OsStr, args: &[OsString]) -> io::Error {
    let mut command = Command::new(program);
    let names_parent = |name: &str| env::var(name).is_ok_and(|pid| pid == parent.to_string());

    for name in ["LISTEN_PID", "WATCHDOG_PID", "SYSTEMD_EXEC_PID"] {
        if names_parent(name) {
            command.env(name, getpid().to_string());
        }
    }

    // This variable names the same process by the inode of its pidfd.
    #[cfg(target_os = "linux")]
    if names_parent("LISTEN_PID") && env::var_os("LISTEN_PIDFDID").is_some() {
        match own_pidfd_inode() {
            Ok(inode) => command.env("LISTEN_PIDFDID", inode.to_string()),
            Err(_) => command.env_remove("LISTEN_PIDFDID"),
        };
    }

    command.args(args).exec()
}

#[cfg(target_os = "linux")]
fn own_pidfd_inode() -> io::Result<u64> {
    use std::os::unix::fs::MetadataExt as _;
    let pidfd = rustix::process::pidfd_open(getpid(), rustix::process::PidfdFlags::empty())?;
    Ok(std::fs::File::from(pidfd).metadata()?.ino())
}

/// Asks the kernel to send this process the signal of a lost lease when the guardian dies. That is
/// all that can be done if `redlock run` and the guardian are killed together.
#[cfg(target_os = "linux")]
fn request_parent_death_signal(settings: Settings) {
    use rustix::process::{Signal, set_parent_process_death_signal};

    use crate::args::OnLost;

    let _ = set_parent_process_death_signal(match settings.policy.on_lost {
        OnLost::Term => Some(Signal::TERM),
        OnLost::Kill => Some(Signal::KILL),
        OnLost::Warn => None,
    });
}
