//! The parts of a node's machine that decide about requests which are on no connection.

pub(super) mod acceptance;
pub(super) mod recent_releases;
pub(super) mod redirects;
pub(super) mod repeated_releases;
pub(super) mod resend;
pub(super) mod waiting;
