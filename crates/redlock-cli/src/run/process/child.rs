//! Starts the command in a process group of its own, sends signals to the group and waits for the command.
//!
//! A process that has ended stays in its group, as a zombie, until its parent waits for it. Process 1 of a container may
//! never do that. So on Linux this program becomes the parent of each process that the command leaves without one, and
//! waits for all its children.

use std::convert::Infallible;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpgid, kill_process_group, test_kill_process_group, wait,
};
use tokio::signal::unix::{self, SignalKind};

/// The running command and its process group.
pub(crate) struct Child {
    group: Pid,
    sigchld: unix::Signal,
    has_ended: bool,
}

/// A change in the state of the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StateChange {
    /// The command has exited with this status.
    Exited(i32),
    /// This signal has ended the command.
    Killed(i32),
    /// A signal has stopped the command, as Ctrl-Z does. After the end of the command: another process of its group.
    Stopped(i32),
}

impl Child {
    /// Starts the command.
    pub(crate) fn start(command: &mut Command) -> io::Result<Self> {
        // Before the process starts, so that no SIGCHLD is missed.
        let sigchld = unix::signal(SignalKind::child())?;
        // If a sandbox refuses this, process 1 becomes their parent, as on other systems.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
        let process = command.process_group(0).spawn()?;
        Ok(Self { group: Pid::from_child(&process), sigchld, has_ended: false })
    }

    pub(crate) const fn group(&self) -> Pid {
        self.group
    }

    /// Waits until the command has ended or is stopped. Dropping the future loses no change.
    pub(crate) async fn wait(&mut self) -> io::Result<StateChange> {
        loop {
            match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((process, status))) => {
                    if let Some(change) = self.change(process, status) {
                        return Ok(change);
                    }
                }
                Err(error) if error != Errno::CHILD || !self.has_ended => return Err(error.into()),
                _ => drop(self.sigchld.recv().await),
            }
        }
    }

    /// Returns what the new status of a child means for the command.
    fn change(&mut self, process: Pid, status: WaitStatus) -> Option<StateChange> {
        let is_command = process == self.group && !self.has_ended;
        if let Some(signal) = status.stopping_signal() {
            let is_left = self.has_ended && getpgid(Some(process)) == Ok(self.group);
            return (is_command || is_left).then_some(StateChange::Stopped(signal));
        }
        if !is_command {
            return None;
        }
        self.has_ended = true;
        status
            .terminating_signal()
            .map(StateChange::Killed)
            .or_else(|| status.exit_status().map(StateChange::Exited))
    }

    /// Sends a signal to every process of the group. Does nothing if none is left.
    pub(crate) fn signal(&self, signal: Signal) {
        let _ = kill_process_group(self.group, signal);
    }

    /// Sends SIGTERM to the group. Then SIGCONT, because a stopped process handles no SIGTERM before it continues.
    pub(crate) fn terminate(&self) {
        self.signal(Signal::TERM);
        self.signal(Signal::CONT);
    }

    /// Returns whether the group has processes. Some may run on after the command has ended.
    pub(crate) fn has_processes(&self) -> bool {
        // `EPERM` says that the processes belong to another user.
        test_kill_process_group(self.group) != Err(Errno::SRCH)
    }
}

/// Removes each child that ends, for use before the command starts. Process 1 of a container has children then too.
pub(crate) async fn remove_zombies() -> Infallible {
    if let Ok(mut sigchld) = unix::signal(SignalKind::child()) {
        loop {
            while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
            sigchld.recv().await;
        }
    }
    // `Child::start` reports the same error.
    std::future::pending().await
}
