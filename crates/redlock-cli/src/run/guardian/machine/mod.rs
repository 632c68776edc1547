//! The rules of the guardian, as a machine without I/O. All times are those of the shared clock.
//!
//! The *work* is the command with its descendants, except detached daemons. A *table* is one
//! reading of these processes. A *stop* is a signal that tells the work to end.
//!
//! In each round the caller passes the inputs to [`Machine::handle`], and calls [`Machine::tick`].
//! If that asks for a table, the caller reads one, passes the keys and the children that have ended
//! meanwhile, and calls [`Machine::on_table`]. In that order the machine knows of each signal that
//! has made an orphan in the table.
//!
//! The *guardian* is the helper process that starts and signals the command. Its *parent* is
//! `redlock run`, which holds the lease, sends it *orders* and gets its *reports*. A *key* is a
//! Ctrl-C or Ctrl-\ at the terminal. The *grace time* runs from SIGTERM to SIGKILL after a loss,
//! and ends before the lease expires.

mod deadlines;
pub(super) mod events;
mod schedule;
mod sender;
#[cfg(test)]
mod tests;

use std::mem;
use std::time::Duration;

use rustix::process::Signal;

use deadlines::Deadlines;
use events::{Forwarding, Input, Notice, Output, Policy};
use schedule::Schedule;
use sender::Sender;

use super::messages::{Order, Report, Status};
use crate::args::OnLost;
use crate::run::process::signals::{ends_by_default, terminates};
use crate::run::timing::KILL_MARGIN;
use crate::run::work::delivery::Delivery;
use crate::run::work::table::{Detail, Table};
use crate::run::work::{Scope, Work};

/// Decides when the work gets which signal, and when the guardian may exit.
pub(super) struct Machine {
    policy: Policy,
    work: Work,
    sender: Sender,
    schedule: Schedule,
    lease: LeaseState,
    deadlines: Deadlines,
    /// The end of `--max-hold`.
    hold_until: Duration,
    parent: Parent,
    /// `None` while the command runs.
    end: Option<CommandEnd>,
    /// What waits for the next table.
    steps: Vec<Step>,
    /// The signals that the command has got from this program or from the terminal.
    signals: Vec<Signal>,
    kill: Kill,
    outputs: Vec<Output>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaseState {
    Held,
    /// The guardian has begun the stop without an order from `redlock run`, which may be frozen or
    /// suspended.
    Overdue,
    /// It is lost, or `redlock run` has died.
    Lost,
}

/// The state of `redlock run`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Parent {
    Supervising,
    /// It has sent [`Order::Finish`].
    Finishing,
    Dead,
}

#[derive(Clone, Copy)]
struct CommandEnd {
    status: Status,
    at: Duration,
    /// Whether the last table was begun after the end, and so shows all of the command's orphans.
    is_in_table: bool,
}

/// The state of the SIGKILL for the work.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kill {
    NotPlanned,
    /// At this time, or at [`Deadlines::kill`] if that is earlier.
    At(Duration),
    Since(Duration),
    /// Processes have survived SIGKILL and the lease, and have been named.
    GivenUp,
}

/// An action that needs a new table.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Send(Signal, Scope),
    /// Send the signal of a key to the groups that the terminal does not reach.
    SendTyped(Signal),
    /// Send a forwarded signal to the rest of the command's group.
    Widen(Signal),
    /// Begin the grace time again if Ctrl-Z has stopped the work.
    RenewGrace,
    ReportDeath(i32),
    /// Only read the table, for [`Machine::last_notice`].
    FindLeftovers,
}

impl Machine {
    /// Creates the machine for a command that has just started. The first order sets the end of the
    /// lease.
    pub(super) fn new(policy: Policy, command: i32, has_terminal: bool, now: Duration) -> Self {
        Self {
            policy,
            work: Work::new(command),
            sender: Sender::new(policy.grace),
            schedule: Schedule::new(now, has_terminal),
            lease: LeaseState::Held,
            deadlines: Deadlines::NONE,
            hold_until: Duration::MAX,
            parent: Parent::Supervising,
            end: None,
            steps: Vec::new(),
            signals: Vec::new(),
            kill: Kill::NotPlanned,
            outputs: Vec::new(),
        }
    }

