//! The time for which `redlock run` has its lease: starts the command, supervises it, and releases the lease.

use std::io;

use redlock_tokio::{Error, Lease};
use rustix::process::getpid;
use tokio::time::Instant;

use super::parent_leases;
use super::process::child::Child;
use super::process::exec::{ParentDeathSignal, PreExec};
use super::process::signals::Signals;
use super::process::start_report::StartReport;
use super::process::terminal::{self, Terminal};
use super::supervise::{End, Supervisor};
use super::unconfirmed::{Release, UnconfirmedRelease};
use crate::args::{OnLost, RunArgs};
use crate::exit::{Code, Failure};
use crate::nodes;
use crate::output::log_events::EventPrinter;
use crate::output::stderr::Reporter;
use crate::output::{holder, names};

/// What all steps of a run share.
#[derive(Clone, Copy)]
pub(super) struct Session<'a> {
    pub(super) args: &'a RunArgs,
    pub(super) reporter: &'a Reporter,
    pub(super) events: &'a EventPrinter,
    pub(super) unconfirmed: &'a UnconfirmedRelease,
}

impl Session<'_> {
    /// Runs the command and releases the lease. Returns the exit code of the program.
    pub(super) async fn run(
        self,
        lease: Lease,
        terminal: Option<Terminal>,
        signals: &mut Signals,
    ) -> Result<Code, Failure> {
        let started = Instant::now();
        let in_foreground =
            terminal.as_ref().is_some_and(Terminal::is_ours) && terminal::is_stdin_and_stdout();
        // If nothing has run, the lease is discarded, so that `--at-least` does not keep other machines from the job.
        let (child, start_report) = match self.start(&lease, in_foreground, signals) {
            Ok(started) => started,
            Err(failure) => {
                lease.discard();
                return Err(failure);
            }
        };
        let result = self.supervise(child, &lease, terminal, in_foreground, signals).await;
        if let Ok(end) = result
            && start_report.is_some_and(StartReport::has_failed)
        {
            lease.discard();
            return Ok(end.code);
        }
        let released_in_time = self.release(lease, started).await;
        result.map(|end| match (end.lease_lost || !released_in_time, self.args.on_lost) {
            (true, OnLost::Term | OnLost::Kill) => Code::LOST,
            _ => end.code,
        })
    }

    /// Supervises the command until it has ended.
    async fn supervise(
        self,
        child: Child,
        lease: &Lease,
        terminal: Option<Terminal>,
        in_foreground: bool,
        signals: &mut Signals,
    ) -> Result<End, Failure> {
        self.reporter.print_verbose(|| format!("running the command as process {}", child.group()));
        let supervisor = Supervisor {
            child,
            terminal,
            has_terminal: in_foreground,
            lease,
            on_lost: self.args.on_lost,
            grace: self.args.grace,
            reporter: self.reporter,
            events: self.events,
        };
        supervisor.run(signals).await.map_err(|error| Failure::internal("cannot wait for the command", error))
    }

    fn start(
        self,
        lease: &Lease,
        foreground: bool,
        signals: &mut Signals,
    ) -> Result<(Child, Option<StartReport>), Failure> {
        signals
            .listen_for_suspend()
            .map_err(|error| Failure::internal("cannot listen for signals", error))?;
        self.spawn(lease, foreground).map_err(|error| {
            Failure::new(Code::NOT_EXECUTABLE, format!("the command could not be started: {error}"))
        })
    }

    fn spawn(self, lease: &Lease, foreground: bool) -> io::Result<(Child, Option<StartReport>)> {
        // If redlock dies, the command gets the signal that a lost lease would send.
        let parent_death_signal = match self.args.on_lost {
            OnLost::Term => Some(ParentDeathSignal::Term),
            OnLost::Kill => Some(ParentDeathSignal::Kill),
            OnLost::Warn => None,
        };
        let report = self.args.at_least.map(|_| StartReport::open()).transpose()?;
        let start_report = report.as_ref().map(StartReport::descriptor);
        let pre_exec = PreExec { parent: getpid(), parent_death_signal, foreground, start_report };
        let mut command = pre_exec.command(&self.args.command)?;
        command.env("REDLOCK_RESOURCE", lease.resources().join("\n"));
        parent_leases::set_environment(lease.token().to_hex().as_str(), &mut command);
        match lease.fencing_token() {
            Some(token) => command.env(FENCING_TOKEN, token.to_string()),
            // A token that redlock itself inherited belongs to another lease.
            None => command.env_remove(FENCING_TOKEN),
        };
        nodes::remove_passwords(&mut command);
        Ok((Child::start(&mut command)?, report))
    }

    /// Releases the lease. Returns false if only the release shows that the lease was lost before.
    async fn release(self, lease: Lease, started: Instant) -> bool {
        let (resource, reporter) = (names::join(lease.resources()), self.reporter);
        let (was_invalid, held_for) = (!lease.is_valid(), started.elapsed());
        let resources = lease.resources().iter().map(ToString::to_string).collect();
        let token = lease.token().to_hex().as_str().to_owned();
        match lease.release().await {
            Ok(()) => reporter.print_verbose(|| {
                match self.args.at_least.and_then(|span| span.checked_sub(held_for)) {
                    Some(left) => {
                        format!("--at-least keeps {resource} locked for {} more", holder::duration(left))
                    }
                    None => format!("released {resource}"),
                }
            }),
            // The supervisor has reported this loss.
            Err(Error::LockLost(_)) if was_invalid => {}
            Err(Error::LockLost(lost)) => {
                reporter.print(format!("{resource} was lost before the command had ended: {}", lost.reason));
                return false;
            }
            Err(error) => {
                let span = self.args.at_least.map_or("", |_| ", so it may be free before --at-least is over");
                let failure = format!("{resource}: {error}; keys that are left expire with their ttl{span}");
                self.unconfirmed.set(Release { resources, token, started, failure });
            }
        }
        true
    }
}

const FENCING_TOKEN: &str = "REDLOCK_FENCING_TOKEN";
