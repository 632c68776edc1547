//! Tests of signals: sent by a process, by a supervisor or by a terminal.

mod forwarding;
mod group;
#[cfg(target_os = "linux")]
mod process_1;
mod supervisors;
#[cfg(target_os = "linux")]
mod terminal;
mod worker;
