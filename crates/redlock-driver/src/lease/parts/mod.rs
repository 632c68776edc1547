//! The state that a lease keeps beside its machine. Each part owns one subject, and knows neither
//! the machine nor the mutex around them.

pub(super) mod admission;
pub(super) mod awaited;
pub(super) mod commands;
pub(super) mod completions;
pub(super) mod labels;
pub(super) mod restart_watches;
pub(super) mod timer_calls;
pub(super) mod turn;
pub(super) mod wait_inbox;
