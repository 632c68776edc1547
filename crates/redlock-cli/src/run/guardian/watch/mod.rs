//! The loop of the guardian: follows orders, waits for children, and stops the work if `redlock run` cannot.

mod key_listener;
mod notices;
mod schedule;

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, getpgid, kill_process, wait};
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::SignalOnly;

use key_listener::KeyListener;
use notices::Notices;
use schedule::Schedule;

use super::clock::now;
use super::messages::{Frame, Order, Report, Status};
use crate::args::OnLost;
use crate::run::process::interrupt::TYPED;
use crate::run::process::signals::{self, ends_by_default, terminates};
use crate::run::process::terminal::Terminal;
use crate::run::work::Work;

/// The state of the guardian. All times are those of the shared clock.
pub(super) struct Watch {
    on_lost: OnLost,
    grace: Duration,
    command: Pid,
    work: Work,
    listener: Option<KeyListener>,
    /// `None` when `redlock run` has died.
    orders: Option<File>,
    reports: File,
    signals: SignalDelivery<UnixStream, SignalOnly>,
    notices: Notices,
    looks: Schedule,
    lease: LeaseState,
    /// How and when the command has ended.
    end: Option<(Status, Duration)>,
    /// Whether `redlock run` has sent [`Order::Finish`].
    may_finish: bool,
    /// The signals that the command has got from this program or from the terminal.
    sent: Vec<Signal>,
    /// Whether the work has been told to stop. From then on it is waited for, and no process becomes a daemon.
    is_stopping: bool,
    kill_at: Option<Duration>,
    killed_at: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaseState {
    ValidUntil(Duration),
    /// That time has passed without a word from `redlock run`, which may be frozen or suspended.
    Overdue,
    /// It is lost, or `redlock run` has died.
    Lost,
}

impl Watch {
    /// Starts to receive signals, and reports that the command has started. This process must have only one thread.
    pub(super) fn new(
        on_lost: OnLost,
        grace: Duration,
        command: Pid,
        terminal: Option<&Terminal>,
        orders: File,
        reports: File,
    ) -> io::Result<Self> {
        let listener = terminal.map(|terminal| KeyListener::start(command, terminal)).transpose()?;
        let (read, write) = UnixStream::pair()?;
        let numbers = signals::forwarded_numbers().chain([Signal::CHILD.as_raw()]);
        let watch = Self {
            on_lost,
            grace,
            command,
            work: Work::new(command),
            listener,
            orders: Some(orders),
            reports,
            signals: SignalDelivery::with_pipe(read, write, SignalOnly, numbers)?,
            notices: Notices::default(),
            looks: Schedule::new(now()),
            lease: LeaseState::ValidUntil(Duration::MAX),
            end: None,
            may_finish: false,
            sent: Vec::new(),
            is_stopping: false,
            kill_at: None,
            killed_at: None,
        };
        watch.report(Report::Started(command));
        Ok(watch)
    }

    /// Returns when the lease may be released, or nothing more can be done.
    pub(super) fn run(mut self) -> io::Result<()> {
        let mut has_keys = false;
        loop {
            // Read before the orders, so that a pause of this process does not make a renewed lease look expired.
            let time = now();
            for signal in self.signals.pending().filter_map(Signal::from_named_raw) {
                if signal != Signal::CHILD {
                    self.report(Report::Received(signal));
                }
            }
            if has_keys {
                self.handle_keys();
            }
            self.wait_for_children();
            self.follow_orders();
            if self.deadline().is_some_and(|deadline| time >= deadline) {
                self.lease = LeaseState::Overdue;
                self.report(Report::Expired);
                self.stop_after_loss();
            }
            if time >= self.looks.next {
                self.look();
            }
            if self.is_finished() {
                break;
            }
            has_keys = self.sleep()?;
        }
        self.end_listener();
        self.notices.flush();
        Ok(())
    }

    /// Returns when the work is to be stopped unless the lease is renewed.
    fn deadline(&self) -> Option<Duration> {
        match self.lease {
            LeaseState::ValidUntil(time) if self.on_lost != OnLost::Warn && self.has_work() => Some(time),
            _ => None,
        }
    }

    /// Returns false if the command has ended by itself. What it has left then is no work.
    const fn has_work(&self) -> bool {
        self.end.is_none() || self.is_stopping
    }

