//! Runs the state machine of one lease: passes replies and the time to it, and carries out its outputs.

mod completions;
mod hand_over;
mod inner;
mod labels;
mod observe;
mod outputs;
mod registry;
mod wait_task;

pub(crate) use self::completions::Operation;
pub(crate) use self::inner::LeaseInner;
pub use self::observe::histogram::Histogram;
pub(crate) use self::observe::histogram::Stopwatch;
pub(crate) use self::observe::refusals::Asked;
pub(crate) use self::observe::stats::{Counters, QueueCounters};
pub use self::observe::stats::{QueueScript, Stats};
pub(crate) use self::registry::Context;
