//! The fuzz targets as ordinary functions. A fuzzer calls them millions of times, and the tests here call them once
//! with each file of the corpus.
//!
//! Each function panics if a property does not hold that must hold for every input. None needs a sanitizer: there is no
//! unsafe code, and the checks are about the meaning of results.
//!
//! See `docs/internals/testing.md`.

#![forbid(unsafe_code)]

// The property tests of the core drive the same world.
#[path = "../../crates/redlock-core/tests/lease_events/mod.rs"]
mod lease_events;
mod parsers;
mod reply_bytes;
mod sim_scenario;

#[cfg(test)]
mod corpus;

pub use parsers::parsers;
pub use reply_bytes::reply_bytes;
pub use sim_scenario::sim_scenario;

use lease_events::choices::bytes::Bytes;
use lease_events::choices::{setup, step};
use lease_events::settle::settle;
use lease_events::world::World;

/// Runs the settings and steps that `data` decodes to. The module `lease_events` lists the checks.
pub fn lease_events(data: &[u8]) {
    // The rest of an input is ignored. Long inputs are slow and find nothing that short ones do not.
    let mut bytes = Bytes::new(data.get(..512).unwrap_or(data));
    let mut world = World::new(&setup::decode(&mut bytes));
    while let Some(kind) = step::Kind::decode(&mut bytes) {
        step::run(&mut world, kind, &mut bytes);
    }
    settle(world);
}