    /// Waits for an event or for the next time that matters. Returns whether the key listener has something.
    fn sleep(&self) -> io::Result<bool> {
        let until = self.deadline().map_or(self.looks.next, |deadline| deadline.min(self.looks.next));
        let timeout = Timespec::try_from(until.saturating_sub(now())).map_err(io::Error::other)?;
        let sources = [
            self.listener.as_ref().map(KeyListener::as_fd),
            self.orders.as_ref().map(File::as_fd),
            Some(self.signals.get_read().as_fd()),
        ];
        let mut sources: Vec<_> = sources
            .into_iter()
            .flatten()
            .map(|source| PollFd::from_borrowed_fd(source, PollFlags::IN))
            .collect();
        match poll(&mut sources, Some(&timeout)) {
            Ok(_) | Err(Errno::INTR) => Ok(self.listener.is_some() && !sources[0].revents().is_empty()),
            Err(error) => Err(error.into()),
        }
    }

    fn follow_orders(&mut self) {
        while let Some(orders) = &mut self.orders {
            let mut frame = Frame::default();
            match orders.read_exact(&mut frame).map(|()| Order::decode(frame)) {
                Ok(Some(order)) => self.follow(order),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Ok(None) | Err(_) => self.on_parent_death(),
            }
        }
    }

    fn follow(&mut self, order: Order) {
        match order {
            Order::ValidUntil(time) => {
                if let LeaseState::ValidUntil(until) = &mut self.lease {
                    *until = time;
                }
            }
            Order::Forward(signal) if terminates(signal.as_raw()) => self.signal_work(signal),
            // Such a signal has a meaning that only the command knows. It could kill the programs that the command runs.
            Order::Forward(signal) => {
                self.note_sent(signal);
                self.work.signal_group(signal);
            }
            Order::Lost => self.on_lost(),
            Order::Kill => self.kill(),
            Order::Finish => {
                self.may_finish = true;
                self.report_death();
                if self.sent.iter().any(|signal| ends_by_default(signal.as_raw())) {
                    self.begin_stop();
                    self.work.refresh();
                }
            }
        }
    }

    fn on_lost(&mut self) {
        let before = std::mem::replace(&mut self.lease, LeaseState::Lost);
        if before == LeaseState::Lost || self.on_lost == OnLost::Warn {
            return;
        }
        if before != LeaseState::Overdue {
            self.stop_after_loss();
        } else if self.work.is_suspended() {
            self.plan_kill(now().saturating_add(self.grace));
        }
        // A stopped process handles no SIGTERM before it continues.
        self.work.signal(Signal::CONT);
    }

    fn on_parent_death(&mut self) {
        self.orders = None;
        if self.on_lost == OnLost::Warn || !self.has_work() {
            return;
        }
        let deadline = self.deadline();
        self.on_lost();
        if let Some(deadline) = deadline {
            // Nothing renews the lease, so the grace time must end before it does.
            self.plan_kill(deadline.saturating_sub(KILL_MARGIN).min(self.kill_at.unwrap_or(Duration::MAX)));
            self.notices.holder_has_died();
        }
    }

    fn stop_after_loss(&mut self) {
        if self.on_lost == OnLost::Kill {
            return self.kill();
        }
        self.signal_work(Signal::TERM);
        self.end_listener();
        self.plan_kill(now().saturating_add(self.grace));
    }

    fn plan_kill(&mut self, time: Duration) {
        self.kill_at = Some(time);
        self.looks.look_by(time);
    }

    fn kill(&mut self) {
        self.signal_work(Signal::KILL);
        if self.killed_at.is_none() {
            self.killed_at = Some(now());
            self.report(Report::Killing);
        }
    }

    fn signal_work(&mut self, signal: Signal) {
        self.begin_stop();
        self.note_sent(signal);
        self.work.refresh();
        self.notices.name_protected(&self.work);
        self.work.signal(signal);
        if TYPED.contains(&signal) {
            // The listener has got it too, and takes it for a key.
            self.listener.as_mut().and_then(KeyListener::query);
        }
    }

    fn note_sent(&mut self, signal: Signal) {
        if !self.sent.contains(&signal) {
            self.sent.push(signal);
        }
    }

    /// Settles which processes are daemons, before the work gets its first signal.
    fn begin_stop(&mut self) {
        self.note_daemons();
        self.is_stopping = true;
        self.looks.look_soon();
    }

    fn note_daemons(&mut self) {
        if self.is_stopping {
            return;
        }
        let (end, descendants) = (self.end, self.work.descendants());
        // A signal from elsewhere may have come meanwhile, and have made orphans of processes of the work.
        self.handle_keys();
        self.wait_for_children();
        if !self.is_stopping && self.end == end {
            self.work.note_daemons(descendants);
        }
    }

    fn handle_keys(&mut self) {
        let Some(listener) = &mut self.listener else { return };
        let Some(signals) = listener.query() else { return self.end_listener() };
        for signal in signals {
            self.is_stopping = true;
            self.note_sent(signal);
            self.report(Report::Typed(signal));
            self.work.refresh();
            self.work.signal_other_groups(signal);
        }
    }

