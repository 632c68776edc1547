//! The loop of the guardian: collects the inputs of its [machine](super::machine), and carries out
//! the outputs.
//!
//! The *work* is the command with its descendants, except detached daemons. A *table* is one
//! reading of its processes. A *key* is a Ctrl-C or Ctrl-\ that the terminal has sent to the
//! command.
//!
//! The *guardian* is this process, which gets *orders* from `redlock run` and sends it *reports*.
//! The *listener* is its child in the command's group, which tells it of keys.

mod key_listener;
mod notices;

use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus, getpgid, kill_process, wait,
    waitid,
};
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::SignalOnly;

use key_listener::KeyListener;
use notices::Notices;

use super::clock::now;
use super::machine::Machine;
use super::machine::events::{Input, Output, Policy};
use super::messages::{Frame, Order, Report, Status};
use super::start::setsid::{self, Setsid};
use crate::run::process::interrupt::TYPED;
use crate::run::process::signals;
use crate::run::process::terminal::Terminal;
use crate::run::process::zombies::adopt_orphans;
use crate::run::work::Target;
use crate::run::work::system::System;
use crate::run::work::system::open_pipes::OpenPipes;
use crate::run::work::table::{Detail, Table};

/// The machine, and the descriptors and children from which its inputs come.
pub(super) struct Watch {
    machine: Machine,
    system: System,
    /// `None` when it has ended.
    command: Option<Pid>,
    group: Pid,
    setsid: Setsid,
    listener: Option<KeyListener>,
    /// `None` when `redlock run` has died.
    orders: Option<PipeReader>,
    reports: PipeWriter,
    signals: SignalDelivery<UnixStream, SignalOnly>,
    notices: Notices,
}

impl Watch {
    /// Starts to receive signals and orphans, and reports that the command has started. This
    /// process must have only one thread.
    pub(super) fn new(
        policy: Policy,
        command: Pid,
        setsid: Setsid,
        terminal: Option<&Terminal>,
        orders: PipeReader,
        reports: PipeWriter,
    ) -> io::Result<Self> {
        let listener = terminal
            .map(|terminal| KeyListener::start(command, terminal))
            .transpose()?;
        let (read, write) = UnixStream::pair()?;
        let watch = Self {
            machine: Machine::new(policy, command.as_raw_pid(), listener.is_some(), now()),
            system: System::new(command, adopt_orphans()),
            command: Some(command),
            group: command,
            setsid,
            listener,
            orders: Some(orders),
            reports,
            signals: SignalDelivery::with_pipe(
                read,
                write,
                SignalOnly,
                signals::received_numbers(),
            )?,
            notices: Notices::default(),
        };

        signals::unblock_received();
        watch.report(Report::Started(command));
        Ok(watch)
    }

    /// Runs the machine until the lease may be released, or nothing more can be done.
    pub(super) fn run(mut self) -> io::Result<()> {
        let mut has_keys = false;
        loop {
            // The time is read before the orders, so that a pause of this process does not make a
            // renewed lease look expired.
            let time = now();
            if has_keys {
                self.read_keys();
            }
            self.wait_for_children();
            self.read_orders();
            self.read_signals();

            if let Some(detail) = self.machine.tick(time) {
                let table = self.read_table(detail);
                // The machine must know of each signal and exit that has shaped this table.
                self.read_signals();
                self.read_keys();
                self.wait_for_children();
                self.machine.on_table(table, now());
            }

            for output in self.machine.take_outputs() {
                self.carry_out(output);
            }

            if self.machine.is_finished() {
                break;
            }
            has_keys = self.sleep()?;
        }

        self.end_listener();
        if let Some(notice) = self.machine.last_notice() {
            self.notices.print(notice);
        }
        self.notices.flush();
        Ok(())
    }

