//! Tests of servers that fail, restart or reply with errors, also behind sentinels and in clusters.

pub mod broken_node;
pub mod cluster;
pub mod error_codes;
pub mod new_server;
pub mod restart_guard;
pub mod restore;
pub mod sentinel;
