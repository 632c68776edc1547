//! Says when a runtime counts as late, and how long it gets to catch up.

use std::time::Duration;

use redlock_core::Instant;

/// Returns whether a task that runs `now` is later than the resolution of timers explains.
pub(crate) fn is_late(due_at: Instant, now: Instant) -> bool {
    now.saturating_since(due_at) > Duration::from_millis(25)
}

/// How often a late runtime must poll its sockets until a request is written and its reply read.
/// The test of an idle connection may come first, and with TLS both pass through another task.
pub(crate) const CATCH_UP_TURNS: usize = 5;

/// The pause between two of those turns.
pub(crate) const CATCH_UP_INTERVAL: Duration = Duration::from_millis(5);