    /// Makes the system calls for one output of the machine.
    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Signal {
                signal,
                targets,
                is_reported,
            } => {
                let is_accepted = self.send(signal, &targets);
                if is_accepted && is_reported {
                    self.report(Report::Sent(signal));
                }

                if TYPED.contains(&signal) {
                    // The listener may have got our SIGINT or SIGQUIT too, and would report it as a
                    // key. So fetch what it has, and discard that.
                    self.listener.as_mut().and_then(KeyListener::query);
                }
            }
            Output::Report(report) => self.report(report),
            Output::Notice(notice) => self.notices.print(notice),
            Output::EndListener => self.end_listener(),
        }
    }

    /// Sends a signal, and keeps the pipes of its targets open until all of them have it.
    /// Returns whether any has got it.
    fn send(&self, signal: Signal, targets: &[Target]) -> bool {
        // Opening a named pipe can block on a file server, and nothing may delay SIGKILL.
        let may_block = !self.machine.plans_kill();
        let may_end_producer = signals::ends_by_default(signal);
        let _open_pipes = (may_block && may_end_producer).then(|| OpenPipes::of(targets));

        self.system.send(signal, targets)
    }

    /// Waits for an event or for the deadline of the machine. Returns whether the key listener has
    /// something.
    fn sleep(&self) -> io::Result<bool> {
        let timeout = Timespec::try_from(self.machine.deadline().saturating_sub(now()))
            .map_err(io::Error::other)?;
        let sources = [
            self.listener.as_ref().map(KeyListener::as_fd),
            self.orders.as_ref().map(PipeReader::as_fd),
            Some(self.signals.get_read().as_fd()),
        ];
        let mut sources: Vec<_> = sources
            .into_iter()
            .flatten()
            .map(|source| PollFd::from_borrowed_fd(source, PollFlags::IN))
            .collect();

        match poll(&mut sources, Some(&timeout)) {
            Ok(_) | Err(Errno::INTR) => {
                Ok(self.listener.is_some() && !sources[0].revents().is_empty())
            }
            Err(error) => Err(error.into()),
        }
    }

    fn read_table(&mut self, detail: Detail) -> Table {
        let mut table = self.system.read(detail);
        let listener = self
            .listener
            .as_ref()
            .map(|listener| listener.pid().as_raw_pid());
        table
            .processes
            .retain(|process| Some(process.pid) != listener);
        table
    }

    fn read_signals(&mut self) {
        for signal in self.signals.pending().filter_map(Signal::from_named_raw) {
            if signal != Signal::CHILD {
                self.machine.handle(Input::Received(signal), now());
            }
        }
    }

    fn read_orders(&mut self) {
        while let Some(orders) = &mut self.orders {
            let mut frame = Frame::default();
            match orders.read_exact(&mut frame).map(|()| Order::decode(frame)) {
                Ok(Some(order)) => self.machine.handle(Input::Order(order), now()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // The pipe is closed or its data is invalid, so no renewal can arrive any more.
                Ok(None) | Err(_) => {
                    self.orders = None;
                    self.machine.handle(Input::ParentDied, now());
                }
            }
        }
    }

    fn read_keys(&mut self) {
        let Some(listener) = &mut self.listener else {
            return;
        };
        let Some(signals) = listener.query() else {
            return self.end_listener();
        };
        for signal in signals {
            self.machine.handle(Input::Typed(signal), now());
        }
    }

    fn end_listener(&mut self) {
        if let Some(listener) = self.listener.take() {
            listener.end();
            self.system.check_group();
        }
    }

    /// Reaps the children that have ended, and tells the machine of these and of stopped ones.
    fn wait_for_children(&mut self) {
        let peek = WaitIdOptions::EXITED
            | WaitIdOptions::STOPPED
            | WaitIdOptions::NOHANG
            | WaitIdOptions::NOWAIT;

        // The limit leaves time for orders and the deadline beside work that keeps forking.
        for _ in 0..MAX_WAITS {
            if matches!(waitid(WaitId::All, peek), Ok(None)) {
                return;
            }

            // `on_command_end` needs the name of the command, which cannot be read after `wait` has
            // reaped it. That is why the call above only peeks.
            let name = self.command.and_then(|command| self.system.name(command));
            let Ok(Some((child, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED)
            else {
                return;
            };

            let is_command = Some(child) == self.command;
            let is_listener = self
                .listener
                .as_ref()
                .is_some_and(|listener| listener.pid() == child);
            // `Some` is a child that has ended, and `None` one that was stopped.
            match Status::of(status) {
                Some(status) if is_command => self.on_command_end(status, name.as_deref()),
                Some(_) if is_listener => self.listener = None,
                // An adopted orphan only has to be reaped.
                Some(_) => {}
                // A stopped listener would not reply to queries.
                None if is_listener => drop(kill_process(child, Signal::CONT)),
                None => self.on_child_stopped(child, status),
            }

            // If the command's group has ended with this child, forget its id, which may be reused.
            self.system.check_group();
            self.machine.handle(Input::ChildChanged, now());
        }
    }

    /// Reports that the command is stopped, or after its end another process of its group.
    fn on_child_stopped(&self, child: Pid, status: WaitStatus) {
        let is_reported = match self.command {
            Some(command) => child == command,
            None => getpgid(Some(child)) == Ok(self.group),
        };

        if is_reported
            && let Some(signal) = status.stopping_signal().and_then(Signal::from_named_raw)
        {
            self.report(Report::Stopped(signal));
        }
    }

    /// Tells the machine that the command has ended, unless it was `setsid` and goes on as its
    /// child.
    fn on_command_end(&mut self, status: Status, name: Option<&str>) {
        if self.setsid.has_forked(name, status)
            && let Some(child) = setsid::child(&self.read_table(Detail::Tree))
        {
            self.command = Some(child);
            self.machine
                .handle(Input::CommandReplaced(child.as_raw_pid()), now());
            return;
        }

        // A key may have ended the command, so the machine must learn of keys first. Then the
        // listener must end, because it keeps the command's group in existence.
        self.command = None;
        self.read_keys();
        self.end_listener();
        self.machine.handle(Input::CommandEnded(status), now());
    }

    fn report(&self, report: Report) {
        // Fails if `redlock run` has died, which the other pipe shows too.
        let _ = (&self.reports).write_all(&report.encode());
    }
}

/// How many children are waited for in one round.
const MAX_WAITS: usize = 4096;
