//! Passes the requests that hand a lease over, and take it over, to its machine.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Error, Event, LockLost, LossReason, Ticket, printable};
use tracing::debug;

use super::completions::Operation;
use super::inner::LeaseInner;
use super::observe::histogram::Stopwatch;
use super::observe::log;
use crate::log_target;
use crate::runtime::Runtime;

impl<R: Runtime> LeaseInner<R> {
    /// Starts the extension that comes before [`hand_over`](Self::hand_over).
    pub(crate) fn prepare_hand_over(self: &Arc<Self>, span: Duration) -> Result<(), Error> {
        self.start_extension(|machine, now| machine.prepare_hand_over(now, span))
    }

    /// Ends the lease without deleting its key.
    pub(crate) fn hand_over(self: &Arc<Self>) -> Result<Ticket, Error> {
        let ticket = self.input(|state, now| {
            let ticket = match state.machine.hand_over(now) {
                Ok(ticket) => ticket,
                Err(error) => return Err(state.completions.loss_error().unwrap_or(error)),
            };

            let events = &self.context.events;
            state
                .reporter
                .report(events, self.spec.resource(), &Event::HandedOver);
            Ok(ticket)
        })?;
        // If the caller waited for the listener and were cancelled, the ticket would be lost.
        self.timer.wake_for_events();

        // A lease that is handed over cannot be lost, so its signal ends. The sender is dropped outside the lock, because
        // that runs wakers.
        let unneeded = self.lock().completions.lost.take();
        drop(unneeded);
        self.context.counters.count_hand_over();
        let now = self.runtime().now();
        let held_ms = self
            .lock()
            .stopwatch
            .stop(now, &self.context.counters.times.held)
            .map(log::millis);
        debug!(target: log_target::HAND_OVER, resource = &*printable(self.spec.resource()), held_ms, "handed over");
        Ok(ticket)
    }

    pub(crate) async fn take_over(self: &Arc<Self>, ticket: &Ticket) -> Result<(), Error> {
        let now = self.runtime().now();
        self.start_acquire(now, Stopwatch::start(now, None), |machine, now| {
            machine.take_over(now, ticket)
        })?;
        match self
            .result_of(Operation::Acquire)
            .await
            .unwrap_or(Err(Error::NoRuntime))
        {
            // A node refuses if it does not have the ticket, even if the resource is free.
            Err(Error::NotAcquired(failure)) if failure.is_taken() => Err(LockLost {
                reason: LossReason::InvalidTicket,
            }
            .into()),
            result => result,
        }
    }
}
