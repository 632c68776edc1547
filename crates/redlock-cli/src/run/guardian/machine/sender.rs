//! Sends signals to the work, and remembers whether they have told it to stop.
//!
//! The *work* is the command with its descendants, except detached daemons. A *stop* is a signal
//! that tells it to end. A *reload* is one such as SIGHUP, after which it may go on.
//!
//! The *guardian* is this process, a helper of `redlock run`. A `Delivery` is one signal with the
//! processes that have got it. A *reported* signal is one that `--verbose` prints as sent.

use std::collections::BTreeMap;
use std::time::Duration;

use rustix::process::Signal;

use super::events::{Notice, Output};
use crate::exit::Code;
use crate::run::guardian::messages::Status;
use crate::run::process::signals::{REPEAT_WINDOW, STOPS, ends_by_default};
use crate::run::work::delivery::{Batch, Delivery};
use crate::run::work::{Scope, Work};

/// The last signal of each kind. Once there is a stop, there always is one.
pub(super) struct Sender {
    grace: Duration,
    /// The last signal that has told the work to stop. From then on the work is waited for.
    stop: Option<Sent>,
    /// The last signal after which a service may work on, such as SIGHUP.
    reload: Option<Sent>,
    /// The last signal that ends no process, such as SIGTSTP.
    other: Option<Sent>,
    /// When the guardian itself has last got each signal, by its number.
    received_at: BTreeMap<i32, Duration>,
}

struct Sent {
    delivery: Delivery,
    at: Duration,
}

impl Sender {
    pub(super) const fn new(grace: Duration) -> Self {
        Self {
            grace,
            stop: None,
            reload: None,
            other: None,
            received_at: BTreeMap::new(),
        }
    }

    /// Returns the outputs that send a signal to its first receivers, and remembers it as the last
    /// stop, reload or other signal.
    pub(super) fn send(
        &mut self,
        mut delivery: Delivery,
        work: &mut Work,
        is_reported: bool,
        now: Duration,
    ) -> Vec<Output> {
        let signal = delivery.signal();
        let batch = delivery.begin(work, now);

        let sent = Some(Sent { delivery, at: now });
        if signal == Signal::KILL || STOPS.contains(&signal) {
            self.stop = sent;
        } else if !ends_by_default(signal) {
            self.other = sent;
        } else if work.has_command() || self.is_stopping() {
            // Even after the end of the command, it does not replace a stop, whose signal new
            // orphans still have to get.
            self.reload = sent;
        } else {
            // The command has ended while the signal was on its way, so nothing is left to reload.
            self.stop = sent;
        }

        // If we lack the permission to signal any of the work, "sent" would mislead.
        outputs(signal, batch, is_reported && !work.is_out_of_reach())
    }

    /// Sends a signal that was just forwarded to the rest of the command's group, because it seems
    /// to have been meant for the whole group of `redlock run`.
    pub(super) fn widen(&mut self, signal: Signal, work: &mut Work, now: Duration) -> Vec<Output> {
        if !self.may_be_for_group(signal, now) {
            return Vec::new();
        }

        for sent in [&mut self.other, &mut self.reload, &mut self.stop]
            .into_iter()
            .flatten()
        {
            if sent.delivery.signal() == signal {
                // The signal was reported when it was forwarded.
                let is_reported = false;
                return outputs(signal, sent.delivery.widen(work), is_reported);
            }
        }
        Vec::new()
    }

    /// Returns whether a signal can have been for the whole group of `redlock run`.
    pub(super) fn may_be_for_group(&self, signal: Signal, now: Duration) -> bool {
        // The guardian is not in that group. If it has got the signal too, the sender has chosen
        // processes one by one, as systemd and `kill $(pidof redlock)` do.
        let received_at = self.received_at.get(&signal.as_raw());
        received_at.is_none_or(|&time| now >= time + REPEAT_WINDOW)
    }

    /// Lets a stop reach what it has spared, once the grace time has passed since both its signal
    /// and the end of the command.
    pub(super) fn stop_sparing_if_due(&mut self, command_end: Duration, now: Duration) {
        if let Some(stop) = &mut self.stop
            && now >= command_end.max(stop.at).saturating_add(self.grace)
        {
            stop.delivery.stop_sparing();
        }
    }

    /// Sends the last signals to what their receivers have left.
    pub(super) fn follow_up(&mut self, work: &mut Work, now: Duration) -> Vec<Output> {
        let mut outputs = Vec::new();
        if let Some(stop) = &mut self.stop {
            outputs.extend(stop.follow_up(work, self.grace, now));
        }
        if self.is_reloading(now)
            && let Some(reload) = &mut self.reload
        {
            outputs.extend(reload.follow_up(work, self.grace, now));
        }
        outputs
    }

