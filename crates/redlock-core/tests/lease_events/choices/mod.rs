//! Turns bytes into settings, steps and replies.

pub(crate) mod bytes;
pub(crate) mod reply;
pub(crate) mod setup;
pub(crate) mod step;
