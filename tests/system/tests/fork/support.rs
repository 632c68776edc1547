//! The runtimes and the nodes of these tests.

use std::time::Duration;

use redlock_driver::{AioConnection, Config, Connect, Lease, Manager, Node, Runtime};
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, Relay, shared_primaries, unique};
use redlock_tokio::Tokio;
use tokio::runtime::Builder;

/// So long that the parent sends no renewal.
pub(crate) const TTL: Duration = Duration::from_secs(600);

/// Runs futures to their end.
pub(crate) trait Executor {
    fn run<T>(&self, future: impl Future<Output = T>) -> T;
}

impl Executor for tokio::runtime::Runtime {
    fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.block_on(future)
    }
}

impl Executor for redlock_smol::Smol {
    fn run<T>(&self, future: impl Future<Output = T>) -> T {
        smol::block_on(future)
    }
}

impl Executor for redlock_async_std::AsyncStd {
    fn run<T>(&self, future: impl Future<Output = T>) -> T {
        async_std::task::block_on(future)
    }
}

pub(crate) fn current_thread() -> tokio::runtime::Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

pub(crate) fn multi_thread() -> tokio::runtime::Runtime {
    Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap()
}

pub(crate) fn config() -> Config {
    Config::builder()
        .ttl(TTL)
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap()
}

/// Returns settings for a parent whose runtime goes on beside the child. With the restart guard, it
/// would read its keys twice a second, which looks like a write of the child.
pub(crate) fn silent_config() -> Config {
    let settings = config().to_builder();
    settings.restart_guard(Duration::ZERO).build().unwrap()
}

pub(crate) fn redis_relay() -> Relay {
    Relay::start(shared_primaries(1)[0].address())
}

/// A manager, and the relay through which it reaches its server.
pub(crate) type Relayed<R> = (Manager<R>, Relay);

pub(crate) fn on_redis<R: Connect + Default>() -> Relayed<R> {
    let relay = redis_relay();
    (Manager::single(relay.url(), config()).unwrap(), relay)
}

pub(crate) fn silent_on_redis<R: Connect + Default>() -> Relayed<R> {
    let relay = redis_relay();
    (
        Manager::single(relay.url(), silent_config()).unwrap(),
        relay,
    )
}

pub(crate) fn on_etcd(servers: &EtcdCluster) -> Relayed<Tokio> {
    let relay = Relay::start(servers.urls()[0].replace("http://", ""));
    (
        Manager::single(EtcdNode::new([relay.address()]), config()).unwrap(),
        relay,
    )
}

pub(crate) async fn on_own_connection() -> Relayed<Tokio> {
    let relay = redis_relay();
    let client = redis::Client::open(relay.url()).unwrap();
    let settings = redis::AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    let connection = client
        .get_multiplexed_async_connection_with_config(&settings)
        .await
        .unwrap();
    (
        Manager::single(
            Node::connection("own", AioConnection::from(connection)),
            config(),
        )
        .unwrap(),
        relay,
    )
}

/// Acquires a free resource.
pub(crate) async fn acquire<R: Runtime>(manager: &Manager<R>) -> Lease<R> {
    manager.lock(unique("fork")).try_acquire().await.unwrap()
}

/// Checks that the server still has the lease, and that the manager works.
pub(crate) async fn assert_works<R: Runtime>(manager: &Manager<R>, lease: Lease<R>) {
    assert!(lease.is_valid());
    lease.extend(TTL).await.unwrap();
    lease.release().await.unwrap();
    acquire(manager).await.release().await.unwrap();
}