    /// Takes the daemons that the clean-up of a stop has started out of the work.
    pub(super) fn detach_new_daemons(&mut self, work: &mut Work, now: Duration) {
        // A reload may still turn out to be the stop.
        for sent in [&mut self.stop, &mut self.reload].into_iter().flatten() {
            sent.delivery.note_origins(work, now);
        }

        if let Some(stop) = &self.stop {
            let daemons = stop.delivery.new_daemons(work);
            work.detach(&daemons);
        }
    }

    /// Turns the last reload into the stop, if it has ended the command.
    pub(super) fn on_command_end(&mut self, status: Status, now: Duration) {
        // A command that another signal has killed, such as SIGSEGV, has crashed and not stopped.
        let has_exited_soon = self.is_reloading(now) && matches!(status, Status::Exited(_));
        let Some(reload) = self.reload.take() else {
            return;
        };

        // A script whose step has died of a signal exits with the code for that signal.
        let has_its_code = status.code() == Code::from_signal(reload.delivery.signal().as_raw());
        if has_exited_soon || has_its_code {
            self.stop.get_or_insert(reload);
        }
    }

    /// Notes a stop that has not come through this program, such as Ctrl-C, unless there is one
    /// already. Its sender has signalled or spared the command's group, so we leave that out.
    pub(super) fn note_stop_from_elsewhere(
        &mut self,
        signal: Signal,
        scope: Scope,
        work: &Work,
        now: Duration,
    ) {
        if self.stop.is_none() {
            let delivery = Delivery::new(signal, scope).without_group(work);
            self.stop = Some(Sent { delivery, at: now });
        }
    }

    /// Notes a signal that the guardian itself has got.
    pub(super) fn note_received(&mut self, signal: Signal, now: Duration) {
        self.received_at.insert(signal.as_raw(), now);
    }

    /// Names the processes that lack the signal of a stop which has outlasted the grace time.
    pub(super) fn not_signalled(&self, work: &Work, now: Duration) -> Option<Notice> {
        let stop = self.stop.as_ref()?;
        if now < stop.at.saturating_add(self.grace) {
            return None;
        }

        Some(Notice::NotSignalled {
            signal: stop.delivery.signal(),
            names: stop.delivery.names_without_signal(work)?,
        })
    }

    pub(super) const fn is_stopping(&self) -> bool {
        self.stop.is_some()
    }

    /// Returns whether there is a stop, or a reload that may still turn out to be one.
    pub(super) fn may_be_stopping(&self, now: Duration) -> bool {
        self.is_stopping() || self.is_reloading(now)
    }

    /// Returns whether the work may still be stopping after a signal such as SIGHUP. If it outlives
    /// the grace time, it has taken the signal for a reload.
    fn is_reloading(&self, now: Duration) -> bool {
        let span = self.grace.max(MIN_RELOAD_TIME);
        let reload = self.reload.as_ref();
        reload.is_some_and(|reload| now < reload.at.saturating_add(span))
    }
}

impl Sent {
    fn follow_up(&mut self, work: &mut Work, grace: Duration, now: Duration) -> Vec<Output> {
        let is_late = now >= self.at + WRAPPER_DELAY;
        let left = self.delivery.follow_up(work, is_late);
        let readers = self.delivery.end_awaited_readers(work, grace, now);

        let signal = self.delivery.signal();
        let is_reported = false;
        let mut all = outputs(signal, left, is_reported);
        all.extend(outputs(signal, readers, is_reported));
        all
    }
}

/// Turns a batch of receivers into outputs: the signal, and a notice for those that this program
/// may not signal.
fn outputs(signal: Signal, batch: Batch, is_reported: bool) -> Vec<Output> {
    let mut outputs = Vec::new();
    if !batch.targets.is_empty() {
        outputs.push(Output::Signal {
            signal,
            targets: batch.targets,
            is_reported,
        });
    }

    // A shell continues and resizes a job without a message about processes of other users.
    let is_silent = [Signal::CONT, Signal::WINCH].contains(&signal);
    if !is_silent && let Some(names) = batch.protected {
        outputs.push(Output::Notice(Notice::NoPermission(names)));
    }
    outputs
}

/// How long a wrapper has to forward a signal to its script, before the commands of the script get
/// it.
const WRAPPER_DELAY: Duration = Duration::from_millis(200);

/// How long a command must outlive SIGHUP to count as reloaded, however short the grace time is.
const MIN_RELOAD_TIME: Duration = Duration::from_secs(1);
