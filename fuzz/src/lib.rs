//! The fuzz targets as ordinary functions. A fuzzer calls them millions of times, and the tests here call them once
//! with each file of the corpus.
//!
//! Each function panics if a property does not hold that must hold for every input. None needs a sanitizer: there is no
//! unsafe code, and the checks are about the meaning of results.
//!
//! See `docs/internals/fuzzing.md`.

#![forbid(unsafe_code)]

mod bytes;
mod lease_events;
mod meaning;
mod parsers;
mod reply_bytes;
mod sim_scenario;

#[cfg(test)]
mod corpus;

pub use lease_events::lease_events;
pub use parsers::parsers;
pub use reply_bytes::reply_bytes;
pub use sim_scenario::sim_scenario;
