//! Invariants of leases, one per file.
//!
//! They see the inputs and outputs of the machines, the keys on the servers and the true time. They know nothing of how
//! a machine decides.

mod continuity;
mod exclusion;
mod fencing;
mod keys;
mod machine;
pub(crate) mod observation;

use redlock_core::{Command, Event, Instant, LeaseMachine, LossReason, ReleaseOutcome};

use crate::invariant::observation::{Drained, RequestKind};
use crate::mode::Mode;
use crate::options::Options;
use crate::system::events::Request;
use crate::system::participants::Participants;
use crate::violation::InvariantViolation;

use continuity::Continuity;
use fencing::Fencing;
use keys::leftover::Leftover;
use keys::span::Spans;
use keys::verdict::Verdict;
use keys::{expiry, quorum_holds_key, refusal, restore};
use machine::bounds::Bounds;
use machine::deadline::Deadline;
use machine::next_timeout;
use machine::one_final_event::OneFinalEvent;

/// Checks all invariants.
#[derive(Debug)]
pub(crate) struct Oracle {
    mode: Mode,
    /// `false` in modes that break an assumption. Then only some invariants count, mostly [`exclusion`].
    strict: bool,
    /// Whether fencing tokens are checked.
    checks_fencing: bool,
    /// Requests may be delivered twice. A repeated acquire can put a token back on a node that was free of it.
    requests_repeat: bool,
    longest_ttl: u64,
    continuity: Continuity,
    fencing: Fencing,
    one_final_event: OneFinalEvent,
    deadline: Deadline,
    bounds: Bounds,
    leftover: Leftover,
    verdict: Verdict,
    spans: Spans,
}

impl Oracle {
    pub(crate) fn new(options: &Options, mode: Mode) -> Self {
        Self {
            mode,
            strict: mode == Mode::Sound,
            checks_fencing: matches!(mode, Mode::Sound | Mode::LostCounter | Mode::Restore),
            requests_repeat: options.network.repeat_request > 0,
            longest_ttl: options.longest_ttl,
            continuity: Continuity::default(),
            fencing: Fencing::new(options),
            one_final_event: OneFinalEvent::default(),
            deadline: Deadline::default(),
            bounds: Bounds::default(),
            leftover: Leftover::default(),
            verdict: Verdict::default(),
            spans: Spans::new(options.drift_ppm),
        }
    }

    /// Starts the records of a new handle, or of one whose process has restarted.
    pub(crate) fn reset(&mut self, handle: usize) {
        self.continuity.reset(handle);
        self.fencing.reset(handle);
        self.one_final_event.reset(handle);
        self.deadline.reset(handle);
        self.bounds.reset(handle);
        self.leftover.reset(handle);
        self.verdict.reset(handle);
        self.spans.reset(handle);
    }
}

/// Commands on their way.
impl Oracle {
    pub(crate) fn sent(
        &mut self,
        participants: &Participants,
        handle: usize,
        server: usize,
        command: &Command,
    ) {
        self.deadline.sent(participants, handle, command);
        if command.intent.acquires() {
            self.leftover.acquire_sent(handle, command.intent.token());
            self.verdict.in_flight(handle, server, command);
        }
    }

    /// Records that a request was executed or never will be.
    pub(crate) fn request_done(&mut self, request: &Request) {
        self.verdict.request_done(request);
    }

    /// Records that a server has lost its data, in a way that leases must tolerate.
    pub(crate) fn data_lost(&mut self) {
        self.fencing.counters_lost();
    }

    /// Returns how many fencing tokens had to be larger than one from before a loss of counters.
    pub(crate) const fn fencing_by_clock(&self) -> u64 {
        self.fencing.by_clock()
    }

    /// Records that a command, or its reply, was lost, repeated or failed. Its keys may then remain until they expire.
    pub(crate) fn disturbed(&mut self, participants: &Participants, request: &Request) {
        if participants.handles[request.handle].incarnation == request.incarnation {
            self.leftover.disturbed(request.handle);
        }
    }

    /// Checks the keys after a server has executed a command.
    pub(crate) fn executed(
        &self,
        participants: &Participants,
        request: &Request,
    ) -> Result<(), InvariantViolation> {
        if !self.strict {
            return Ok(());
        }
        for key in request.extras.keys(&request.command) {
            expiry::check(participants, request.server, key, self.longest_ttl)?;
        }
        let mut rivals = participants.rivals(request.handle);
        rivals.try_for_each(|handle| {
            self.spans.check(participants, handle)?;
            quorum_holds_key::check(participants, handle)
        })
    }
}

/// Inputs and outputs of the machines.
impl Oracle {
    pub(crate) fn before_input(
        &mut self,
        handle: usize,
        machine: &LeaseMachine,
        machine_time: Instant,
    ) {
        self.deadline.before_input(handle, machine_time);
        self.bounds.before_input(handle, machine);
    }

