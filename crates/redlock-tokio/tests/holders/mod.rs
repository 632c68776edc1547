//! Labels and holders on real servers. The adapter does not matter to them.

use std::assert_matches;
use std::time::Duration;

use futures_util::future::join_all;
use redlock_tests::harness::{Cluster, HANG_LIMIT, Relay, Server, may_own_servers};
use redlock_tokio::{Config, Error, Manager};

fn config() -> Config {
    Config::builder()
        .ttl(5 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .build()
        .expect("valid settings")
}

#[tokio::test]
async fn acquire_with_a_label_is_one_set_and_its_holder_one_get() {
    redlock_tests::needs!(RedisTypes);
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().start();
    let manager = Manager::single(server.url(), config()).unwrap();
    let lock = manager.lock("r").label("10.0.0.7:8080");
    // The first acquire at a node is a script.
    lock.acquire().await.unwrap().release().await.unwrap();
    let calls = || ["set", "get", "eval", "evalsha"].map(|name| server.command_calls(name));
    let [set, get, eval, evalsha] = calls();
    let lease = lock.acquire().await.unwrap();
    let holder = manager.holder("r").await.unwrap().unwrap();
    assert_eq!(calls(), [set + 1, get + 1, eval, evalsha]);
    assert_eq!(holder.label(), Some("10.0.0.7:8080"));
    assert!(
        server
            .get("r")
            .unwrap()
            .starts_with(lease.token().to_hex().as_str())
    );

    redis::cmd("HSET")
        .arg(&["hash", "a", "b"])
        .exec(&mut server.connection())
        .unwrap();
    redis::cmd("SET")
        .arg("bytes")
        .arg(b"\xff\n")
        .exec(&mut server.connection())
        .unwrap();
    for key in ["hash", "bytes"] {
        assert_eq!(manager.holder(key).await.unwrap().unwrap().label(), None);
    }
}

#[tokio::test]
async fn all_scripts_take_labels_with_one_node_down_and_one_far_away() {
    if !may_own_servers() {
        return;
    }
    let servers = [(); 3].map(|()| Server::builder().direct().password("secret").start());
    let relay = Relay::start(servers[1].address());
    relay.delay_replies(Duration::from_millis(30));
    let urls = [
        servers[0].url(),
        format!("redis://:secret@{}", relay.address()),
        servers[2].url(),
    ];
    servers[2].kill();
    let manager = Manager::redlock(urls, config()).unwrap();
    join_all((0..64).map(async |number| {
        let (key, keeps) = (format!("r{number}"), number & 4 != 0);
        let lock = if number & 1 == 0 {
            manager.lock(&*key)
        } else {
            manager.lock_all([&*key, &format!("{key}+")])
        };
        let lock = if number & 2 == 0 {
            lock
        } else {
            lock.shared_fencing("counter")
        };
        let lock = if keeps {
            lock.hold_at_least(5 * HANG_LIMIT)
        } else {
            lock
        };
        let lease = lock.label("für alle").acquire().await.unwrap();
        lease.extend(5 * HANG_LIMIT).await.unwrap();
        assert_eq!(
            manager.holder(&*key).await.unwrap().unwrap().label(),
            Some("für alle")
        );
        lease.release().await.unwrap();
        assert_eq!(
            manager
                .holder(key)
                .await
                .unwrap()
                .map(|holder| holder.is_released()),
            keeps.then_some(true)
        );
    }))
    .await;
    servers[0].kill();
    assert_matches!(
        manager.holder("r4").await,
        Err(Error::HolderUnknown(unknown)) if unknown.failures.len() == 2
    );
}

#[tokio::test]
async fn watch_follows_a_key_to_another_shard() {
    redlock_tests::needs!(Administration);
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::start();
    let manager = || Manager::single(cluster.url(), config()).unwrap();
    let mut watch = manager().watch_holder("r");
    assert_eq!(watch.next().await, Some(Ok(None)));
    cluster.move_slot_of("r", (cluster.shard_of("r") + 1) % 3);
    let lease = manager().lock("r").label("moved").acquire().await.unwrap();
    assert_eq!(
        watch.next().await.unwrap().unwrap().unwrap().label(),
        Some("moved")
    );
    lease.release().await.unwrap();
    assert_eq!(watch.next().await, Some(Ok(None)));
}
