//! Tests of the built program against real servers: exit codes, output, the environment and signals of the command, and
//! the keys that stay in Redis.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests fail by panicking"
)]
#![cfg_attr(
    not(target_os = "linux"),
    allow(unused_imports, dead_code, reason = "some tests exist only on Linux")
)]

mod support;

mod failures;
mod holders;
mod manual;
mod nodes;
mod output;
mod queue;
mod run;
#[cfg(target_os = "linux")]
mod services;
mod signals;
#[cfg(target_os = "linux")]
mod work;

/// The tests of `redlock queue` in a released state.
#[rustfmt::skip]
#[allow(clippy::all, deprecated, unused, reason = "released files are not edited")]
#[path = "../../../../tests/released/127be6e/redlock-cli/tests/black_box/queue/mod.rs"]
mod released_queue;

/// The tests of the exit codes in a released state.
#[rustfmt::skip]
#[allow(clippy::all, deprecated, unused, reason = "released files are not edited")]
#[path = "../../../../tests/released/f61c7b3/redlock-cli/tests/black_box/run/exit_codes.rs"]
mod released_exit_codes;
