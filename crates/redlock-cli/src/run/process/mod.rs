//! The process of the command: its start, its process group, its signals and its terminal.

pub(super) mod child;
pub(crate) mod exec;
mod not_started;
pub(super) mod signals;
pub(super) mod start_report;
pub(super) mod terminal;