    /// Takes one input. The signals that follow from it are sent with the next table.
    pub(super) fn handle(&mut self, input: Input, now: Duration) {
        match input {
            // An order changes no process, so it needs no early table unless it plans a step.
            Input::Order(order) => return self.on_order(order, now),
            Input::ParentDied => self.on_parent_death(now),
            Input::Typed(signal) => {
                self.sender
                    .note_stop_from_elsewhere(signal, Scope::All, &self.work, now);
                self.plan(Step::SendTyped(signal));
                self.report(Report::Typed(signal));
            }
            Input::Received(signal) => {
                self.sender.note_received(signal, now);
                self.report(Report::Received(signal));
            }
            Input::CommandEnded(status) => self.on_command_end(status, now),
            Input::CommandReplaced(pid) => self.work.set_command(Some(pid)),
            Input::ChildChanged => {}
        }

        // During a stop, each of these inputs may mean that the work has ended or has new orphans.
        if self.sender.is_stopping() || !self.steps.is_empty() {
            self.schedule.read_soon();
        }
    }

    /// Checks the end of the lease, and returns the table that is needed now, if any.
    ///
    /// `now` must be from before the orders were read, so that a pause of this process does not
    /// make a renewed lease look expired.
    pub(super) fn tick(&mut self, now: Duration) -> Option<Detail> {
        if self.stop_time().is_some_and(|time| now >= time) {
            let report = if self.hold_until <= self.deadlines.stop {
                Report::MaxHoldOver
            } else {
                Report::Expiring
            };

            self.lease = LeaseState::Overdue;
            self.report(report);
            self.stop_after_loss(now);
        }

        if self.steps.is_empty() && now < self.schedule.next() {
            return None;
        }
        self.schedule.begin_reading(now);
        // This table is begun after the end of the command, and so will show all of its orphans.
        if let Some(end) = &mut self.end {
            end.is_in_table = true;
        }

        // A routine table only has to notice daemons, so the cheap `Tree` is enough. Forwarding a
        // signal needs `Programs`, which shows the shells. Once SIGKILL is planned, all processes
        // get the signals, so `Complete` finds all without asking what they run.
        let is_routine = self.steps.is_empty() && !self.sender.may_be_stopping(now);
        Some(match self.kill {
            Kill::NotPlanned if is_routine => Detail::Tree,
            Kill::NotPlanned => Detail::Programs,
            Kill::At(_) | Kill::Since(_) | Kill::GivenUp => Detail::Complete,
        })
    }

    /// Takes the table that [`tick`](Self::tick) has asked for, and does what is due.
    pub(super) fn on_table(&mut self, table: Table, now: Duration) {
        // After a signal or the end of the command, a new orphan may only have lost its parent to
        // that. So `refresh` keeps it in the work, while `note_daemons` takes it for a daemon.
        if self.end.is_some() || self.sender.may_be_stopping(now) {
            self.work.refresh(table);
            // The exception is a daemon that a clean-up has started.
            self.sender.detach_new_daemons(&mut self.work, now);
        } else {
            self.work.note_daemons(table);
        }

        while !self.steps.is_empty() {
            let step = self.steps.remove(0);
            self.take(step, now);
        }

        if let Some(end) = self.end {
            self.sender.stop_sparing_if_due(end.at, now);
        }

        // Send the earlier signals to new orphans. If the command has ended while this table was
        // read, wait for the next: this one may show only some stages of a pipeline as orphans, and
        // the others would take the end of their input for success.
        if self.end.is_none_or(|end| end.is_in_table) {
            let outputs = self.sender.follow_up(&mut self.work, now);
            self.outputs.extend(outputs);
        }

        self.kill_if_due(now);
        self.explain_wait(now);

        let is_stopping = self.sender.may_be_stopping(now);
        self.schedule
            .end_reading(now, self.work.size(), is_stopping);
    }

    pub(super) fn take_outputs(&mut self) -> Vec<Output> {
        mem::take(&mut self.outputs)
    }

    /// Returns when the next round is due if no input comes.
    pub(super) fn deadline(&self) -> Duration {
        let stop_time = self.stop_time().unwrap_or(Duration::MAX);
        stop_time.min(self.schedule.next())
    }

    /// Returns whether the lease may be released, or nothing more can be done. Call it at the end
    /// of a round.
    pub(super) fn is_finished(&self) -> bool {
        if self.kill == Kill::GivenUp {
            return true;
        }

        match self.parent {
            Parent::Supervising => false,
            // `--on-lost warn` lets the work run without the lease, so nothing is left to guard.
            Parent::Dead if self.policy.on_lost == OnLost::Warn => true,
            Parent::Finishing | Parent::Dead => self.end.is_some() && !self.awaits_processes(),
        }
    }

