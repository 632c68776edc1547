//! One queue on a real server: its items, its claims, bad input, and faults.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod bad_input;
mod batches;
mod blocking;
mod claims;
mod connection;
mod deployments;
mod faults;
mod idle_workers;
mod inspect;
mod items;
mod limits;
mod memory;
mod no_password;
mod readme;
mod restart;
mod runtimes;
mod stats;
mod stored;
mod support;
mod suspects;
mod transient;
mod unlisted;
mod yielding;
