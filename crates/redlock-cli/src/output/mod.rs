//! Formats text, and writes it to standard output and to standard error.

pub(crate) mod holder;
mod library_log;
pub(crate) mod log_events;
pub(crate) mod names;
pub(crate) mod stderr;
pub(crate) mod stdout;
pub(crate) mod table;
pub(crate) mod time;