    /// Returns whether SIGKILL is planned or has been sent.
    pub(super) fn plans_kill(&self) -> bool {
        self.kill != Kill::NotPlanned
    }

    /// Names the processes that run on. Call it when the machine is finished.
    pub(super) fn last_notice(&self) -> Option<Notice> {
        if !self.names_leftovers() {
            return None;
        }

        // `NotStopped` or `CommandKilled` has named the work already.
        let is_work_named = self.kill == Kill::GivenUp || self.unexplained_death().is_some();
        let names = if is_work_named || self.end.is_none() {
            self.work.daemon_names()
        } else {
            self.work.names_with_daemons()
        };
        names.map(Notice::LeftRunning)
    }

    /// Carries out an order of `redlock run`, or plans it for the next table.
    fn on_order(&mut self, order: Order, now: Duration) {
        match order {
            // If the stop has begun, a renewal cannot undo it. It only makes room for the rest of
            // the grace time.
            Order::ValidUntil(time) => {
                self.deadlines = Deadlines::new(time, self.policy.margins, now);
            }
            Order::HoldUntil(time) => self.hold_until = time,
            Order::Forward(signal) => {
                // Even with `--signal-all`, only a terminating signal goes beyond the command's
                // group.
                let scope = match self.scope_of_stop() {
                    Scope::All => scope_of_broadcast(signal),
                    scope => scope,
                };
                self.plan(Step::Send(signal, scope));
            }
            Order::Widen(signal) => self.plan(Step::Widen(signal)),
            Order::Broadcast(signal) => self.plan(Step::Send(signal, scope_of_broadcast(signal))),
            Order::Lost => self.on_lost(now),
            Order::Kill => self.kill_by(now),
            Order::Finish => self.on_finish(),
        }
    }

    fn on_finish(&mut self) {
        self.parent = Parent::Finishing;

        if let Some(signal) = self.unexplained_death() {
            self.plan(Step::ReportDeath(signal));
        }
        if self.names_leftovers() {
            self.plan(Step::FindLeftovers);
        }
    }

    /// Notes that the lease is lost, and stops the work as `--on-lost` says.
    fn on_lost(&mut self, now: Duration) {
        let before = mem::replace(&mut self.lease, LeaseState::Lost);
        if self.policy.on_lost == OnLost::Warn {
            return;
        }

        match before {
            LeaseState::Held => self.stop_after_loss(now),
            // The stop has begun when the lease became overdue. But if Ctrl-Z has suspended the
            // work, it could not use its grace time, and gets a new one.
            LeaseState::Overdue => self.plan(Step::RenewGrace),
            LeaseState::Lost => return,
        }

        if self.policy.on_lost == OnLost::Term {
            // A stopped process handles no SIGTERM before it continues.
            self.plan(Step::Send(Signal::CONT, Scope::All));
        }
    }

    fn on_parent_death(&mut self, now: Duration) {
        self.parent = Parent::Dead;

        if self.stop_time().is_some() {
            // Nothing renews the lease, so the grace time must end before it does.
            self.kill_by(self.deadlines.expiry.saturating_sub(KILL_MARGIN));
            self.notify(Notice::HolderDied);
        }
        if self.has_work() {
            self.on_lost(now);
        }
    }

    fn stop_after_loss(&mut self, now: Duration) {
        self.outputs.push(Output::EndListener);

        if self.policy.on_lost == OnLost::Kill {
            self.kill_by(now);
        } else {
            self.plan(Step::Send(Signal::TERM, Scope::All));
            self.kill_by(now.saturating_add(self.policy.grace));
        }
    }

    /// Notes and reports the end of the command.
    fn on_command_end(&mut self, status: Status, now: Duration) {
        self.end = Some(CommandEnd {
            status,
            at: now,
            is_in_table: false,
        });
        self.work.set_command(None);
        self.sender.on_command_end(status, now);

        // A signal from another program stops the job too, so what the command leaves must end.
        // `ends_by_default` holds only for signals that we forward, so not for SIGSEGV or SIGKILL.
        if let Status::Killed(number) = status
            && let Some(signal) = Signal::from_named_raw(number)
            && ends_by_default(signal)
        {
            let scope = self.scope_of_stop();
            self.sender
                .note_stop_from_elsewhere(signal, scope, &self.work, now);
        }

        self.report(Report::Ended(status));
    }

