//! The parts of a node's machine that decide about its connections.

pub(super) mod age;
pub(super) mod backoff;
pub(super) mod dialer;
pub(super) mod host_name;
pub(super) mod idle;
pub(super) mod set;
pub(super) mod silence;
