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
mod replicas;
mod run;
#[cfg(target_os = "linux")]
mod services;
mod signals;
#[cfg(target_os = "linux")]
mod work;
