//! Leases on a Redis Cluster, through smol.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use redis::cluster::ClusterClientBuilder;
use redis::cluster_async::ClusterConnection;
use redlock_smol::AioConnection;

async fn connect(urls: Vec<String>) -> AioConnection<ClusterConnection> {
    let client = ClusterClientBuilder::new(urls)
        .retries(0)
        .build()
        .expect("a client");
    client
        .get_async_connection()
        .await
        .expect("a connection")
        .into()
}

redlock_tests::cluster_suite!(redlock_smol::Smol, smol::block_on, connect);
