//! Helpers for the tests: start the program, wait for it, and look at what it leaves.

mod command;
mod files;
#[cfg(target_os = "linux")]
mod machine;
mod operator;
#[cfg(target_os = "linux")]
mod pty;
mod running;
mod servers;

pub(crate) use command::{
    DEFAULT_SIGNALS, HAS_LOG_EVENTS, call, node_options, redlock, run, run_script, subcommand,
    unhurried,
};
pub(crate) use files::Files;
#[cfg(target_os = "linux")]
pub(crate) use machine::{await_helper, can_run, children, only_child};
pub(crate) use operator::find_and_end_a_stuck_job;
#[cfg(target_os = "linux")]
pub(crate) use pty::Pty;
pub(crate) use running::{Finished, Running, is_alive, send};
pub(crate) use servers::{SLACK, is_anywhere, ms, shared, urls};
