//! Runs the released tests of the program: see `tests/released/README.md`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]
#![allow(
    clippy::all,
    deprecated,
    unused,
    reason = "released files are not edited"
)]

#[path = "black_box/support/mod.rs"]
mod support;

#[rustfmt::skip]
#[path = "../../../target/released-sources"]
mod released {
    #[path = "127be6e/crates/redlock-cli/tests/black_box/queue/mod.rs"]
    mod queue;
    #[path = "f61c7b3/crates/redlock-cli/tests/black_box/run/exit_codes.rs"]
    mod exit_codes;
}
