//! Supervises the running command: reacts to its end, to the loss of the lease and to signals.

use std::io;
use std::time::Duration;

use futures_util::FutureExt as _;
use redlock_tokio::{Lease, LossReason};
use rustix::process::Signal as RawSignal;
use tokio::time::{Instant, sleep, sleep_until};

use super::process::child::{Child, StateChange};
use super::process::signals::{INTERRUPT, REPEAT_WINDOW, Signal, Signals};
use super::process::terminal::{self, Terminal};
use crate::args::OnLost;
use crate::exit::Code;
use crate::output::log_events::EventPrinter;
use crate::output::names;
use crate::output::stderr::Reporter;

/// Supervises one command.
pub(super) struct Supervisor<'a> {
    pub(super) child: Child,
    pub(super) terminal: Option<Terminal>,
    /// Whether the command has been moved into the foreground of the terminal.
    pub(super) has_terminal: bool,
    pub(super) lease: &'a Lease,
    pub(super) on_lost: OnLost,
    pub(super) grace: Duration,
    pub(super) reporter: &'a Reporter,
    pub(super) events: &'a EventPrinter,
}

/// How the command ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    pub(super) code: Code,
    /// Whether the lease was lost before that.
    pub(super) lease_lost: bool,
}

/// The steps taken so far to end the command, and those that are planned.
#[derive(Clone, Copy, Debug, Default)]
struct Escalation {
    lease_lost: bool,
    /// When the first terminating signal was forwarded.
    first_termination: Option<Instant>,
    /// When to send SIGKILL.
    kill_at: Option<Instant>,
    /// When to continue a stopped command.
    continue_at: Option<Instant>,
}

