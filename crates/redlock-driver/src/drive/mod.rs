//! Runs the state machine of one lease: passes replies and the time to it, and carries out its outputs.

mod hand_over;
mod in_flight;
mod inner;
mod labels;
mod outputs;
mod refusals;
mod registry;
mod stats;
mod times;
mod trace;
mod waiters;
mod waiting;

pub(crate) use self::inner::LeaseInner;
pub(crate) use self::refusals::Asked;
pub(crate) use self::registry::Context;
pub(crate) use self::stats::Counters;
pub use self::stats::{QueueScript, Stats};
pub use self::times::Histogram;
pub(crate) use self::times::Stopwatch;
pub(crate) use self::waiters::Operation;
