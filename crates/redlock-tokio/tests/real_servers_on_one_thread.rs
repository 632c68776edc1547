//! Runs the suite for all adapters on tokio's runtime with one thread.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::future::Future;

fn block_on(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(test);
}

redlock_tests::suite!(redlock_tokio::Tokio, block_on);