    fn plan(&mut self, step: Step) {
        if let Step::Send(signal, _) | Step::SendTyped(signal) = step {
            self.note_signal(signal);
        }

        // The system merges pending signals too. The later place counts, as for SIGCONT after
        // SIGTSTP.
        self.steps.retain(|planned| *planned != step);
        self.steps.push(step);
    }

    fn note_signal(&mut self, signal: Signal) {
        if !self.signals.contains(&signal) {
            self.signals.push(signal);
        }
    }

    /// Carries out a planned step, after a new table has been read.
    fn take(&mut self, step: Step, now: Duration) {
        match step {
            Step::Send(signal, scope) => {
                // If a reader got the signal only with the next step, it could see the end of its
                // input before that.
                let mut delivery = Delivery::new(signal, scope);
                let is_widened = self.steps.contains(&Step::Widen(signal));
                if is_widened && self.sender.may_be_for_group(signal, now) {
                    delivery = delivery.with_log_readers();
                }

                // `--verbose` prints each reported signal. SIGCONT only resumes the work.
                let is_reported = signal != Signal::CONT;
                self.send(delivery, is_reported, now);
            }
            Step::SendTyped(signal) => {
                let delivery = Delivery::new(signal, Scope::All).without_group(&self.work);
                // `Report::Typed` has told `redlock run` of this signal.
                let is_reported = false;
                self.send(delivery, is_reported, now);
            }
            Step::Widen(signal) => {
                let outputs = self.sender.widen(signal, &mut self.work, now);
                self.outputs.extend(outputs);
            }
            Step::RenewGrace => self.renew_grace(now),
            Step::ReportDeath(signal) => {
                // The notice names processes that will run on without the lease. While the guardian
                // still waits for the work, there are none to name.
                let left = if self.has_work() {
                    None
                } else {
                    self.work.names()
                };
                self.notify(Notice::CommandKilled { signal, left });
            }
            Step::FindLeftovers => {}
        }
    }

    /// Sends a signal. With `is_reported`, `redlock run` is told of it, and prints that with
    /// `--verbose`.
    fn send(&mut self, mut delivery: Delivery, is_reported: bool, now: Duration) {
        if ends_by_default(delivery.signal()) {
            self.schedule.restart(now);
            if self.spares_clean_up() {
                delivery = delivery.without_clean_up(&self.work, now);
            }
        }

        let outputs = self.sender.send(delivery, &mut self.work, is_reported, now);
        self.outputs.extend(outputs);
    }

    /// Begins the grace time again if the work is suspended.
    fn renew_grace(&mut self, now: Duration) {
        if !matches!(self.kill, Kill::At(_)) || !self.work.is_suspended() {
            return;
        }
        self.kill = Kill::At(now.saturating_add(self.policy.grace));

        // If the lease has expired during the suspension, its deadline would leave the work no time
        // to handle SIGTERM.
        if now >= self.deadlines.kill {
            self.deadlines = Deadlines::NONE;
        }
    }

    /// Plans SIGKILL, unless it is planned for an earlier time.
    fn kill_by(&mut self, time: Duration) {
        match self.kill {
            Kill::NotPlanned => self.kill = Kill::At(time),
            Kill::At(planned) => self.kill = Kill::At(planned.min(time)),
            Kill::Since(_) | Kill::GivenUp => {}
        }
        self.schedule.read_by(time);
    }

    /// Sends the planned SIGKILL when its time has come. Repeats it with each later table, because
    /// the work may have forked meanwhile.
    fn kill_if_due(&mut self, now: Duration) {
        let latest = self.deadlines.kill;

        match self.kill {
            Kill::NotPlanned | Kill::GivenUp => {}
            Kill::At(time) if now < time.min(latest) => self.schedule.read_by(time.min(latest)),
            Kill::At(_) if self.is_grace_paused() => {}
            Kill::At(_) => {
                self.kill = Kill::Since(now);
                self.note_signal(Signal::KILL);
                let is_reported = true;
                self.send(Delivery::new(Signal::KILL, Scope::All), is_reported, now);
            }
            Kill::Since(since) => {
                // Only the first SIGKILL is reported.
                let is_reported = false;
                self.send(Delivery::new(Signal::KILL, Scope::All), is_reported, now);
                self.give_up_if_due(now.saturating_sub(since));
            }
        }
    }

