//! Prints the effects of a fault, for the table in `docs/internals/connections.md`.

use std::time::Duration;

/// Prints one line: the fault, what the caller saw, after how long, and what was left on the nodes. Visible with `cargo
/// test -- --nocapture`.
pub fn report(fault: &str, seen: &str, took: Duration, left: &str) {
    println!("fault: {fault}; seen: {seen}; took: {took:.1?}; left: {left}");
}
