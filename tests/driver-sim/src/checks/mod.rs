//! Compares what callers are told with what the servers have done. The checks share no code with the library.

pub(crate) mod call;
mod contention;
pub(crate) mod delays;
mod hand_over;
mod holders;
mod progress;
mod safety;
pub(crate) mod tally;
mod truth;
pub(crate) mod verdict;
pub(crate) mod waits;
