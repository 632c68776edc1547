//! Leases in tokio's paused time, on nodes in memory. Hours of renewals take milliseconds.

mod close;
mod lease;
mod lock_all;
mod locks;
mod queue;
mod verdict;
mod wake_on_release;
