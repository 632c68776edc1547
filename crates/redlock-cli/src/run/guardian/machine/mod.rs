//! The rules of the guardian, as a machine without I/O. All times are those of the shared clock.
//!
//! In each round the caller passes the inputs to [`Machine::handle`], and calls [`Machine::tick`]. If that asks for a
//! table, the caller reads one, passes the keys and the children that have ended meanwhile, and calls
//! [`Machine::on_table`]. In that order the machine knows of each signal that has made an orphan in the table.

pub(super) mod events;
mod schedule;
#[cfg(test)]
mod tests;

use std::mem;
use std::time::Duration;

use rustix::process::Signal;

use events::{Input, Notice, Output, Policy};
use schedule::Schedule;

use super::messages::{Order, Report, Status};
use crate::args::OnLost;
use crate::exit::Code;
use crate::run::process::signals::{STOPS, ends_by_default, terminates};
use crate::run::work::Work;
use crate::run::work::delivery::{Delivery, Scope, Target};
use crate::run::work::table::{Detail, Table};

pub(super) struct Machine {
    policy: Policy,
    work: Work,
    looks: Schedule,
    lease: LeaseState,
    parent: Parent,
    /// How and when the command has ended.
    end: Option<(Status, Duration)>,
    /// What waits for the next table.
    steps: Vec<Step>,
    /// The last signal that has told the work to stop. From then on the work is waited for, and no process becomes a daemon.
    stop: Option<Sent>,
    /// The last signal after which a service may work on, such as SIGHUP.
    reload: Option<Sent>,
    /// The signals that the command has got from this program or from the terminal.
    signals: Vec<Signal>,
    kill: Kill,
    outputs: Vec<Output>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaseState {
    ValidUntil(Duration),
    /// That time has passed without a word from `redlock run`, which may be frozen or suspended.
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

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kill {
    NotPlanned,
    At(Duration),
    Since(Duration),
    /// Processes have survived SIGKILL and the lease, and have been named.
    GivenUp,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Send(Signal, Scope),
    /// Send the signal of a key to the groups that the terminal does not reach.
    SendTyped(Signal),
    /// Begin the grace time again if Ctrl-Z has stopped the work.
    RenewGrace,
    ReportDeath(i32),
}

struct Sent {
    delivery: Delivery,
    at: Duration,
}

impl Machine {
    pub(super) fn new(policy: Policy, command: i32, has_terminal: bool, now: Duration) -> Self {
        Self {
            policy,
            work: Work::new(command),
            looks: Schedule::new(now, has_terminal),
            lease: LeaseState::ValidUntil(Duration::MAX),
            parent: Parent::Supervising,
            end: None,
            steps: Vec::new(),
            stop: None,
            reload: None,
            signals: Vec::new(),
            kill: Kill::NotPlanned,
            outputs: Vec::new(),
        }
    }

    pub(super) fn handle(&mut self, input: Input, now: Duration) {
        match input {
            Input::Order(order) => return self.follow(order, now),
            Input::ParentDied => self.on_parent_death(now),
            Input::Typed(signal) => {
                self.note_stop_from_elsewhere(signal, Scope::All, now);
                self.plan(Step::SendTyped(signal));
                self.outputs.push(Output::Report(Report::Typed(signal)));
            }
            Input::CommandEnded(status) => self.on_command_end(status, now),
            Input::CommandReplaced(pid) => self.work.command = Some(pid),
            Input::ChildChanged => {}
        }
        if self.stop.is_some() || !self.steps.is_empty() {
            self.looks.look_soon();
        }
    }

    /// Checks the end of the lease, and returns the table that is needed now, if any. `now` must be from before the orders
    /// were read, so that a pause of this process does not make a renewed lease look expired.
    pub(super) fn tick(&mut self, now: Duration) -> Option<Detail> {
        if self.expiry().is_some_and(|expiry| now >= expiry) {
            self.lease = LeaseState::Overdue;
            self.outputs.push(Output::Report(Report::Expired));
            self.stop_after_loss(now);
        }
        if self.steps.is_empty() && now < self.looks.next() {
            return None;
        }
        self.looks.begin_look(now);
        let is_routine = self.steps.is_empty() && self.stop.is_none() && !self.is_reloading(now);
        Some(match self.kill {
            Kill::NotPlanned if is_routine => Detail::Tree,
            Kill::NotPlanned => Detail::Programs,
            _ => Detail::Complete,
        })
    }

    /// Takes the table that [`tick`](Self::tick) has asked for, and does what is due.
    pub(super) fn on_table(&mut self, table: Table, now: Duration) {
        if self.stop.is_none() && self.end.is_none() && !self.is_reloading(now) {
            self.work.note_daemons(table);
        } else {
            self.work.refresh(table);
        }
        for step in mem::take(&mut self.steps) {
            self.take(step, now);
        }
        self.follow_up(now);
        self.kill_if_due(now);
        if self.has_lease()
            && self.stop.is_some()
            && self.end.is_some_and(|(_, time)| now >= time + REPORT_DELAY)
            && let Some(names) = self.work.names()
        {
            self.outputs.push(Output::Notice(Notice::Waiting {
                names,
                kill_command: self.work.kill_command(),
            }));
        }
        self.looks.end_look(
            now,
            self.work.size(),
            self.end.is_some() || self.kill != Kill::NotPlanned,
        );
    }

    pub(super) fn take_outputs(&mut self) -> Vec<Output> {
        mem::take(&mut self.outputs)
    }

    /// Returns when the next round is due if no input comes.
    pub(super) fn deadline(&self) -> Duration {
        self.expiry()
            .map_or_else(|| self.looks.next(), |expiry| expiry.min(self.looks.next()))
    }

    /// Returns whether the lease may be released, or nothing more can be done. Call it at the end of a round.
    pub(super) fn is_finished(&self) -> bool {
        let is_over = self.end.is_some() && (!self.has_work() || self.work.has_ended());
        let is_let_go = self.parent == Parent::Dead && self.policy.on_lost == OnLost::Warn;
        (is_over && self.parent != Parent::Supervising) || is_let_go || self.kill == Kill::GivenUp
    }

    fn follow(&mut self, order: Order, now: Duration) {
        match order {
            Order::ValidUntil(time) if self.has_lease() => {
                self.lease = LeaseState::ValidUntil(time)
            }
            Order::ValidUntil(_) => {}
            Order::Forward(signal) if !self.policy.signal_all => {
                self.plan(Step::Send(signal, Scope::Program));
            }
            Order::Forward(signal) | Order::Broadcast(signal) => {
                // Any other signal has a meaning that only the command knows. It could kill the programs that the command runs.
                let scope = if terminates(signal.as_raw()) {
                    Scope::All
                } else {
                    Scope::Group
                };
                self.plan(Step::Send(signal, scope));
            }
            Order::Lost => self.on_lost(now),
            Order::Kill => self.kill_by(now),
            Order::Finish => {
                self.parent = Parent::Finishing;
                if let Some((Status::Killed(number), _)) = self.end
                    && !self.signals.iter().any(|signal| signal.as_raw() == number)
                {
                    self.plan(Step::ReportDeath(number));
                }
            }
        }
    }

    fn on_lost(&mut self, now: Duration) {
        let before = mem::replace(&mut self.lease, LeaseState::Lost);
        if before == LeaseState::Lost || self.policy.on_lost == OnLost::Warn {
            return;
        }
        if before == LeaseState::Overdue {
            self.plan(Step::RenewGrace);
        } else {
            self.stop_after_loss(now);
        }
        if self.policy.on_lost == OnLost::Term {
            // A stopped process handles no SIGTERM before it continues.
            self.plan(Step::Send(Signal::CONT, Scope::All));
        }
    }

    fn on_parent_death(&mut self, now: Duration) {
        self.parent = Parent::Dead;
        if let Some(expiry) = self.expiry() {
            // Nothing renews the lease, so the grace time must end before it does.
            self.kill_by(expiry.saturating_sub(KILL_MARGIN));
            self.outputs.push(Output::Notice(Notice::HolderDied));
        }
        if self.has_work() {
            self.on_lost(now);
        }
    }

    fn stop_after_loss(&mut self, now: Duration) {
        self.outputs.push(Output::EndListener);
        if self.policy.on_lost == OnLost::Kill {
            return self.kill_by(now);
        }
        self.plan(Step::Send(Signal::TERM, Scope::All));
        self.kill_by(now.saturating_add(self.policy.grace));
    }

    fn on_command_end(&mut self, status: Status, now: Duration) {
        // A command that another signal has killed, such as SIGSEGV, has crashed and not stopped.
        let is_soon = self.is_reloading(now) && matches!(status, Status::Exited(_));
        (self.end, self.work.command) = (Some((status, now)), None);
        // A script whose step has died of a signal exits with the code for that signal.
        let is_cause = |reload: &Sent| {
            is_soon || status.code() == Code::from_signal(reload.delivery.signal.as_raw())
        };
        let reload = self.reload.take().filter(is_cause);
        self.stop = self.stop.take().or(reload);
        if let Status::Killed(number) = status
            && let Some(signal) = Signal::from_named_raw(number).filter(|_| ends_by_default(number))
        {
            self.note_stop_from_elsewhere(
                signal,
                if self.policy.signal_all {
                    Scope::All
                } else {
                    Scope::Program
                },
                now,
            );
        }
        self.outputs.push(Output::Report(Report::Ended(status)));
    }

    /// Notes a signal that has not come through this program. Its sender has decided about the group of the command.
    fn note_stop_from_elsewhere(&mut self, signal: Signal, scope: Scope, now: Duration) {
        self.stop.get_or_insert_with(|| Sent {
            delivery: Delivery::new(signal, scope).without_group(&self.work),
            at: now,
        });
    }

    fn plan(&mut self, step: Step) {
        if let Step::Send(signal, _) | Step::SendTyped(signal) = step {
            self.note_signal(signal);
        }
        // The system merges pending signals too. The later place counts, as for SIGCONT after SIGTSTP.
        self.steps.retain(|planned| *planned != step);
        self.steps.push(step);
    }

    fn note_signal(&mut self, signal: Signal) {
        if !self.signals.contains(&signal) {
            self.signals.push(signal);
        }
    }

    fn take(&mut self, step: Step, now: Duration) {
        match step {
            Step::Send(signal, scope) => {
                self.send(Delivery::new(signal, scope), signal != Signal::CONT, now)
            }
            Step::SendTyped(signal) => {
                self.send(
                    Delivery::new(signal, Scope::All).without_group(&self.work),
                    false,
                    now,
                );
            }
            Step::RenewGrace if matches!(self.kill, Kill::At(_)) && self.work.is_suspended() => {
                self.kill = Kill::At(now.saturating_add(self.policy.grace));
            }
            Step::RenewGrace => {}
            Step::ReportDeath(signal) => {
                let left = self.work.names().filter(|_| !self.has_work());
                self.outputs
                    .push(Output::Notice(Notice::CommandKilled { signal, left }));
            }
        }
    }

    fn send(&mut self, mut delivery: Delivery, is_reported: bool, now: Duration) {
        let (signal, targets) = (delivery.signal, delivery.begin(&mut self.work));
        let is_reported = is_reported && !self.work.is_out_of_reach();
        self.outputs
            .extend(signal_outputs(&mut delivery, targets, is_reported));
        let (may_end, sent) = (
            ends_by_default(signal.as_raw()),
            Some(Sent { delivery, at: now }),
        );
        if signal == Signal::KILL
            || STOPS.contains(&signal)
            || (may_end && self.end.is_some() && self.stop.is_none())
        {
            self.stop = sent;
        } else if may_end {
            self.reload = sent;
        }
        if may_end {
            self.looks.restart(now);
        }
    }

    /// Sends the last signals to what their receivers have left.
    fn follow_up(&mut self, now: Duration) {
        let is_reloading = self.is_reloading(now);
        for Sent { delivery, at } in self
            .stop
            .iter_mut()
            .chain(self.reload.as_mut().filter(|_| is_reloading))
        {
            let targets = delivery.follow_up(&mut self.work, now >= *at + WRAPPER_DELAY);
            self.outputs
                .extend(signal_outputs(delivery, targets, false));
        }
    }

    /// Plans SIGKILL, unless it is planned for an earlier time.
    fn kill_by(&mut self, time: Duration) {
        self.kill = match self.kill {
            Kill::NotPlanned => Kill::At(time),
            Kill::At(planned) => Kill::At(planned.min(time)),
            begun => begun,
        };
        self.looks.look_by(time);
    }

    fn kill_if_due(&mut self, now: Duration) {
        // A job that Ctrl-Z has stopped does no harm, and gets its grace time when it continues.
        let is_spared = self.lease == LeaseState::Overdue
            && self.policy.on_lost == OnLost::Term
            && self.work.is_suspended();
        let (since, is_first) = match self.kill {
            Kill::At(time) if now < time => return self.looks.look_by(time),
            Kill::At(_) if !is_spared => (now, true),
            Kill::Since(time) => (time, false),
            _ => return,
        };
        self.kill = Kill::Since(since);
        self.note_signal(Signal::KILL);
        self.send(Delivery::new(Signal::KILL, Scope::All), is_first, now);
        // While the lease is valid, it is kept for processes that survive SIGKILL.
        let limit = if self.work.is_out_of_reach() {
            PROTECTED_TIMEOUT
        } else {
            KILL_TIMEOUT
        };
        if !self.has_lease() && now >= since + limit && !self.work.has_ended() {
            self.kill = Kill::GivenUp;
            self.outputs.push(Output::Notice(Notice::NotStopped(
                self.work.names_with_group(),
            )));
        }
    }

    /// Returns when the work is to be stopped unless the lease is renewed.
    fn expiry(&self) -> Option<Duration> {
        match self.lease {
            LeaseState::ValidUntil(time)
                if self.policy.on_lost != OnLost::Warn && self.has_work() =>
            {
                Some(time)
            }
            _ => None,
        }
    }

    /// Returns false if the command has ended by itself. What it has left then is no work.
    fn has_work(&self) -> bool {
        let may_stop =
            |step: &Step| matches!(step, Step::Send(signal, _) if ends_by_default(signal.as_raw()));
        self.end.is_none()
            || self.stop.is_some()
            || self.kill != Kill::NotPlanned
            || self.steps.iter().any(may_stop)
    }

    const fn has_lease(&self) -> bool {
        matches!(self.lease, LeaseState::ValidUntil(_))
    }

    /// Returns whether the work may still be stopping after a signal such as SIGHUP. If it outlives the grace time, it has
    /// taken the signal for a reload.
    fn is_reloading(&self, now: Duration) -> bool {
        let span = self.policy.grace.max(MIN_RELOAD_TIME);
        self.reload
            .as_ref()
            .is_some_and(|reload| now < reload.at.saturating_add(span))
    }
}

fn signal_outputs(
    delivery: &mut Delivery,
    targets: Vec<Target>,
    is_reported: bool,
) -> impl Iterator<Item = Output> {
    let signal = (!targets.is_empty()).then_some(Output::Signal {
        signal: delivery.signal,
        targets,
        is_reported,
    });
    // A shell continues and resizes a job without a word about processes of other users.
    let protected = delivery
        .protected
        .take()
        .filter(|_| ![Signal::CONT, Signal::WINCH].contains(&delivery.signal));
    signal
        .into_iter()
        .chain(protected.map(|names| Output::Notice(Notice::NoPermission(names))))
}

/// How long a wrapper has to forward a signal to its script, before the commands of the script get it.
const WRAPPER_DELAY: Duration = Duration::from_millis(200);

/// How long a command must outlive SIGHUP to count as reloaded, however short the grace time is.
const MIN_RELOAD_TIME: Duration = Duration::from_secs(1);

/// How long the work may outlive the command before a message says why this program still runs.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// How long before the end of a lease that nothing renews the work gets SIGKILL.
const KILL_MARGIN: Duration = Duration::from_millis(200);

/// How long to wait after SIGKILL for a process that did not get it. It may end with its wrapper.
const PROTECTED_TIMEOUT: Duration = Duration::from_millis(100);

/// How long to wait for any other process after SIGKILL. One that waits for a disk or a file server ends only after that.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
