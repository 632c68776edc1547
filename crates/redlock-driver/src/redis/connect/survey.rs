//! Reaches all servers behind a host: each address of its name, and each back end of a balancer.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::join_all;
use redlock_core::Instant;

use super::dial::Attempt;
use super::server::Server;
use super::url::node_name;
use crate::redis::socket::Connect;
use crate::runtime::timeout::timeout_at;

/// Runs `query` several times at once, spread over all addresses of `hosts`. Returns the results
/// that have come by `deadline`, each with the address that was dialled.
///
/// `query` gets a host, and the attempt with which it must connect to it.
pub(crate) async fn query_each_address<'a, T, F: Future<Output = Option<T>>>(
    runtime: &impl Connect,
    hosts: &'a [Server],
    deadline: Instant,
    query: impl Fn(&'a Server, Attempt) -> F,
) -> Vec<(Arc<str>, T)> {
    let query = &query;
    let query_host = |host| async move {
        let addresses = addresses(runtime, host, deadline).await;
        let share = MIN_CONNECTIONS.div_ceil(hosts.len());
        let connections = addresses.len().clamp(share, MAX_CONNECTIONS_PER_HOST);

        let query_address = |address: Option<SocketAddr>| async move {
            let attempt = Attempt::until(deadline).with_address(address);
            let result = timeout_at(runtime, deadline, query(host, attempt)).await??;
            let name = match address {
                Some(address) => address.to_string().into(),
                None => node_name(host.client()),
            };
            Some((name, result))
        };
        let dialled = addresses.into_iter().cycle().take(connections);
        join_all(dialled.map(query_address)).await
    };

    let by_host = join_all(hosts.iter().map(query_host)).await;
    by_host.into_iter().flatten().flatten().collect()
}

/// Returns the addresses of a host. `None` stands for the one that the runtime chooses.
async fn addresses(
    runtime: &impl Connect,
    host: &Server,
    deadline: Instant,
) -> Vec<Option<SocketAddr>> {
    let attempt = Attempt::until(deadline);
    match timeout_at(runtime, deadline, host.addresses(runtime, &attempt)).await {
        Some(Ok(Some(addresses))) => addresses.into_iter().map(Some).collect(),
        Some(Ok(None)) => vec![None],
        Some(Err(_)) | None => Vec::new(),
    }
}

/// If a balancer picks one of two servers at random, these all reach the same in one of 512 cases.
const MIN_CONNECTIONS: usize = 10;

/// Bounds the connections for a long answer of DNS.
const MAX_CONNECTIONS_PER_HOST: usize = 32;
