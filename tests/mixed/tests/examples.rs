//! Runs the examples of the crates as programs.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

#[allow(
    dead_code,
    unreachable_pub,
    clippy::needless_pass_by_ref_mut,
    reason = "the released tests share this helper, and have other lints"
)]
#[path = "../../released/tests/support/mod.rs"]
mod support;

use std::thread;
use std::time::Duration;

use redlock_tests::harness::{Server, own_servers};
use support::Program;

#[test]
fn quickstart_outlasts_its_ttl_and_leaves_only_its_counter() {
    let Some(nodes) = own_servers(1) else { return };

    let example = start(env!("CARGO_BIN_EXE_example-quickstart"), &nodes);
    example.await_line("fencing token 1");
    example.await_line("12 pages written");
    example.await_line("extended");
    example.await_line("released");
    example.finish();

    assert_eq!(
        nodes[0].keys_matching("*"),
        ["lock:quickstart:{report}:fence"]
    );
}

#[test]
fn guarded_write_refuses_the_paused_holder_in_memory_and_on_redis() {
    let Some(nodes) = own_servers(1) else { return };

    for nodes in [&[], &nodes[..]] {
        let example = start(env!("CARGO_BIN_EXE_example-guarded-write"), nodes);
        example.await_line("writes 41: done");
        example.await_line("writes 40: done");
        example.await_line("writes 99: REFUSED");
        example.await_line("in stock: 40");
        example.finish();
    }
}

#[test]
fn cron_skips_a_tick_that_is_taken_and_runs_a_later_one() {
    const RESOURCE: &str = "lock:example:report";
    let Some(nodes) = own_servers(3) else { return };
    for node in &nodes {
        node.set(RESOURCE, "another process");
    }

    let example = start(env!("CARGO_BIN_EXE_example-cron"), &nodes);
    example.await_line("is ready");
    let first_tick = example.line();
    assert!(
        first_tick.ends_with("another process runs it"),
        "{first_tick}"
    );

    for node in &nodes {
        node.del(RESOURCE);
    }
    // A skipped tick has "another" before this word.
    example.await_line(": process ");

    example.interrupt();
    example.await_line("has given back everything");
    example.finish();
}

#[test]
fn cron_runs_a_tick_at_which_its_only_server_stalls() {
    const PERIOD_MS: u64 = 4_000;
    let Some(nodes) = own_servers(1) else { return };
    let stall_past_the_next_tick = || {
        let (seconds, micros): (u64, u64) = redis::cmd("TIME")
            .query(&mut nodes[0].connection())
            .unwrap();
        let since_tick = (seconds * 1_000 + micros / 1_000) % PERIOD_MS;
        let stall = Duration::from_millis(PERIOD_MS - since_tick + 350);
        nodes[0].pause_all(stall);
        thread::sleep(stall + Duration::from_millis(PERIOD_MS / 2));
    };

    thread::scope(|scope| {
        let first_job = scope.spawn(|| {
            start(env!("CARGO_BIN_EXE_example-cron"), &nodes).await_line(": process ");
        });
        while !first_job.is_finished() {
            stall_past_the_next_tick();
        }
    });
}

#[test]
fn blocking_acquires_extends_and_releases() {
    let Some(nodes) = own_servers(3) else { return };

    let example = start(env!("CARGO_BIN_EXE_example-blocking"), &nodes);
    example.await_line("Acquired");
    example.await_line("Extended");
    example.await_line("Released");
    example.finish();

    for node in &nodes {
        assert_eq!(node.get("lock:example"), None);
    }
}

#[test]
fn own_runtime_passes_the_conformance_checks_and_holds_a_lease() {
    let example = start(env!("CARGO_BIN_EXE_example-own-runtime"), &[]);
    example.await_line("held for");
    example.finish();
}

/// Starts an example with the URLs of the nodes as its arguments.
fn start(example: &str, nodes: &[Server]) -> Program {
    let urls: Vec<_> = nodes.iter().map(|node| node.url()).collect();
    Program::start(example, &urls)
}