    /// Records a request that the machine has accepted, at this true time.
    pub(crate) fn requested(
        &mut self,
        now: u64,
        handle: usize,
        machine: &LeaseMachine,
        machine_time: Instant,
        kind: RequestKind,
        was_held: bool,
    ) {
        if matches!(kind, RequestKind::Acquire(_)) {
            self.fencing.requested(handle, now);
        }
        self.one_final_event.requested(handle, kind, was_held);
        self.deadline.requested(handle, machine, machine_time, kind);
    }

    /// Gives each further acquire of a handle this many operation timeouts more.
    pub(crate) fn allow_further_timeouts(&mut self, handle: usize, timeouts: u32) {
        self.deadline.allow_further_timeouts(handle, timeouts);
    }

    /// Records that a reply waits for replicas.
    pub(crate) fn on_deferred(&mut self, handle: usize, machine: &LeaseMachine) {
        self.deadline.on_deferred(handle, machine);
    }

    /// Records that a lease has ended without an event, and leaves its keys.
    pub(crate) fn handed_over(&mut self, handle: usize) {
        self.one_final_event.handed_over(handle);
        self.leftover.disturbed(handle);
    }

    pub(crate) fn event(
        &mut self,
        participants: &Participants,
        handle: usize,
        event: &Event,
    ) -> Result<(), InvariantViolation> {
        if self.checks_fencing
            && let Event::Acquired {
                fencing: Some(fencing),
                ..
            } = event
        {
            self.fencing.acquired(participants, handle, *fencing)?;
        }
        if self.mode.cuts_off() {
            self.continuity.event(participants, handle, event)?;
        }
        if self.mode == Mode::Restore {
            restore::check_kept(participants, handle, event)?;
        }
        if !self.strict {
            return Ok(());
        }
        let ended = self.one_final_event.event(participants, handle, event)?;
        ended
            .into_iter()
            .for_each(|kind| self.deadline.ended(handle, kind));
        match event {
            Event::Released(ReleaseOutcome::Released) => {
                self.spans.released(participants, handle)?;
                if self.requests_repeat {
                    Ok(())
                } else {
                    self.verdict.released(participants, handle)
                }
            }
            Event::Acquired { .. } => {
                self.spans.acquired(participants, handle);
                Ok(())
            }
            Event::Lost {
                reason: LossReason::Refused,
            } => refusal::check(participants, handle),
            _ => Ok(()),
        }
    }

    /// Checks a handle after its machine has handled inputs and all outputs were taken. Returns whether the machine was
    /// at rest, and certain to have left no keys.
    pub(crate) fn drained(
        &mut self,
        participants: &Participants,
        handle: usize,
        drained: &Drained,
    ) -> Result<bool, InvariantViolation> {
        if !self.mode.cuts_off() {
            exclusion::check(participants, handle)?;
        }
        if self.mode == Mode::Restore && participants.handles[handle].machine.is_settled() {
            restore::check_no_key(participants, handle)?;
        }
        if !self.strict {
            return Ok(false);
        }
        quorum_holds_key::check(participants, handle)?;
        self.bounds.check(participants, handle, drained)?;
        next_timeout::check(participants, handle, drained)?;
        self.deadline.check(participants, handle, drained)?;
        if drained.abandoned {
            self.one_final_event.abandoned(participants, handle)?;
        }
        if !participants.handles[handle].machine.is_settled() {
            return Ok(false);
        }
        self.one_final_event.at_rest(participants, handle)?;
        self.leftover.settled(participants, handle, &self.verdict)
    }

    /// Checks the handles of a client that has probed its servers.
    pub(crate) fn probed(
        &self,
        participants: &Participants,
        client: usize,
    ) -> Result<(), InvariantViolation> {
        for (handle, state) in participants.handles.iter().enumerate() {
            if state.client != client {
                continue;
            }

            self.continuity.probed(participants, handle)?;
            if self.mode == Mode::Restore && continuity::has_checked_all(participants, handle) {
                quorum_holds_key::check(participants, handle)?;
            }
        }
        Ok(())
    }

    /// Checks that all machines are at rest and all keys gone, at the end of the scenario.
    pub(crate) fn finish(&self, participants: &Participants) -> Result<(), InvariantViolation> {
        if !self.strict {
            return Ok(());
        }
        for handle in 0..participants.handles.len() {
            if !participants.handles[handle].machine.is_settled() {
                let state = participants.handles[handle].machine.state();
                return Err(InvariantViolation::new(
                    "terminal",
                    format!(
                        "{} never comes to rest: {state:?}",
                        participants.name(handle)
                    ),
                ));
            }
            self.one_final_event.at_rest(participants, handle)?;
            expiry::check_gone(participants, handle)?;
        }
        Ok(())
    }
}
