//! The inputs that only `redlock-driver` gives: admission, open attempts, waiting in a line, late replicas, and a runtime
//! that stops.

use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant, Patience, Reply};

use crate::choices::Choices;
use crate::invariant::observation::RequestKind;
use crate::report::summary::Coverage;
use crate::system::events::{ReplyMessage, SimEvent};
use crate::world::state::{Step, World};

impl World {
    /// Returns `true` with this chance, if the scenario has a driver and is not healing.
    pub(super) fn driver_chance(&mut self, per_mille: u64) -> bool {
        let draw = |choices: &mut Choices| choices.chance(per_mille);
        !self.healing && self.driver.as_mut().is_some_and(draw)
    }

    /// Starts an acquire whose attempts wait for admission, and which may let others go first.
    pub(super) fn acquire_as_driver(
        &mut self,
        handle: usize,
        machine_time: Instant,
        patience: Patience,
    ) -> Step {
        let pauses = self.driver_chance(200);
        let skips = self.driver_chance(200);
        let stays_open = self.driver_chance(700);
        let skip_until = machine_time.saturating_add(Duration::from_nanos(self.options.ttl / 2));
        self.summary
            .count_many(Coverage::LetOthersGoFirst, u64::from(pauses && skips));

        let machine = self.with_wall_clock(handle, machine_time);
        machine.require_admission();
        if stays_open {
            machine.keep_attempts_open();
        }
        let outcome = if pauses {
            machine.acquire_after_pause(machine_time, patience)
        } else {
            machine.acquire(machine_time, patience)
        };
        if skips {
            machine.skip_attempts_until(skip_until);
        }
        if let Patience::Until(end) = patience {
            machine.limit_wait_for_replicas(end);
        }

        // After a pause, the first attempt has its full timeout even at the end of the wait.
        self.oracle
            .allow_further_timeouts(handle, 1 + u32::from(pauses));
        self.after_request(
            handle,
            RequestKind::Acquire(patience),
            outcome.is_ok(),
            false,
        )
    }

    /// Plans the admission of the attempt that waits: at once, or within two operation timeouts.
    pub(super) fn plan_admission(&mut self, handle: usize) {
        let mut at = self.participants.now;
        if self.driver_chance(300)
            && let Some(choices) = &mut self.driver
        {
            let config = self.participants.handles[handle].machine.spec().config();
            at += choices.between(0, 2 * config.operation_timeout().as_nanos() as u64);
            self.summary.count(Coverage::AdmissionDelayed);
        }
        self.events.add(at, SimEvent::Admitted(handle));
    }

    pub(super) fn admit(&mut self, handle: usize) -> Step {
        if self.participants.clients[self.participants.handles[handle].client].paused {
            return Ok(());
        }

        let machine_time = self.before_request(handle, |_| "is admitted".to_owned());
        self.participants.handles[handle]
            .machine
            .admit(machine_time);
        self.drain(handle)
    }

    /// Sometimes lets a yes wait for replicas, for up to three operation timeouts. Returns the reply
    /// if it does not wait.
    pub(super) fn defer_sometimes(&mut self, reply: ReplyMessage) -> Option<ReplyMessage> {
        let handle = reply.handle;
        let is_current = self.participants.handles[handle].incarnation == reply.incarnation;
        let is_yes = matches!(reply.result, Ok(Reply::Ok | Reply::Int(1..)));
        let may_wait = is_current && is_yes && reply.is_vote && !reply.is_restore;
        if !may_wait || !self.driver_chance(50) {
            return Some(reply);
        }

        let machine_time = self.before_request(handle, |_| "waits for a replica".to_owned());
        let machine = &mut self.participants.handles[handle].machine;
        machine.handle_unacknowledged(machine_time, reply.id, Cause::new(CauseKind::NotReplicated));
        self.oracle.on_deferred(handle, machine);
        self.summary.count(Coverage::ReplyDeferred);

        let timeout = machine.spec().config().operation_timeout().as_nanos() as u64;
        let draw = |choices: &mut Choices| choices.between(0, 3 * timeout);
        let at = self.participants.now + self.driver.as_mut().map_or(0, draw);
        self.events.add(at, SimEvent::ReplyArrives(Box::new(reply)));
        None
    }

    pub(super) fn stop_holding(&mut self, handle: usize) -> Step {
        let machine_time = self.before_request(handle, |_| "stops holding".to_owned());
        self.participants.handles[handle]
            .machine
            .stop_holding(machine_time);
        self.summary.count(Coverage::StoppedHolding);
        self.drain(handle)
    }
}
