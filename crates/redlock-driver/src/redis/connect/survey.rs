//! Reaches all servers behind a host: each address of its name, and each back end of a balancer.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use redlock_core::Instant;

use super::dial::Attempt;
use super::server::Server;
use super::url::node_name;
use crate::redis::socket::Connect;
use crate::runtime::timeout::{sleep, timeout_at};

/// Runs `query` several times, spread over all addresses of `hosts`. Returns the results that have
/// come by `deadline`, each with the address that was dialled.
///
/// `query` gets a host, and the attempt with which it must connect to it.
pub(crate) async fn query_each_address<'a, T, F: Future<Output = Option<T>>>(
    runtime: &impl Connect,
    hosts: &'a [Server],
    deadline: Instant,
    query: impl Fn(&'a Server, Attempt) -> F,
) -> Vec<(Arc<str>, T)> {
    let query = &query;
    let by_host = hosts.iter().map(|host| {
        let connections = MIN_CONNECTIONS.div_ceil(hosts.len());
        query_host(runtime, host, connections, deadline, move |attempt| {
            query(host, attempt)
        })
    });

    join_all(by_host).await.into_iter().flatten().collect()
}

/// Runs `query` so many times at once, for the addresses of a host in turn. Returns the results that
/// have come by `deadline`.
pub(crate) async fn query_at_once<T, F: Future<Output = Option<T>>>(
    runtime: &impl Connect,
    host: &Server,
    connections: usize,
    deadline: Instant,
    query: impl Fn(Attempt) -> F,
) -> Vec<T> {
    let addresses = addresses(runtime, host, deadline).await;

    let mut queries = Vec::new();
    for address in addresses.into_iter().cycle().take(connections) {
        queries.push(query_address(runtime, address, deadline, &query));
    }
    join_all(queries)
        .await
        .into_iter()
        .flatten()
        .flatten()
        .collect()
}

/// Runs `query` for one address. Returns `None` if it has not ended by `deadline`.
async fn query_address<F: Future>(
    runtime: &impl Connect,
    address: Option<SocketAddr>,
    deadline: Instant,
    query: impl Fn(Attempt) -> F,
) -> Option<F::Output> {
    let attempt = Attempt::until(deadline).with_address(address);
    timeout_at(runtime, deadline, query(attempt)).await
}

/// Runs `query` at least `connections` times for one host, if the time allows.
async fn query_host<T, F: Future<Output = Option<T>>>(
    runtime: &impl Connect,
    host: &Server,
    connections: usize,
    deadline: Instant,
    query: impl Fn(Attempt) -> F,
) -> Vec<(Arc<str>, T)> {
    let mut addresses = addresses(runtime, host, deadline).await;
    addresses.truncate(MAX_ADDRESSES);
    if let [only] = addresses[..] {
        addresses.resize(AT_ONCE, only);
    }

    let query = &query;
    let times = connections.div_ceil(addresses.len().max(1));
    let query_repeatedly = |address: Option<SocketAddr>, deadline| async move {
        let name: Arc<str> = match address {
            Some(address) => address.to_string().into(),
            None => node_name(host.client()),
        };

        let mut results = Vec::new();
        for _ in 0..times {
            // The previous connection is closed by its task, which must run first.
            sleep(runtime, Duration::from_millis(1)).await;

            match query_address(runtime, address, deadline, query).await {
                Some(Some(result)) => results.push((Arc::clone(&name), result)),
                Some(None) => {}
                None => break,
            }
        }
        results
    };

    let mut results = Vec::new();
    let mut groups = addresses.chunks(AT_ONCE);
    while let Some(group) = groups.next() {
        // An address that is silent must leave the later ones their share of the time.
        let now = runtime.now();
        let share = deadline.saturating_since(now) / (groups.len() as u32 + 1);
        let end = now.saturating_add(share);

        let mut queries = Vec::new();
        for address in group {
            queries.push(query_repeatedly(*address, end));
        }
        results.extend(join_all(queries).await.into_iter().flatten());
    }
    results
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
const MAX_ADDRESSES: usize = 32;

/// How many queries of one host run at a time. All of its addresses may lead to one server, which
/// refuses other clients when it reaches its `maxclients`.
const AT_ONCE: usize = 2;
