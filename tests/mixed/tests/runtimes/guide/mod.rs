//! The Rust programs of the guide, as they are printed. `build.rs` extracts them.

/// Includes an example by its chapter and its number there.
macro_rules! include_example {
    ($file:literal) => {
        include!(concat!(std::env!("OUT_DIR"), "/guide/", $file, ".rs"));
    };
}

mod leader;
mod process;
mod queue_worker;

mod testing {
    include_example!("testing/0");
    include_example!("testing/1");
}
