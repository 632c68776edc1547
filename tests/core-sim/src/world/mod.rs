//! The engine: runs a scenario by handling its events in order of time.

mod driver;
mod faults;
mod hints;
mod machines;
mod messages;
mod network;
mod restarts;
pub(crate) mod state;
mod user;

use redlock_core::Patience;

use crate::clock::Clock;
use crate::mode::Mode;
use crate::options::BOTH;
use crate::report::summary::Coverage;
use crate::system::events::SimEvent;
use crate::violation::InvariantViolation;
use crate::world::state::{Step, World};

/// The limit of events in a scenario. No scenario that ends comes near it.
const MAX_EVENTS: u64 = 200_000;

impl World {
    /// Runs the scenario to its end.
    pub(crate) fn run(&mut self) -> Step {
        match self.run_phases() {
            Err(broken)
                if self
                    .participants
                    .mode
                    .checked_invariant()
                    .is_some_and(|it| it != broken.invariant) => {}
            outcome => outcome?,
        }
        self.summary
            .count_many(Coverage::FencedByClock, self.oracle.fencing_by_clock());
        self.summary.finish(self.event_count);
        Ok(())
    }

    fn run_phases(&mut self) -> Step {
        let interval = self.choices.between(0, self.options.fault_interval.1);
        self.events.add(interval, SimEvent::FaultStarts);
        self.events
            .add(self.options.fault_phase, SimEvent::HealingStarts);
        self.process_events()?;
        if self.participants.mode == Mode::Sound {
            self.check_newcomer()?;
            self.participants.now += 2 * self.options.longest_ttl;
            self.oracle.finish(&self.participants)?;
        }
        Ok(())
    }

    /// Handles events until the queue is empty.
    fn process_events(&mut self) -> Step {
        while let Some((at, event)) = self.events.next() {
            // Nothing watches the key any more. Without this, the scenario would last until the key expires.
            if matches!(event, SimEvent::KeyExpires(hint) if !self.awaits_hint(hint)) {
                continue;
            }
            self.participants.now = at.max(self.participants.now);
            self.event_count += 1;
            if self.event_count > MAX_EVENTS {
                return Err(InvariantViolation::new(
                    "terminal",
                    "this goes on for ever".to_owned(),
                ));
            }
            match event {
                SimEvent::RequestArrives(request) => self.deliver_request(*request)?,
                SimEvent::ReplyArrives(reply) => self.deliver_reply(*reply)?,
                SimEvent::HintArrives(hint) => self.deliver_hint(hint)?,
                SimEvent::KeyExpires(hint) => self.expire_key(hint),
                SimEvent::TimerFires(handle) => self.fire_timer(handle)?,
                SimEvent::UserActs(handle) => self.act(handle)?,
                SimEvent::Admitted(handle) => self.admit(handle)?,
                SimEvent::Probe(client) => self.probe(client)?,
                SimEvent::FaultStarts => self.inject()?,
                SimEvent::FaultEnds(end) => self.recover(end)?,
                SimEvent::HealingStarts => self.start_healing()?,
            }
        }
        Ok(())
    }

    /// Checks that a new client can acquire and release the lease after the healing phase.
    fn check_newcomer(&mut self) -> Step {
        let route = (0..self.participants.servers.len()).collect();
        let client = self.participants.add_client(
            Clock::new(0, 0),
            self.options.wall_clock_error.map(|_| 0),
            route,
        );
        let config = self.options.newcomer_config();
        let resource = if self.options.has_sets { BOTH } else { 0 };
        let counter = self.options.counter(resource);
        let handle = self
            .participants
            .add_handle(client, resource, config, counter, false)?;
        self.reset_handle(handle);
        let patience = Patience::Until(
            self.participants
                .machine_time(handle)
                .saturating_add(self.options.longest_wait()),
        );
        let before = self.summary.times(Coverage::Acquired);
        self.acquire_with(handle, patience)?;
        self.events
            .add(self.participants.now, SimEvent::UserActs(handle));
        self.process_events()?;
        if self.summary.times(Coverage::Acquired) == before {
            return Err(InvariantViolation::new(
                "healing",
                format!("{} cannot get the lease", self.participants.name(handle)),
            ));
        }
        self.summary.count(Coverage::Healed);
        Ok(())
    }
}
