//! The recipes for TLS, and for a program that has its own connections to Redis.

use std::time::Duration;

use redlock_tests::harness::{HANG_LIMIT, Relay, Server, may_own_servers, own_servers, unique};
use redlock_tests::manual::locker;
use redlock_tests::tls::{Authority, TlsServer};

use crate::readmes::set_urls;

include_examples!("reference/connecting": 3 4);

mod tls {
    include_examples!("reference/connecting": 0);

    pub(super) const MANAGER: fn(&std::path::Path) -> anyhow::Result<Manager> = manager_with_tls;
}

fn manager_on(connection: &redis::aio::ConnectionManager) -> Result<Manager, ConfigError> {
    Manager::single(fragment!("reference/connecting": 5), Config::default())
}

#[tokio::test]
async fn lease_is_held_with_a_password_tls_and_a_private_ca() {
    if !may_own_servers() {
        return;
    }
    let authority = Authority::new();
    let settings = Server::builder()
        .password("admin")
        .config(&locker("right", &[]));
    let tls = TlsServer::start_with(
        settings,
        &authority,
        &authority.identity("127.0.0.1"),
        false,
    );
    let ca_file = std::env::temp_dir().join(unique("redlock-ca"));
    std::fs::write(&ca_file, authority.certificate()).unwrap();

    set_urls([format!("rediss://locker:right@{}", tls.address())]);
    let manager = tls::MANAGER(&ca_file);
    std::fs::remove_file(&ca_file).unwrap();

    let lock = manager.unwrap().lock("lock:a");
    let _lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
    assert!(tls.server.get("lock:a").is_some());
}

#[tokio::test]
async fn lease_is_held_through_an_existing_client_or_connection_manager() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let client = redis::Client::open(servers[0].url()).unwrap();
    let connection = client.get_connection_manager().await.unwrap();

    for (key, manager) in [("a", manager_for(&client)), ("b", manager_on(&connection))] {
        let lock = manager.unwrap().lock(key);
        let _lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
        assert!(servers[0].get(key).is_some());
    }
}

#[tokio::test]
async fn response_timeout_of_a_pool_applies_only_to_its_other_users() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let relay = Relay::start(servers[0].address());
    let settings = deadpool_redis::Config::from_url(relay.url());
    let pool = settings
        .create_pool(Some(deadpool_redis::Runtime::Tokio1))
        .unwrap();
    let lock = manager_from(pool.clone()).unwrap().lock("a");
    let lock = lock.configure(|it| it.ttl(5 * HANG_LIMIT).operation_timeout(HANG_LIMIT));
    let lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
    let mut other = pool.get().await.unwrap();

    relay.delay_replies(Duration::from_millis(800));
    lease.extend(5 * HANG_LIMIT).await.unwrap();
    lease.release().await.unwrap();
    lock.try_acquire().await.unwrap().release().await.unwrap();
    assert_eq!(servers[0].get("a"), None);

    relay.hold_replies(true);
    let ping = redis::cmd("PING");
    let ping = tokio::time::timeout(HANG_LIMIT, ping.exec_async(&mut other));
    assert!(ping.await.unwrap().unwrap_err().is_timeout());
}
