//! The guardian as `redlock run` sees it: starts it, sends it orders and receives its reports.
//!
//! The *guardian* is the helper process that starts and signals the command. The *work* is the
//! command with its descendants, except detached daemons.

use std::io::{self, IsTerminal as _, PipeWriter, Write as _};
use std::process::Command;
use std::time::Duration;

use redlock_tokio::Lease;
use rustix::io::ioctl_fionbio;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait};
use tokio::net::unix::pipe;
use tokio::signal::unix::{self, SignalKind};
use tokio::time::sleep;

use super::clock;
use super::machine::events::{Forwarding, Policy};
use super::messages::{Frame, Order, Report, Status};
use super::start::{Settings, pipes};
use crate::args::RunArgs;
use crate::run::process::signals::InheritedMask;
use crate::run::process::zombies::adopt_orphans;
use crate::run::timing::Margins;
use crate::run::work::delivery::Delivery;
use crate::run::work::system::System;
use crate::run::work::table::Detail;
use crate::run::work::{Scope, Work};
use crate::{nodes, parent_leases};

/// The running guardian. If this is dropped, the guardian stops the work.
pub(crate) struct Guardian {
    pid: Pid,
    orders: PipeWriter,
    /// `None` when all reports have been read.
    reports: Option<pipe::Receiver>,
    sigchld: unix::Signal,
    status: Option<Status>,
}

/// What has happened at the guardian.
pub(crate) enum Event {
    Report(Report),
    /// The guardian has ended, and all its reports have been received.
    Gone(Status),
}

impl Guardian {
    /// Starts the guardian, which starts the command. Both get the variables of the lease.
    /// `foreground` moves the command into the foreground of the terminal. `mask` has the signals
    /// that were blocked when this program was started.
    pub(crate) fn start(
        args: &RunArgs,
        margins: Margins,
        lease: &Lease,
        foreground: bool,
        mask: &InheritedMask,
    ) -> io::Result<Self> {
        // Before the process starts, so that no SIGCHLD is missed.
        let sigchld = unix::signal(SignalKind::child())?;

        let (their_orders, mut orders) = io::pipe()?;
        // If the guardian stops reading, `send` must not block the runtime that renews the lease.
        let non_blocking = true;
        ioctl_fionbio(&orders, non_blocking)?;
        // The first orders wait in the pipe, so the guardian knows the end of the lease from its
        // start.
        orders.write_all(&valid_until(lease).encode())?;
        if let Some(limit) = args.max_hold {
            let end = clock::now().saturating_add(limit);
            orders.write_all(&Order::HoldUntil(end).encode())?;
        }

        let (reports, their_reports) = io::pipe()?;
        let reports = Some(pipe::Receiver::from_owned_fd(reports.into())?);

        let settings = Settings {
            parent: getpid(),
            policy: policy(args, margins),
            foreground,
        };
        let mut command = settings.command(&args.command)?;
        // The guardian receives both pipes and the real standard input through a socket.
        command.stdin(pipes::send(their_orders, their_reports)?);
        set_environment(lease, &mut command);

        // If the guardian is killed, its children become ours, so that we can find and kill them.
        adopt_orphans();
        Ok(Self {
            pid: Pid::from_child(&mask.spawn(&mut command)?),
            orders,
            reports,
            sigchld,
            status: None,
        })
    }

    pub(crate) fn send(&self, order: Order) {
        self.send_together(&[order]);
    }

    /// Sends orders in one write, so that the guardian knows all of them before it acts.
    pub(crate) fn send_together(&self, orders: &[Order]) {
        let frames: Vec<_> = orders.iter().flat_map(|order| order.encode()).collect();
        // Fails if the guardian has ended, which `recv` reports.
        let _ = (&self.orders).write_all(&frames);
    }

    /// Tells the guardian for how long the lease is valid.
    pub(crate) fn send_validity(&self, lease: &Lease) {
        // If the lease was lost just after its renewal, no validity is left. The guardian would
        // take that for the expiry, and skip the grace time.
        if lease.is_valid() {
            self.send(valid_until(lease));
        }
    }