    fn end_listener(&mut self) {
        if let Some(listener) = self.listener.take() {
            listener.end();
        }
    }

    fn wait_for_children(&mut self) {
        // The limit leaves time for orders and the deadline beside work that keeps forking.
        for _ in 0..MAX_WAITS {
            let Ok(Some((child, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) else { return };
            let is_command = child == self.command && self.end.is_none();
            let is_listener = self.listener.as_ref().is_some_and(|listener| listener.pid() == child);
            match Status::of(status) {
                Some(status) if is_command => self.on_command_end(status),
                Some(_) if is_listener => self.listener = None,
                Some(_) => {}
                None if is_listener => drop(kill_process(child, Signal::CONT)),
                None if is_command || (self.end.is_some() && getpgid(Some(child)) == Ok(self.command)) => {
                    let signal = status.stopping_signal().and_then(Signal::from_named_raw);
                    signal.into_iter().for_each(|signal| self.report(Report::Stopped(signal)));
                }
                None => {}
            }
            self.work.check_group();
            if self.is_stopping {
                self.looks.look_soon();
            }
        }
        self.looks.look_soon();
    }

    fn on_command_end(&mut self, status: Status) {
        self.end = Some((status, now()));
        self.handle_keys();
        self.end_listener();
        if let Status::Killed(number) = status
            && let Some(signal) = Signal::from_named_raw(number).filter(|_| ends_by_default(number))
        {
            self.is_stopping = true;
            self.work.note_fatal_signal(signal);
        }
        self.report(Report::Ended(status));
        if self.is_stopping {
            self.work.refresh();
        }
    }

    /// Prints a line if a signal from elsewhere has killed the command. Cron mails output, and not the exit code.
    fn report_death(&mut self) {
        let Some((Status::Killed(number), _)) = self.end else { return };
        if self.sent.iter().any(|signal| signal.as_raw() == number) {
            return;
        }
        self.work.refresh();
        let left = self.work.names().filter(|_| !self.is_stopping);
        self.notices.command_was_killed(number, left);
    }

    /// Reads the processes, and does what is due.
    fn look(&mut self) {
        let started = now();
        if self.end.is_none() {
            self.note_daemons();
        }
        if self.is_stopping {
            self.work.refresh();
            // A job that Ctrl-Z has stopped does no harm, and gets its grace time when it continues.
            let is_spared = self.lease == LeaseState::Overdue && self.work.is_suspended();
            if self.killed_at.is_some() || (self.kill_at.is_some_and(|time| started >= time) && !is_spared) {
                self.kill();
            } else if self.end.is_some() {
                self.work.signal_missed_orphans();
            }
            if self.has_lease() && self.end.is_some_and(|(_, time)| now() >= time + REPORT_DELAY) {
                self.notices.explain_wait(&self.work);
            }
        }
        let is_ending = self.end.is_some() || self.kill_at.is_some() || self.killed_at.is_some();
        self.looks.note_look(now(), self.work.size(), is_ending || self.listener.is_some());
        self.kill_at.filter(|&time| time > started).into_iter().for_each(|time| self.looks.look_by(time));
    }

    const fn has_lease(&self) -> bool {
        matches!(self.lease, LeaseState::ValidUntil(_))
    }

    /// Returns whether the guardian can exit. If the work outlives it after a loss, says so.
    fn is_finished(&self) -> bool {
        let is_alone = self.orders.is_none();
        if is_alone && (self.on_lost == OnLost::Warn || !self.has_work()) {
            return true;
        }
        if self.end.is_some() && (!self.is_stopping || self.work.has_ended()) {
            return self.may_finish || is_alone;
        }
        // While the lease is valid, it is kept for processes that survive SIGKILL.
        let Some(killed_at) = self.killed_at.filter(|_| !self.has_lease()) else { return false };
        let limit = if self.work.is_out_of_reach() { PROTECTED_TIMEOUT } else { KILL_TIMEOUT };
        let gives_up = self.looks.last >= killed_at + limit;
        if gives_up {
            self.notices.could_not_stop(&self.work);
        }
        gives_up
    }

    fn report(&self, report: Report) {
        // Fails if `redlock run` has died, which the other pipe shows too.
        let _ = (&self.reports).write_all(&report.encode());
    }
}

/// How many children are waited for in one round.
const MAX_WAITS: usize = 4096;

/// How long the work may outlive the command before a message says why this program still runs.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// How long before the end of a lease that nothing renews the work gets SIGKILL.
const KILL_MARGIN: Duration = Duration::from_millis(200);

/// How long to wait after SIGKILL for a process that did not get it. It may end with its wrapper.
const PROTECTED_TIMEOUT: Duration = Duration::from_millis(100);

/// How long to wait for any other process after SIGKILL. One that waits for a disk or a file server ends only after that.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
