//! Runs the suite for all adapters on tokio's runtime with several threads.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

mod holders;
mod stopped_runtime;

use std::future::Future;

fn block_on(test: impl Future<Output = ()>) {
    tokio::runtime::Runtime::new()
        .expect("a runtime")
        .block_on(test);
}

redlock_tests::suite!(redlock_tokio::Tokio, block_on);
