//! Starts the servers that a workload runs on.

use redlock_tests::harness::{Server, own_servers};

use crate::failure::Failure;

pub(crate) fn servers(count: usize) -> Result<Vec<Server>, Failure> {
    Ok(own_servers(count)
        .ok_or("the bench starts servers of its own: unset REDLOCK_REDIS_ADDRS")?)
}

pub(crate) fn urls(servers: &[Server]) -> Vec<String> {
    servers.iter().map(|server| server.url()).collect()
}
