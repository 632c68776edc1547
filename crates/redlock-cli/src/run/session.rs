//! One call of `redlock run`: acquires the lease, runs the command, releases the lease, and cleans up.

use std::io;
use std::time::Duration;

use redlock_tokio::{Error, Lease, Lock, Manager, NotAcquired};
use rustix::process::getpid;

use super::process::child::Child;
use super::process::exec::{ParentDeathSignal, PreExec};
use super::process::signals::Signals;
use super::process::start_report::StartReport;
use super::process::terminal::{self, Terminal};
use super::supervise::{End, Supervisor};
use super::wait::{self, WaitResult};
use super::{names, not_acquired, parent_leases};
use crate::args::{OnLost, RunArgs};
use crate::exit::{self, Code, Failure};
use crate::nodes;
use crate::output::log_events::EventPrinter;
use crate::output::stderr::Reporter;
use crate::status::NodeQuery;

/// What all steps of a run share.
#[derive(Clone, Copy)]
pub(super) struct Session<'a> {
    pub(super) args: &'a RunArgs,
    pub(super) manager: &'a Manager,
    pub(super) lock: &'a Lock,
    pub(super) reporter: &'a Reporter,
    pub(super) events: &'a EventPrinter,
}

impl Session<'_> {
    /// Acquires the lease, runs the command and releases the lease. Returns the exit code of the program.
    pub(super) async fn run(self, terminal: Option<Terminal>, query: NodeQuery) -> Result<Code, Failure> {
        let mut signals =
            Signals::listen().map_err(|error| Failure::internal("cannot listen for signals", error))?;
        let result = self.acquire_and_run(terminal, query, &mut signals).await;
        // `close` waits for replies to deletes. A further signal ends that wait, and the remaining keys expire.
        tokio::select! {
            () = self.manager.close() => {}
            () = wait::next_late_termination(&mut signals) => {}
        }
        result
    }

    async fn acquire_and_run(
        self,
        terminal: Option<Terminal>,
        mut query: NodeQuery,
        signals: &mut Signals,
    ) -> Result<Code, Failure> {
        let Self { args, reporter, .. } = self;
        let progress = wait::report_progress(self.lock.resources(), args.wait, &mut query, reporter);
        let result = wait::wait_for_lease(self.lock, args.wait, signals, progress).await;
        reporter.clear_progress();
        let lease = match result {
            WaitResult::Acquired(lease) => lease,
            WaitResult::Failed(Error::NotAcquired(failure)) => {
                return Ok(self.report_not_acquired(&failure, &mut query).await);
            }
            WaitResult::Failed(error) => return Err(error.into()),
            WaitResult::Interrupted(signal) => {
                reporter.print_verbose(|| format!("{} came while waiting for {}", signal.name, self.names()));
                return Ok(Code::from_signal(signal.number));
            }
        };
        reporter.print_verbose(|| {
            let fence = lease.fencing_token().map(|token| format!(", fencing token {token}"));
            let fence = fence.unwrap_or_default();
            format!("acquired {}, valid for {:.1?}{fence}", self.names(), lease.valid_for())
        });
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
        let released_in_time = self.release(lease).await;
        result.map(|end| match (end.lease_lost || !released_in_time, args.on_lost) {
            (true, OnLost::Term | OnLost::Kill) => Code::LOST,
            _ => end.code,
        })
    }

    /// The resources, as they stand in messages.
    fn names(self) -> String {
        names::join(self.lock.resources())
    }

    /// Prints why the lease was not acquired, and returns the exit code for that.
    async fn report_not_acquired(self, failure: &NotAcquired, query: &mut NodeQuery) -> Code {
        let reporter = self.reporter;
        let code = exit::not_acquired_code(failure);
        if code != Code::TAKEN {
            reporter.print(not_acquired::unreachable(&self.names(), failure, query.password_suspicion()));
            return code;
        }
        let (resource, statuses) =
            not_acquired::find_taken(query, HOLDER_QUERY_LIMIT, self.lock.resources()).await;
        match not_acquired::never_free(resource, &statuses) {
            Some(reason) => reporter.print(reason),
            // This is the normal case for a cron job on several machines, and must not send a mail.
            None => reporter.print_interactive(not_acquired::taken(resource, failure, &statuses)),
        }
        code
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
        command.env_remove(nodes::PASSWORD);
        if nodes::environment_has_passwords() {
            command.env_remove(nodes::NODES);
        }
        Ok((Child::start(&mut command)?, report))
    }

    /// Releases the lease. Returns false if only the release shows that the lease was lost before.
    async fn release(self, lease: Lease) -> bool {
        let (resource, reporter) = (self.names(), self.reporter);
        let was_invalid = !lease.is_valid();
        match lease.release().await {
            Ok(()) => reporter.print_verbose(|| format!("released {resource}")),
            // The supervisor has reported this loss.
            Err(Error::LockLost(_)) if was_invalid => {}
            Err(Error::LockLost(lost)) => {
                reporter.print(format!("{resource} was lost before the command had ended: {}", lost.reason));
                return false;
            }
            Err(error) if self.args.at_least.is_some() => reporter.print(format!(
                "{resource}: {error}; keys that are left expire with their ttl, so it may be free before \
                 --at-least is over"
            )),
            Err(error) => {
                reporter.print(format!("{resource}: {error}; keys that are left expire with their ttl"));
            }
        }
        true
    }
}

const FENCING_TOKEN: &str = "REDLOCK_FENCING_TOKEN";

/// How long the program may take at its end to find out who holds the resource.
const HOLDER_QUERY_LIMIT: Duration = Duration::from_millis(250);
