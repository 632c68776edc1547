//! What goes into the machine, and what comes out.

use std::time::Duration;

use rustix::process::Signal;

use crate::args::OnLost;
use crate::run::guardian::messages::{Order, Report, Status};
use crate::run::timing::Margins;
use crate::run::work::Target;

/// The options of `redlock run` that say how the work is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    pub(crate) on_lost: OnLost,
    pub(crate) grace: Duration,
    pub(crate) margins: Margins,
    pub(crate) forwarding: Forwarding,
    /// Whether a person reads standard error: it is a terminal, or `--verbose` is given.
    pub(crate) is_watched: bool,
}

/// Where a forwarded signal goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Forwarding {
    /// `--signal-main`: to the command alone.
    Main,
    /// To the command, and to the commands of each shell that gets it.
    Default,
    /// `--signal-all`: to all of the work.
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    Order(Order),
    /// `redlock run` has died.
    ParentDied,
    /// The terminal has sent this signal to the group of the command.
    Typed(Signal),
    /// The guardian itself has got this signal.
    Received(Signal),
    CommandEnded(Status),
    /// The command has exited only to go on as this process.
    CommandReplaced(i32),
    /// Another child has ended or stopped.
    ChildChanged,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Send a signal. With `is_reported`, a [`Report::Sent`] follows if the system has accepted it.
    Signal {
        signal: Signal,
        targets: Vec<Target>,
        is_reported: bool,
    },
    Report(Report),
    Notice(Notice),
    /// End the key listener, which keeps the group of the command in existence.
    EndListener,
}

/// A line for standard error. The texts name processes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    HolderDied,
    /// A signal from elsewhere has killed the command. Cron mails output, and not the exit code.
    CommandKilled {
        signal: i32,
        left: Option<String>,
    },
    /// These processes keep the resource locked.
    Waiting {
        names: String,
        kill_command: String,
    },
    /// The stop has outlasted the grace time, and its signal has not gone to these processes.
    NotSignalled {
        signal: Signal,
        names: String,
    },
    /// These processes are not waited for, and run on without the lease.
    LeftRunning(String),
    NoPermission(String),
    NotStopped(Option<String>),
}
