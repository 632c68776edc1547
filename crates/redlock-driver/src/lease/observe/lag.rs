//! Tells the user that a lease was lost because its own process was late.

use std::time::Duration;

use redlock_core::{Event, LeaseMachine, LeaseSpec, printable};
use tracing::warn;

use super::log::{LogScope, millis};
use crate::log_target;

/// Returns how late the process was, if this event is a loss that its lag explains.
pub(crate) fn before_loss(machine: &LeaseMachine, event: &Event) -> Option<Duration> {
    match event {
        Event::Lost { reason } => machine.lag_before_loss(*reason),
        _ => None,
    }
}

pub(crate) fn log(spec: &LeaseSpec, lag: Duration, scope: Option<&LogScope>) {
    let _entered = scope.map(LogScope::enter);
    warn!(
        target: log_target::LEASE, resource = &*printable(spec.resource()), late_ms = millis(lag),
        "this process was too late to renew the lease: it was paused, or its tasks kept the \
         runtime busy (remedy: move long computations to a thread, or use a longer ttl)"
    );
}
