//! Nodes that the user provides: connections of the `redis` crate, a cluster, a transport.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::assert_matches;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use redis::aio::{ConnectionManager, MultiplexedConnection};
use redlock_tests::harness::{HANG_LIMIT, Relay, Stopwatch, own_servers, shared_primaries, unique};
use redlock_tokio::custom::{Command, Reply, Transport};
use redlock_tokio::{
    AioConnection, Config, ConfigError, Error, Fault, Manager, MemoryServer, Node, Renewal, Tokio,
};

fn config() -> Config {
    Config::builder()
        .operation_timeout(HANG_LIMIT)
        .build()
        .expect("valid settings")
}

async fn multiplexed(url: &str) -> MultiplexedConnection {
    let client = redis::Client::open(url).expect("a client");
    let settings = redis::AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    client
        .get_multiplexed_async_connection_with_config(&settings)
        .await
        .expect("a connection")
}

#[tokio::test]
async fn connections_of_the_redis_crate_work_as_nodes() {
    redlock_tests::needs!(AllCommands);
    let nodes = shared_primaries(3);
    let mut connections = Vec::new();
    for node in &nodes {
        connections.push(Node::connection(
            node.address(),
            AioConnection::from(multiplexed(&node.url()).await),
        ));
    }
    let manager = Manager::redlock(connections, config()).unwrap();
    let key = unique("own");
    let lease = manager
        .lock(key.as_str())
        .auto_renew(Renewal::ThirdOfTtl)
        .acquire()
        .await
        .unwrap();
    lease.extend(Duration::from_secs(60)).await.unwrap();
    assert!(manager.lock(key.as_str()).try_acquire().await.is_err());
    lease.release().await.unwrap();
    manager.close().await;
    assert!(nodes.iter().all(|node| node.get(&key).is_none()));
}

/// A `ConnectionManager` reconnects for seconds. The operation timeout of the lease still holds.
#[tokio::test]
async fn operation_timeout_holds_on_a_connection_manager() {
    redlock_tests::needs!(AllCommands);
    let Some(servers) = own_servers(1) else {
        return;
    };
    let client = redis::Client::open(servers[0].url()).unwrap();
    let settings = redis::aio::ConnectionManagerConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    let connection: AioConnection<ConnectionManager> = client
        .get_connection_manager_with_config(settings)
        .await
        .unwrap()
        .into();
    let config = Config::builder()
        .attempts(1)
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap();
    let manager = Manager::single(Node::connection("managed", connection), config).unwrap();
    let lock = manager.lock("managed").fencing("managed-fence");
    lock.acquire().await.unwrap().release().await.unwrap();
    servers[0].kill();
    let lock = lock.configure(|settings| settings.operation_timeout(Duration::from_millis(200)));
    for _ in 0..3 {
        let watch = Stopwatch::start();
        let refused = lock.acquire().await.unwrap_err();
        assert!(refused.to_string().contains("managed"), "{refused}");
        // The `ConnectionManager` itself gives up after 9 s.
        assert!(
            watch.elapsed() < Duration::from_secs(4),
            "{:?}",
            watch.elapsed()
        );
    }
    servers[0].restart();
    drop(lock.acquire_within(HANG_LIMIT).await.unwrap());
}

#[tokio::test]
async fn lock_and_fencing_key_must_share_a_cluster_slot() {
    redlock_tests::needs!(AllCommands, Administration);
    let nodes = shared_primaries(1);
    let connection = multiplexed(&nodes[0].url()).await;
    let cluster = Node::cluster("shards", AioConnection::from(connection));
    let manager = Manager::single(cluster, config()).unwrap();
    let (plain, fence) = (unique("orders"), unique("fence"));
    let refused = manager
        .lock(plain.as_str())
        .fencing(fence.as_str())
        .acquire()
        .await
        .unwrap_err();
    assert_matches!(refused, Error::Config(ConfigError::CrossSlot { .. }));
    let message = refused.to_string();
    assert!(
        message.contains(&plain) && message.contains(&fence) && message.contains("{tag}"),
        "{message}"
    );
    assert!(nodes[0].get(&plain).is_none());

    let (tagged, fence) = (format!("{{{plain}}}"), format!("{{{plain}}}:fence"));
    let lease = manager
        .lock(tagged.as_str())
        .fencing(fence.as_str())
        .acquire()
        .await
        .unwrap();
    lease.release().await.unwrap();
    nodes[0].del(&fence);
}

#[tokio::test]
async fn connection_from_a_function_is_replaced_when_it_breaks_or_falls_silent() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let relay = Relay::start(servers[0].address());
    let client = redis::Client::open(relay.url()).unwrap();
    let node = Node::from_fn("pool", move || {
        let client = client.clone();
        async move {
            Ok(AioConnection::from(
                redlock_driver::dial(&client, &redlock_driver::dial_settings()).await?,
            ))
        }
    });
    let unprovable = Manager::single(node.clone(), Config::builder().replicas(1).build().unwrap());
    assert_matches!(unprovable, Err(ConfigError::ReplicasUnsupported { .. }));
    let manager = Manager::single(node, Config::default()).unwrap();
    for (fault, connections) in [
        Relay::reset_all,
        Relay::black_hole_existing,
        Relay::reset_all,
    ]
    .into_iter()
    .zip(1..)
    {
        let _lease = manager
            .lock(unique("pool"))
            .acquire_within(HANG_LIMIT)
            .await
            .unwrap();
        assert!(relay.connections() >= connections);
        fault(&relay);
    }

    let empty = Node::from_fn("pool", async || {
        Err::<AioConnection<MultiplexedConnection>, _>("it is empty".into())
    });
    let manager = Manager::single(
        empty,
        Config::builder()
            .operation_timeout(HANG_LIMIT)
            .build()
            .unwrap(),
    );
    let refused = manager
        .unwrap()
        .lock("a")
        .try_acquire()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("pool") && refused.contains("it is empty"),
        "{refused}"
    );
}

/// Counts the commands for a server in memory.
#[derive(Clone)]
struct Counting {
    sent: Arc<std::sync::atomic::AtomicUsize>,
    server: MemoryServer,
}

impl Transport for Counting {
    fn send(
        &self,
        command: &Command,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static {
        self.sent.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let reply = self
            .server
            .with(|node, now| node.execute(now, &command.key, &command.intent));
        async move { Ok(reply) }
    }
}

#[tokio::test(start_paused = true)]
async fn custom_transport_works_as_a_node() {
    let server = MemoryServer::new(Tokio::default());
    let counting = Counting {
        sent: Arc::default(),
        server,
    };
    let node = Node::transport("counted", counting.clone());
    let manager = Manager::single(node, Config::default()).unwrap();
    manager
        .lock("r")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    assert_eq!(counting.sent.load(std::sync::atomic::Ordering::Relaxed), 2);
}
