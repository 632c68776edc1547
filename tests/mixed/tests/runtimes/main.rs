//! Tests that need all adapters. They share a program, because each runtime is a copy of the driver to compile.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod exclusion;
mod features;
mod guide;
mod readmes;

/// The programs of the guide of a released state, with their tests of that time.
#[rustfmt::skip]
#[allow(clippy::all, deprecated, unused, reason = "released files are not edited")]
#[path = "../../../released/127be6e/tests/mixed/tests/runtimes/guide"]
mod released_guide {
    macro_rules! include_example {
        ($file:literal) => {
            include!(concat!(std::env!("OUT_DIR"), "/released-guide/", $file, ".rs"));
        };
    }

    mod leader;
    mod process;
    mod queue_worker;

    mod testing {
        include_example!("testing/0");
        include_example!("testing/1");
    }
}
