//! Supervises the running command: reacts to its end, to the loss of the lease and to signals.

use std::io;
use std::time::Duration;

use futures_util::FutureExt as _;
use redlock_tokio::{Lease, LossReason};
use rustix::process::Signal as RawSignal;
use tokio::time::{Instant, sleep_until, timeout};

use super::process::child::{Child, StateChange};
use super::process::signals::{INTERRUPT, REPEAT_WINDOW, Signal, Signals, ends_by_default};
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
    /// Whether the command has had a signal that ends a shell. The processes that a shell has started may end later.
    is_signalled: bool,
    /// When the first terminating signal was forwarded, or the command has ended.
    first_termination: Option<Instant>,
    /// When to send SIGKILL.
    kill_at: Option<Instant>,
    /// When to continue a stopped command.
    continue_at: Option<Instant>,
}

impl Supervisor<'_> {
    /// Waits until the command has ended. After a signal or a lost lease, also until no process of its group is left.
    pub(super) async fn run(mut self, signals: &mut Signals) -> io::Result<End> {
        let mut escalation = Escalation::default();
        let code = loop {
            if let Some(code) = self.next_event(signals, &mut escalation).await? {
                break code;
            }
        };
        self.take_terminal_back();
        self.check_lease(&mut escalation);
        self.reporter.print_verbose(|| format!("the command has ended; its exit code is {}", code.get()));
        self.wait_for_group(signals, &mut escalation).await?;
        self.take_terminal_back();
        Ok(End { code, lease_lost: escalation.lease_lost })
    }

    /// Waits for one event and handles it. Returns the exit code if the command has ended. Dropping the future loses no
    /// event.
    async fn next_event(
        &mut self,
        signals: &mut Signals,
        escalation: &mut Escalation,
    ) -> io::Result<Option<Code>> {
        tokio::select! {
            // In this order. If this program was frozen, the lease may have expired, and that matters most. A signal
            // that went to all processes of a service may have ended the command already.
            biased;
            reason = self.lease.lost(), if !escalation.lease_lost => self.on_lease_lost(reason, escalation),
            () = sleep_until_some(escalation.kill_at) => self.kill(escalation),
            signal = signals.recv() => self.forward(signal, escalation),
            change = self.child.wait() => match change? {
                StateChange::Exited(status) => return Ok(Some(Code::from_status(status))),
                StateChange::Killed(signal) => {
                    // A terminal sends its signals to the group of the command, and not to this program.
                    escalation.is_signalled |= ends_by_default(signal);
                    return Ok(Some(Code::from_signal(signal)));
                }
                StateChange::Stopped(signal) => self.on_stopped(signal, escalation),
            },
            () = sleep_until_some(escalation.continue_at) => self.continue_command(escalation),
        }
        Ok(None)
    }

    /// Supervises the processes that the command has left in its group, unless it has ended by itself.
    async fn wait_for_group(&mut self, signals: &mut Signals, escalation: &mut Escalation) -> io::Result<()> {
        let ended = Instant::now();
        // The first Ctrl-C may have gone to the group alone.
        escalation.first_termination.get_or_insert(ended);
        let mut is_reported = false;
        while self.must_wait_for_group(escalation) {
            if !is_reported && !escalation.lease_lost && ended.elapsed() >= REPORT_DELAY {
                is_reported = true;
                let (resources, group) = (names::join(self.lease.resources()), self.child.group());
                self.reporter.print(format!(
                    "the command has ended, but its process group still has processes; {resources} stays locked \
                     until they have ended. To kill them: kill -s KILL -- -{group}"
                ));
            }
            if let Ok(result) = timeout(GROUP_CHECK_INTERVAL, self.next_event(signals, escalation)).await {
                result?;
            }
            self.check_lease(escalation);
        }
        Ok(())
    }

    fn must_wait_for_group(&self, escalation: &Escalation) -> bool {
        let is_ending = if escalation.lease_lost && self.on_lost != OnLost::Warn {
            // After SIGKILL there is nothing left to do, and no lease to keep.
            escalation.kill_at.is_some()
        } else {
            escalation.is_signalled
        };
        is_ending && self.child.has_processes()
    }

    /// Handles a loss that has come together with another event.
    fn check_lease(&mut self, escalation: &mut Escalation) {
        if !escalation.lease_lost
            && let Some(reason) = self.lease.lost().now_or_never()
        {
            self.on_lease_lost(reason, escalation);
        }
    }

    fn take_terminal_back(&mut self) {
        self.has_terminal = false;
        if let Some(terminal) = &self.terminal {
            terminal.take_back_from(self.child.group());
        }
    }

    /// Does what `--on-lost` says.
    fn on_lease_lost(&mut self, reason: LossReason, escalation: &mut Escalation) {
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
                self.take_terminal_back();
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
        escalation.is_signalled |= ends_by_default(signal.number);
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
        // After the end of the command, several processes can report the same stop.
        let is_handled = escalation.continue_at.is_some() || !self.may_continue();
        if is_handled || (!wants_terminal && !suspended) {
            return;
        }
        if suspended || !job_in_foreground {
            terminal.take_back_from(group);
            terminal::suspend();
        }
        // The job may have been stopped for a long time.
        if !self.may_continue() {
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

    /// Returns whether a stopped command may be continued. If not, the loss of the lease ends it.
    fn may_continue(&self) -> bool {
        self.lease.is_valid() || self.on_lost == OnLost::Warn
    }

    fn continue_command(&self, escalation: &mut Escalation) {
        escalation.continue_at = None;
        self.child.signal(RawSignal::CONT);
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

/// How long the group may outlive the command before a message says why this program still runs.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// Time between two checks for processes in the group. The system does not report the end of a group.
const GROUP_CHECK_INTERVAL: Duration = Duration::from_millis(10);
