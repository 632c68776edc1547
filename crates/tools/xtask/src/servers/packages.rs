//! Runs the system's package manager, if that needs no password.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::{self, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use crate::cargo::{output, show};
use crate::steps::now;

/// Updates the package lists.
pub(super) fn update_lists() -> Result<(), String> {
    let apt = Apt::find().ok_or("run `apt-get update` as root first")?;
    println!("apt knows no Debian mirror yet; helping with apt-get");
    apt.get(&["update"])
}

/// Prints the reason, and installs a package. Returns `None` if there is no apt-get, or no way to become root.
pub(super) fn install(reason: &str, package: &str) -> Option<Result<(), String>> {
    let apt = Apt::find()?;
    println!("{reason}; helping with apt-get");
    let install = || apt.get(&["install", "--yes", "--no-install-recommends", package]);
    Some(apt.get(&["update"]).and_then(|()| install()))
}

/// The command that runs apt-get as root.
struct Apt(&'static [&'static str]);

impl Apt {
    fn find() -> Option<Self> {
        if !succeeds(Command::new("apt-get").arg("--version")) {
            return None;
        }
        if output(Command::new("id").arg("-u")).is_ok_and(|id| id.trim() == "0") {
            return Some(Self(&["env"]));
        }
        succeeds(Command::new("sudo").args(["-n", "true"])).then_some(Self(&["sudo", "-n", "env"]))
    }

    /// Runs apt-get, and waits if another program has its lock. A new machine often updates itself for some minutes.
    ///
    /// Apt has an option to wait, but only for the lock of dpkg, not for those of the lists and the archives.
    fn get(&self, arguments: &[&str]) -> Result<(), String> {
        let command = || {
            let mut command = Command::new(self.0[0]);
            // In English, because `run` searches the messages.
            command.args(&self.0[1..]).args([
                "LC_ALL=C",
                "DEBIAN_FRONTEND=noninteractive",
                "apt-get",
                "--quiet",
            ]);
            command.args(arguments);
            command
        };
        println!("$ {}", show(&command()));
        wait_for_the_lock(LOCK_TIMEOUT, PAUSE, || run(command()))
    }
}

/// The result of running apt-get.
enum AptOutcome {
    Done,
    /// Another program has the lock. This is apt's message about it.
    Locked(String),
}

/// Runs apt-get and prints its errors. It goes on if this program ends, also by Ctrl-C, because packages must not be
/// left half installed.
fn run(mut command: Command) -> Result<AptOutcome, String> {
    let shown = show(&command);
    let failed = |error: io::Error| format!("`{shown}` cannot be run: {error}");
    let (mut errors, errors_of_apt) = unnamed_file().map_err(failed)?;
    let status =
        command.process_group(0).stdin(Stdio::null()).stderr(errors_of_apt).status().map_err(failed)?;
    let mut messages = String::new();
    errors.read_to_string(&mut messages).map_err(failed)?;
    match messages.split_once("Could not get lock ") {
        Some((_, lock)) if !status.success() => {
            Ok(AptOutcome::Locked(lock.lines().next().unwrap_or_default().to_owned()))
        }
        _ => {
            eprint!("{messages}");
            if status.success() { Ok(AptOutcome::Done) } else { Err(format!("`{shown}`: {status}")) }
        }
    }
}

/// Opens a file without a name, for reading and for writing. Unlike a pipe, it can be written to after this program
/// ends.
fn unnamed_file() -> io::Result<(File, File)> {
    let path = env::temp_dir().join(format!("redlock-apt-{}-{:?}", process::id(), thread::current().id()));
    let written = File::create(&path)?;
    let read = File::open(&path);
    fs::remove_file(&path)?;
    Ok((read?, written))
}

/// Calls `run` again until no other program has the lock.
fn wait_for_the_lock(
    timeout: Duration,
    pause: Duration,
    mut run: impl FnMut() -> Result<AptOutcome, String>,
) -> Result<(), String> {
    let started = now();
    let mut printed = String::new();
    while let AptOutcome::Locked(lock) = run()? {
        if started.elapsed() > timeout {
            return Err(format!(
                "another program has kept apt's lock for {} minutes: {lock}",
                timeout.as_secs() / 60
            ));
        }
        if printed != lock {
            println!("waiting until another program is done with apt: {lock}");
            printed = lock;
        }
        thread::sleep(pause);
    }
    Ok(())
}

/// How long to wait for the lock. A large update can take that long.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30 * 60);

const PAUSE: Duration = Duration::from_secs(2);

fn succeeds(command: &mut Command) -> bool {
    let quiet = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    quiet.status().is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    const LOCKED: &str = "echo 'E: Could not get lock /a/lock. It is held by process 7 (unattended-upgr)' >&2
                          echo 'E: Unable to lock directory /a/' >&2; exit 100";

    #[test]
    fn lock_is_distinguished_from_other_errors() {
        assert!(
            matches!(run(shell(LOCKED)), Ok(AptOutcome::Locked(lock)) if lock.contains("process 7 (unattended"))
        );
        assert!(matches!(run(shell("echo 'W: old lists' >&2")), Ok(AptOutcome::Done)));
        assert!(run(shell("echo 'E: no such package' >&2; exit 100")).is_err());
    }

    #[test]
    fn waiting_for_the_lock_times_out() {
        let mut left = 3;
        let outcome = wait_for_the_lock(LOCK_TIMEOUT, Duration::ZERO, || {
            left -= 1;
            run(shell(if left > 0 { LOCKED } else { "true" }))
        });
        assert_eq!((outcome, left), (Ok(()), 0));
        let error = wait_for_the_lock(Duration::ZERO, Duration::ZERO, || run(shell(LOCKED))).unwrap_err();
        assert!(error.ends_with("process 7 (unattended-upgr)"), "{error}");
    }
}