    /// Waits for the next event. Dropping the future loses none.
    pub(crate) async fn recv(&mut self) -> io::Result<Event> {
        loop {
            self.reap_children();
            // When the pipe has closed, only the exit of the guardian is left to wait for.
            let Some(reports) = &self.reports else {
                match self.status {
                    Some(status) => return Ok(Event::Gone(status)),
                    None => drop(self.sigchld.recv().await),
                }
                continue;
            };

            tokio::select! {
                ready = reports.readable() => ready?,
                _ = self.sigchld.recv() => continue,
            }

            // A frame is so short that a pipe passes it on in one piece.
            let mut frame = Frame::default();
            match reports.try_read(&mut frame) {
                Ok(0) => self.reports = None,
                Ok(_) => {
                    return Report::decode(frame)
                        .map(Event::Report)
                        .ok_or_else(|| io::ErrorKind::InvalidData.into());
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Reaps all children that have ended, without blocking. Process 1 of a container has others
    /// besides the guardian.
    fn reap_children(&mut self) {
        while let Ok(Some((child, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            if child == self.pid && self.status.is_none() {
                self.status = Status::of(status);
                if self.status.is_none() {
                    // The guardian has not ended, but was stopped, as by SIGSTOP. Continue it,
                    // because it could not end the work otherwise.
                    let _ = kill_process(child, Signal::CONT);
                }
            }
        }
    }

    /// Kills the work after the guardian has died, and waits for it while the lease is valid.
    /// Returns the names of the processes that are left.
    ///
    /// Only the guardian knew which orphans belong to the work, so they are left alone unless they
    /// are in `group`.
    pub(crate) async fn kill_abandoned_work(&mut self, group: Pid, lease: &Lease) -> Vec<String> {
        // `start` has asked for this already. The call is repeated to learn whether it works here.
        let adopts_orphans = adopt_orphans();
        let mut system = System::new(group, adopts_orphans);
        let mut work = Work::new(group.as_raw_pid());
        // `note_daemons` updates the processes of the work, and takes the orphans for daemons.
        work.note_daemons(system.read(Detail::Complete));

        loop {
            // The work may fork meanwhile, so kill and read the processes again, until none is left
            // that we have the permission to signal.
            let batch = Delivery::new(Signal::KILL, Scope::All).begin(&mut work, clock::now());
            system.send(Signal::KILL, &batch.targets);

            sleep(CHECK_INTERVAL).await;
            self.reap_children();
            work.note_daemons(system.read(Detail::Complete));

            if work.has_ended() || work.is_out_of_reach() || !lease.is_valid() {
                return [work.names(), work.daemon_names()]
                    .into_iter()
                    .flatten()
                    .collect();
            }
        }
    }
}

/// Returns the options that tell the guardian how to stop the work.
fn policy(args: &RunArgs, margins: Margins) -> Policy {
    let forwarding = if args.signal_main {
        Forwarding::Main
    } else if args.signal_all {
        Forwarding::All
    } else {
        Forwarding::Default
    };

    Policy {
        on_lost: args.on_lost,
        grace: args.grace,
        margins,
        forwarding,
        is_watched: args.lease.verbose || io::stderr().is_terminal(),
    }
}

fn set_environment(lease: &Lease, command: &mut Command) {
    command.env("REDLOCK_RESOURCE", lease.resources().join("\n"));
    parent_leases::set_environment(lease.token().to_hex().as_str(), command);
    match lease.fencing_token() {
        Some(token) => command.env(FENCING_TOKEN, token.to_string()),
        // A token that redlock itself inherited belongs to another lease.
        None => command.env_remove(FENCING_TOKEN),
    };
    nodes::remove_passwords(command);
}

fn valid_until(lease: &Lease) -> Order {
    // In this order, a pause between the two readings makes the time earlier, and not later.
    let now = clock::now();
    Order::ValidUntil(now.saturating_add(lease.valid_for()))
}

const FENCING_TOKEN: &str = "REDLOCK_FENCING_TOKEN";

/// Time between two checks for processes that were killed.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
