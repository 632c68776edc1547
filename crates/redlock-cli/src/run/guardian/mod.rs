//! The guardian: a second process that starts the command, and stops the [work](super::work).
//!
//! ```text
//! redlock run ─┬─ guardian ─┬─ command ── ...
//!              └─ witness   ├─ orphans of the command
//!                           └─ key listener, on a terminal
//! ```
//!
//! `redlock run` holds the lease, and tells the guardian through a pipe until when it is valid and
//! which signals to send. If the pipe closes or that time passes, the guardian stops the work by
//! itself. It has a process group of its own, so that a signal for the whole job does not reach it.
//! It is the ancestor of the work, so that no process of the work gets out of its sight.

mod clock;
pub(super) mod group_signals;
pub(super) mod handle;
mod machine;
pub(super) mod messages;
pub(crate) mod start;
mod watch;
pub(crate) mod witness;
