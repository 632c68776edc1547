//! Leases on a Redis Cluster: here through connections of the `redis` crate, and in the modules by its URL.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod health;
mod line;
mod refusals;
mod runtimes;
mod sentinels;
mod settings;
mod timeouts;
mod urls;

use std::future::Future;
use std::sync::{Arc, Mutex};

use redis::cluster::{ClusterClientBuilder, NodeAddress};
use redis::cluster_async::ClusterConnection;
use redlock_tests::harness::{
    Cut, HANG_LIMIT, Relay, Server, ServerBuilder, may_own_servers, wait_until,
};
use redlock_tokio::{AioConnection, BasicAuth, Config, Error, Manager, Node, credentials_fn};

fn block_on(test: impl Future<Output = ()>) {
    tokio::runtime::Runtime::new()
        .expect("a runtime")
        .block_on(test);
}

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

redlock_tests::cluster_suite!(redlock_tokio::Tokio, block_on, connect);

/// A cluster of one node, and a relay in front of it.
fn cluster_behind_relay() -> (Server, Relay) {
    let server = single_shard_cluster(Server::builder());
    let relay = Relay::start(server.address());
    (server, relay)
}

/// A cluster of one node.
fn single_shard_cluster(server: ServerBuilder) -> Server {
    let server = server.arg("--cluster-enabled", "yes").start();
    let mut slots = redis::cmd("CLUSTER");
    slots.arg("ADDSLOTS");
    (0..16_384).for_each(|slot| {
        slots.arg(slot);
    });
    slots.exec(&mut server.connection()).unwrap();
    wait_until("the cluster is ready", HANG_LIMIT, || {
        let info: String = redis::cmd("CLUSTER")
            .arg("INFO")
            .query(&mut server.connection())
            .unwrap();
        info.contains("cluster_state:ok")
    });
    server
}

/// With retries, the client sends the command again. The second `SET` finds the key of the first one, and the resource
/// seems to be locked by another client.
#[tokio::test]
#[ignore = "slow"]
async fn lost_reply_is_an_unknown_outcome_without_retries() {
    if !may_own_servers() {
        return;
    }
    for retries in [0, 3] {
        let (server, relay) = cluster_behind_relay();
        // The cluster reports the server's own address, which is replaced by the relay's.
        let address = |port| NodeAddress::new("127.0.0.1", port);
        let through_relay = [(address(server.port()), address(relay.port()))];
        let client = ClusterClientBuilder::new([relay.url()])
            .node_address_map(through_relay.into())
            .retries(retries)
            .min_retry_wait(1)
            .build()
            .unwrap();
        let connection = client.get_async_connection().await.unwrap();
        let config = Config::builder()
            .operation_timeout(HANG_LIMIT)
            .attempts(1)
            .fencing_by_clock(false)
            .build()
            .unwrap();
        let manager = Manager::single(
            Node::cluster("shards", AioConnection::from(connection)),
            config,
        )
        .unwrap();
        let lock = manager.lock("{a}").fencing("{a}:fence");
        // From here on the server knows the script.
        lock.acquire().await.unwrap().release().await.unwrap();
        relay.cut_replies_after(0, Cut::Reset);
        let failure = match lock.acquire().await {
            Err(Error::NotAcquired(failure)) => failure,
            other => panic!("{other:?}"),
        };
        println!("with {retries} retries: {failure}");
        assert_eq!(
            server.get("{a}:fence").as_deref(),
            Some("2"),
            "the script was executed once"
        );
        assert_eq!(
            (failure.is_unreachable(), failure.is_taken()),
            (retries == 0, retries > 0),
            "{failure}"
        );
        manager.close().await;
        assert_eq!(server.get("{a}"), None);
    }
}

/// The `redis` crate's client calls the function whenever it connects to a shard.
#[tokio::test]
#[ignore = "slow"]
async fn cluster_credentials_come_from_a_function() {
    if !may_own_servers() {
        return;
    }
    let server = single_shard_cluster(Server::builder().password("sesame"));
    let current = Arc::new(Mutex::new("sesame"));
    let credentials = credentials_fn({
        let current = Arc::clone(&current);
        move || {
            let password = current.lock().unwrap().to_owned();
            async { Ok(BasicAuth::new("default".to_owned(), password)) }
        }
    });
    let client = ClusterClientBuilder::new([format!("redis://{}", server.address())])
        .set_credentials_provider(credentials)
        .retries(0)
        .build()
        .unwrap();
    let connection = AioConnection::from(client.get_async_connection().await.unwrap());
    let config = Config::builder()
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap();
    let manager = Manager::single(Node::cluster("shards", connection), config).unwrap();
    manager
        .lock("{a}")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();

    let mut admin = server.connection();
    redis::cmd("CONFIG")
        .arg(&["SET", "requirepass", "open"])
        .exec(&mut admin)
        .unwrap();
    *current.lock().unwrap() = "open";
    redis::cmd("CLIENT")
        .arg(&["KILL", "TYPE", "normal"])
        .exec(&mut admin)
        .unwrap();
    manager
        .lock("{a}")
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    manager.close().await;
}
