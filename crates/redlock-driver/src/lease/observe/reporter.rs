//! Chooses the events of one lease for the listener.

use std::sync::Arc;

use redlock_core::{Event, LossReason, ReleaseOutcome};

use crate::runtime::EventQueue;

/// Queues the events of a lease, so that exactly one closing event follows `Acquired`.
#[derive(Debug, Default)]
pub(crate) struct EventReporter {
    /// `Acquired` was reported, and no closing event yet.
    is_held: bool,
}

impl EventReporter {
    /// Queues an event for the listener, unless it would be a second closing event.
    ///
    /// A lease that was acquired gets exactly one *closing* event, so that a listener can count the
    /// leases that are held.
    pub(crate) fn report(&mut self, queue: &EventQueue, resource: &Arc<str>, event: &Event) {
        match event {
            Event::Acquired { .. } => {
                self.is_held = true;
                queue.push(resource, event);
            }
            Event::Lost { .. }
            | Event::Released(ReleaseOutcome::Released)
            | Event::ReleaseFailed(_)
            | Event::HandedOver => self.close(queue, resource, event),
            // This outcome may follow `Lost`, so it is no closing event itself. If the loss shows
            // only here, `LostAtRelease` closes the lease first.
            Event::Released(ReleaseOutcome::AlreadyExpired) => {
                self.close(queue, resource, &Event::LostAtRelease);
                queue.push(resource, event);
            }
            // The other events neither begin nor end a lease.
            _ => queue.push(resource, event),
        }
    }

    /// Reports the end of a lease whose manager or runtime has stopped during its release.
    pub(crate) fn on_settled(&mut self, queue: &EventQueue, resource: &Arc<str>) {
        let reason = LossReason::Closed;
        self.close(queue, resource, &Event::Lost { reason });
    }

    /// Queues a closing event, unless the lease has had one.
    fn close(&mut self, queue: &EventQueue, resource: &Arc<str>, event: &Event) {
        if self.is_held {
            self.is_held = false;
            queue.push(resource, event);
        }
    }
}
