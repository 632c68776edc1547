//! The released examples still work.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod support;

use redlock_tests::harness::own_servers;
use support::Program;

#[test]
fn quickstart() {
    // Its keys are the same in each run, so it must not use servers that others use.
    let Some(nodes) = own_servers(1) else { return };
    let program = Program::start(env!("CARGO_BIN_EXE_released-quickstart"), &[nodes[0].url()]);
    program.await_line("fencing token 1");
    program.await_line("released");
    program.finish();
}

#[test]
fn guarded_write() {
    let program = Program::start(env!("CARGO_BIN_EXE_released-guarded-write"), &[]);
    program.await_line("in stock: 40");
    program.finish();
}

#[test]
fn cron() {
    let Some(nodes) = own_servers(3) else { return };
    let urls: Vec<String> = nodes.iter().map(|node| node.url()).collect();
    let program = Program::start(env!("CARGO_BIN_EXE_released-cron"), &urls);
    program.await_line("runs it");
    program.interrupt();
    program.await_line("has given back everything");
    program.finish();
    assert!(nodes.iter().all(|node| node.keys_matching("*").is_empty()));
}

#[test]
fn blocking() {
    let Some(nodes) = own_servers(3) else { return };
    let urls: Vec<String> = nodes.iter().map(|node| node.url()).collect();
    let program = Program::start(env!("CARGO_BIN_EXE_released-blocking"), &urls);
    program.await_line("Acquired");
    program.await_line("Extended");
    program.await_line("Released");
    program.finish();
}

#[test]
fn own_runtime() {
    let program = Program::start(env!("CARGO_BIN_EXE_released-own-runtime"), &[]);
    program.await_line("held for");
    program.finish();
}