impl Supervisor<'_> {
    /// Waits until the command has ended. After a lost lease, also until no process of its group is left.
    pub(super) async fn run(mut self, signals: &mut Signals) -> io::Result<End> {
        let mut escalation = Escalation::default();
        let mut lost = self.lease.lost();
        let code = loop {
            tokio::select! {
                // In this order. If this program was frozen, the lease may have expired, and that matters most.
                biased;
                reason = &mut lost, if !escalation.lease_lost => self.on_lease_lost(reason, &mut escalation),
                () = sleep_until_some(escalation.kill_at) => self.kill(&mut escalation),
                change = self.child.wait() => match change? {
                    StateChange::Ended(code) => break code,
                    StateChange::Stopped(signal) => self.on_stopped(signal, &mut escalation),
                },
                () = sleep_until_some(escalation.continue_at) => self.continue_command(&mut escalation),
                signal = signals.recv() => self.forward(signal, &mut escalation),
            }
        };
        if let Some(terminal) = &self.terminal {
            terminal.take_back_from(self.child.group());
        }
        if !escalation.lease_lost
            && let Some(reason) = lost.now_or_never()
        {
            self.on_lease_lost(reason, &mut escalation);
        }
        self.reporter.print_verbose(|| format!("the command has ended; its exit code is {}", code.get()));
        if escalation.lease_lost && self.on_lost != OnLost::Warn {
            self.end_group(signals, escalation).await;
        }
        Ok(End { code, lease_lost: escalation.lease_lost })
    }

    /// Does what `--on-lost` says.
    fn on_lease_lost(&self, reason: LossReason, escalation: &mut Escalation) {
        escalation.lease_lost = true;
        let action = match self.on_lost {
            OnLost::Term => "sending SIGTERM to the command",
            OnLost::Kill => "killing the command",
            OnLost::Warn => "the command goes on without it",
        };
        // The signal first, then the message: the command must not run on while a message is written.
        match self.on_lost {
            OnLost::Term => {
                self.child.terminate();
                escalation.kill_at = Instant::now().checked_add(self.grace);
                // From here on Ctrl-C reaches this program, which then kills the command.
                if let Some(terminal) = &self.terminal {
                    terminal.take_back_from(self.child.group());
                }
            }
            OnLost::Kill => self.kill(escalation),
            OnLost::Warn => {}
        }
        let reason = match reason {
            LossReason::MaxHold => "--max-hold is over".to_owned(),
            other => other.to_string(),
        };
        let error = self.events.renewal_error().map(|error| format!(" ({error})")).unwrap_or_default();
        self.reporter
            .print(format!("{} is lost: {reason}{error}; {action}", names::join(self.lease.resources())));
    }

    fn kill(&self, escalation: &mut Escalation) {
        escalation.kill_at = None;
        self.child.signal(RawSignal::KILL);
        self.reporter.print_verbose(|| "sent SIGKILL to the command".to_owned());
    }

    /// Forwards a signal to the command. Kills the command instead if it is a second Ctrl-C, or a SIGINT after the
    /// lease was lost.
    fn forward(&self, signal: Signal, escalation: &mut Escalation) {
        if signal == INTERRUPT && (escalation.kill_at.is_some() || self.is_second_ctrl_c(escalation)) {
            return self.kill(escalation);
        }
        if signal.terminates {
            escalation.first_termination.get_or_insert_with(Instant::now);
        }
        if let Some(raw) = RawSignal::from_named_raw(signal.number) {
            self.child.signal(raw);
            self.reporter.print_verbose(|| format!("passed {} on to the command", signal.name));
        }
    }

    /// Returns whether a SIGINT that arrives now is the second Ctrl-C of a person.
    ///
    /// Supervisors also send signals more than once, but not to kill the command. Their signals do not come from a
    /// terminal with this program in the foreground.
    fn is_second_ctrl_c(&self, escalation: &Escalation) -> bool {
        escalation.first_termination.is_some_and(|first| first.elapsed() >= REPEAT_WINDOW)
            && self.terminal.as_ref().is_some_and(Terminal::is_ours)
    }

    /// Handles a stopped command. If it needs the terminal, it gets the terminal. If Ctrl-Z has stopped it, this
    /// program stops too, so that the shell shows its prompt.
    ///
    /// A command that was stopped in another way, such as by `kill -STOP`, stays stopped and keeps its lease.
    fn on_stopped(&mut self, signal: i32, escalation: &mut Escalation) {
        let group = self.child.group();
        let Some(terminal) = &self.terminal else { return };
        let job_in_foreground = terminal.is_ours() || terminal.belongs_to(group);
        // The command tried to read from the terminal or to write to it.
        let wants_terminal = [RawSignal::TTIN, RawSignal::TTOU].map(RawSignal::as_raw).contains(&signal);
        let suspended = job_in_foreground && signal == RawSignal::TSTP.as_raw();
        if !wants_terminal && !suspended {
            return;
        }
        if suspended || !job_in_foreground {
            terminal.take_back_from(group);
            terminal::suspend();
        }
        // The job may have been stopped for a long time. If the lease has expired meanwhile, the command is not
        // continued: the main loop ends it.
        if !self.lease.is_valid() {
            return;
        }
        if terminal.is_ours() && (wants_terminal || self.has_terminal) {
            terminal.give_to(group);
            self.has_terminal = true;
        }
        // A command that did not get the terminal stops again at once. Without a delay that would be a busy loop,
        // because without a controlling shell `suspend` returns at once.
        let delay =
            if wants_terminal && !terminal.belongs_to(group) { CONTINUE_DELAY } else { Duration::ZERO };
        escalation.continue_at = Instant::now().checked_add(delay);
    }

    fn continue_command(&self, escalation: &mut Escalation) {
        escalation.continue_at = None;
        self.child.signal(RawSignal::CONT);
    }

    /// Ends the processes that the command has left in its group. They have no lease either.
    async fn end_group(&self, signals: &mut Signals, mut escalation: Escalation) {
        while escalation.kill_at.is_some() && self.child.has_processes() {
            tokio::select! {
                biased;
                () = sleep_until_some(escalation.kill_at) => self.kill(&mut escalation),
                signal = signals.recv() => self.forward(signal, &mut escalation),
                () = sleep(GROUP_CHECK_INTERVAL) => {}
            }
        }
    }
}

/// Sleeps until the deadline, or forever if there is none.
async fn sleep_until_some(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// How long a command that cannot have the terminal stays stopped before it may try again.
const CONTINUE_DELAY: Duration = Duration::from_secs(1);

/// Time between two checks for processes in the group. The system does not report the end of a group.
const GROUP_CHECK_INTERVAL: Duration = Duration::from_millis(10);