    /// Stops waiting for processes that outlive both SIGKILL and the lease, and names them.
    fn give_up_if_due(&mut self, since_kill: Duration) {
        // While the lease is valid, it is kept for processes that survive SIGKILL.
        if self.has_lease() || self.work.has_ended() {
            return;
        }

        // Out of reach means that we lack the permission to signal any process that is left.
        let limit = if self.work.is_out_of_reach() {
            PROTECTED_TIMEOUT
        } else {
            KILL_TIMEOUT
        };
        if since_kill >= limit {
            self.kill = Kill::GivenUp;
            self.notify(Notice::NotStopped(self.work.names_with_group()));
        }
    }

    /// Tells the user why a stop keeps the resource locked. After a loss there is nothing to
    /// explain, because SIGKILL ends that stop.
    fn explain_wait(&mut self, now: Duration) {
        if !self.has_lease() || !self.sender.is_stopping() {
            return;
        }

        if let Some(notice) = self.sender.not_signalled(&self.work, now) {
            self.notify(notice);
        }

        let outlives_command = self.end.is_some_and(|end| now >= end.at + REPORT_DELAY);
        if outlives_command && let Some(names) = self.work.names() {
            let kill_command = self.work.kill_command();
            self.notify(Notice::Waiting {
                names,
                kill_command,
            });
        }
    }

    fn report(&mut self, report: Report) {
        self.outputs.push(Output::Report(report));
    }

    fn notify(&mut self, notice: Notice) {
        self.outputs.push(Output::Notice(notice));
    }

    const fn scope_of_stop(&self) -> Scope {
        match self.policy.forwarding {
            Forwarding::Main => Scope::Main,
            Forwarding::Default => Scope::Program,
            Forwarding::All => Scope::All,
        }
    }

    /// Returns whether what a handler starts gets time to finish, and may leave daemons.
    fn spares_clean_up(&self) -> bool {
        match self.policy.forwarding {
            // SIGKILL for `redlock run` is the last resort against a job, so nothing new may
            // escape.
            Forwarding::Main | Forwarding::Default => self.parent != Parent::Dead,
            Forwarding::All => false,
        }
    }

    /// Returns whether processes that run on are named. After a success, cron would mail that notice
    /// for each run.
    fn names_leftovers(&self) -> bool {
        let has_failed = self.end.is_some_and(|end| end.status != Status::Exited(0));
        has_failed || self.policy.is_watched || !self.has_lease() || self.work.has_new_daemons()
    }

    /// Returns the signal that has killed the command, unless this program or a key has sent it.
    fn unexplained_death(&self) -> Option<i32> {
        let Status::Killed(number) = self.end?.status else {
            return None;
        };

        let is_explained = self.signals.iter().any(|signal| signal.as_raw() == number);
        (!is_explained).then_some(number)
    }

    /// Returns whether Ctrl-Z has stopped the job. It does no harm then, and gets its grace time
    /// when it continues.
    fn is_grace_paused(&self) -> bool {
        self.lease == LeaseState::Overdue
            && self.policy.on_lost == OnLost::Term
            && self.work.is_suspended()
    }

    /// Returns when the work is to be stopped if no further order comes.
    fn stop_time(&self) -> Option<Duration> {
        let needs_lease = self.policy.on_lost != OnLost::Warn && self.has_work();
        if !self.has_lease() || !needs_lease {
            return None;
        }

        Some(self.deadlines.stop.min(self.hold_until))
    }

    fn awaits_processes(&self) -> bool {
        self.has_work() && !self.work.has_ended()
    }

    /// Returns false if the command has ended by itself. What it has left then is no work.
    fn has_work(&self) -> bool {
        let is_stop_planned = self.plans_kill() || self.steps.iter().any(Step::may_stop);
        self.end.is_none() || self.sender.is_stopping() || is_stop_planned
    }

    const fn has_lease(&self) -> bool {
        matches!(self.lease, LeaseState::Held)
    }
}

impl Step {
    fn may_stop(&self) -> bool {
        matches!(self, Self::Send(signal, _) if ends_by_default(*signal))
    }
}

/// Returns where a signal for the whole job goes. One such as SIGUSR1 has a meaning that only the
/// command knows, and could kill the programs in other groups.
fn scope_of_broadcast(signal: Signal) -> Scope {
    if terminates(signal) {
        Scope::All
    } else {
        Scope::Group
    }
}

/// How long the work may outlive the command before a message says why this program still runs.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// How long to wait after SIGKILL for a process that did not get it. It may end with its wrapper.
const PROTECTED_TIMEOUT: Duration = Duration::from_millis(100);

/// How long to wait for any other process after SIGKILL. One that waits for a disk or a file server
/// ends only after that.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
