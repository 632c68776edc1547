//! Runs the examples of the crates as programs.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

use std::io::{BufRead as _, BufReader, Lines};
use std::process::{Child, ChildStdout, Command, Stdio};

use redlock_tests::harness::{HANG_LIMIT, Server, own_servers, wait_until};
use rustix::process::{Pid, Signal, kill_process};

#[test]
fn quickstart_outlasts_its_ttl_and_leaves_only_its_counter() {
    let Some(nodes) = own_servers(1) else { return };

    let mut example = Example::start(env!("CARGO_BIN_EXE_example-quickstart"), &nodes);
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
        let mut example = Example::start(env!("CARGO_BIN_EXE_example-guarded-write"), nodes);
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

    let mut example = Example::start(env!("CARGO_BIN_EXE_example-cron"), &nodes);
    example.await_line("is ready");
    let first_tick = example.line();
    assert!(
        first_tick.ends_with("another process runs it"),
        "{first_tick}"
    );

    for node in &nodes {
        node.del(RESOURCE);
    }
    example.await_line(&format!("process {} runs it", example.child.id()));

    kill_process(Pid::from_child(&example.child), Signal::INT).unwrap();
    example.await_line("has given back everything");
    example.finish();
}

#[test]
fn blocking_acquires_extends_and_releases() {
    let Some(nodes) = own_servers(3) else { return };

    let mut example = Example::start(env!("CARGO_BIN_EXE_example-blocking"), &nodes);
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
    let mut example = Example::start(env!("CARGO_BIN_EXE_example-own-runtime"), &[]);
    example.await_line("held for");
    example.finish();
}

/// A running example. It is killed when this is dropped.
struct Example {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Example {
    /// Starts the program with the URLs of the nodes as its arguments.
    fn start(program: &str, nodes: &[Server]) -> Self {
        let mut child = Command::new(program)
            .args(nodes.iter().map(|node| node.url()))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(child.stdout.take().unwrap()).lines();

        Self { child, output }
    }

    /// Waits for the next line of its output.
    #[track_caller]
    fn line(&mut self) -> String {
        let Some(line) = self.output.next() else {
            panic!("the example has ended early: {:?}", self.child.wait());
        };

        line.unwrap()
    }

    /// Waits for a line that contains `part`.
    #[track_caller]
    fn await_line(&mut self, part: &str) {
        while !self.line().contains(part) {}
    }

    /// Waits for its end, and panics if it has failed.
    #[track_caller]
    fn finish(mut self) {
        wait_until("the example has ended", HANG_LIMIT, || {
            self.child.try_wait().unwrap().is_some()
        });

        let status = self.child.wait().unwrap();
        assert!(status.success(), "{status}");
    }
}

impl Drop for Example {
    fn drop(&mut self) {
        // The process has already ended, unless the test has failed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
