//! One queue on a real server: its items, its claims, bad input, and faults.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod bad_input;
mod batches;
mod connection;
mod deployments;
mod faults;
mod idle_workers;
mod limits;
mod memory;
mod readme;
mod stored;
mod suspects;
mod transient;
mod unlisted;
mod yielding;

/// The tests of the released states.
#[rustfmt::skip]
#[allow(clippy::all, deprecated, unused, reason = "released files are not edited")]
#[path = "../../../../tests/released"]
mod released {
    // `crashes` and `suspects` import these from their parent.
    use crate::memory::{HOUR, start};

    #[path = "2bf268d/redlock-claims/tests/queue/claims.rs"]
    mod claims;
    #[path = "2bf268d/redlock-claims/tests/queue/items.rs"]
    mod items;
    #[path = "2bf268d/redlock-claims/tests/queue/support.rs"]
    pub(crate) mod support;
    #[path = "3fb1bc4/redlock-claims/tests/queue/blocking.rs"]
    mod blocking;
    #[path = "3fb1bc4/redlock-claims/tests/smol.rs"]
    mod smol;
    #[path = "127be6e/redlock-claims/tests/queue/memory/crashes.rs"]
    mod crashes;
    #[path = "127be6e/redlock-claims/tests/queue/inspect.rs"]
    mod inspect;
    #[path = "127be6e/redlock-claims/tests/queue/stats.rs"]
    mod stats;
    #[path = "9ec0e89/redlock-claims/tests/queue/blocking.rs"]
    mod blocking_items;
    #[path = "9ec0e89/redlock-claims/tests/queue/inspect.rs"]
    mod cut_reasons;
    #[path = "9ec0e89/redlock-claims/tests/queue/memory/crashes.rs"]
    mod suspects;
    #[path = "f61c7b3/redlock-claims/tests/queue/batches/dead_letters.rs"]
    mod dead_letters;
}

use self::released::support;
