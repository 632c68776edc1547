//! Checks that each request ends by its deadline. An acquire has its attempts or its time limit. An extension and a
//! release have one operation timeout; an extension that must wait for a renewal has two.
//!
//! Deadlines are on the machine's clock. A machine does nothing between two calls, so a deadline is extended by the
//! time by which a timer was handled late. As long as a request is open, the next timeout must not lie after its
//! deadline.

use std::time::Duration;

use redlock_core::{Command, Instant, Intent, LeaseMachine, Patience};

use crate::invariant::observation::{Drained, RequestKind};
use crate::system::participants::Participants;
use crate::system::per_handle::PerHandle;
use crate::violation::InvariantViolation;

#[derive(Debug, Default)]
pub(crate) struct Deadline {
    records: PerHandle<HandleDeadlines>,
}

#[derive(Clone, Debug, Default)]
struct HandleDeadlines {
    open: [Option<Instant>; RequestKind::COUNT],
    /// An extension was requested, but no command was sent for it yet.
    extension_waits: bool,
    /// How many operation timeouts an acquire may take beyond its attempts or its time limit.
    further_timeouts: u32,
    /// The time of the last input.
    last_input: Instant,
    /// The next timeout that the machine asked for.
    next_timeout: Option<Instant>,
}

impl Deadline {
    pub(crate) fn reset(&mut self, handle: usize) {
        self.records.reset(handle);
    }

    pub(crate) fn allow_further_timeouts(&mut self, handle: usize, timeouts: u32) {
        self.records[handle].further_timeouts = timeouts;
    }

    /// Lets the open requests wait for replicas for as long as the lease can be valid.
    pub(crate) fn on_deferred(&mut self, handle: usize, machine: &LeaseMachine) {
        let record = &mut self.records[handle];
        let ttl = machine.spec().config().ttl().as_duration();
        let held_for = machine
            .valid_until()
            .map(|end| end.saturating_since(record.last_input));

        for deadline in record.open.iter_mut().flatten() {
            *deadline = deadline.saturating_add(ttl.max(held_for.unwrap_or_default()));
        }
    }

    pub(crate) fn before_input(&mut self, handle: usize, machine_time: Instant) {
        let record = &mut self.records[handle];
        if let Some(due) = record.next_timeout {
            let late = machine_time.saturating_since(due.max(record.last_input));
            for deadline in record.open.iter_mut().flatten() {
                *deadline = deadline.saturating_add(late);
            }
        }
        record.last_input = record.last_input.max(machine_time);
    }

    pub(crate) fn requested(
        &mut self,
        handle: usize,
        machine: &LeaseMachine,
        machine_time: Instant,
        kind: RequestKind,
    ) {
        let config = machine.spec().config();
        let timeout = config.operation_timeout();
        let soonest = machine_time.saturating_add(timeout);
        let further = timeout * self.records[handle].further_timeouts;
        let deadline = match kind {
            RequestKind::Acquire(Patience::Attempts(attempts)) => {
                let pause = (config.retry_delay() * 3 / 2).max(Duration::from_millis(1));
                // Each attempt may wait for its admission for a millisecond, even if the further time is used up.
                let retry = pause + further.min(Duration::from_millis(1)) + timeout;
                soonest.saturating_add(further + retry * (attempts.max(1) - 1))
            }
            RequestKind::Acquire(Patience::Until(end)) => soonest.max(end).saturating_add(further),
            RequestKind::Extend => soonest.saturating_add(timeout),
            RequestKind::Release => soonest,
        };
        let record = &mut self.records[handle];
        record.open[kind.index()] = Some(deadline);
        record.extension_waits |= kind == RequestKind::Extend;
    }

    pub(crate) fn sent(&mut self, participants: &Participants, handle: usize, command: &Command) {
        let record = &mut self.records[handle];
        if matches!(command.intent, Intent::CompareAndPexpire { .. })
            && std::mem::take(&mut record.extension_waits)
        {
            // The extension is not waiting for a renewal any more, so one operation timeout must do.
            let timeout = participants.handles[handle]
                .machine
                .spec()
                .config()
                .operation_timeout();
            let soonest = participants.machine_time(handle).saturating_add(timeout);
            let deadline = &mut record.open[RequestKind::Extend.index()];
            *deadline = deadline.map(|deadline| deadline.min(soonest));
        }
    }

    pub(crate) fn ended(&mut self, handle: usize, kind: usize) {
        self.records[handle].open[kind] = None;
        if kind == RequestKind::Extend.index() {
            self.records[handle].extension_waits = false;
        }
    }

    pub(crate) fn check(
        &mut self,
        participants: &Participants,
        handle: usize,
        drained: &Drained,
    ) -> Result<(), InvariantViolation> {
        let record = &mut self.records[handle];
        record.next_timeout = drained.wait;
        for (kind, deadline) in record.open.iter().enumerate() {
            let Some(deadline) = *deadline else { continue };
            let (machine_time, wakes) = (participants.machine_time(handle), drained.wait);
            let has_passed = drained.timed && machine_time >= deadline;
            let wakes_too_late = machine_time < deadline && wakes.is_none_or(|at| at > deadline);
            if has_passed || wakes_too_late {
                let (name, kind) = (participants.name(handle), RequestKind::name(kind));
                let what = format!(
                    "{name}'s {kind} had to end by {deadline:?}; now {machine_time:?}, next {wakes:?}"
                );
                return Err(InvariantViolation::new("deadline", what));
            }
        }
        Ok(())
    }
}
