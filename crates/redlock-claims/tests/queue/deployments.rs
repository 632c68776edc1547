//! Queues on a cluster, with few rights, and with replicas.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use redis::cluster::ClusterClientBuilder;
use redis::cmd;
use redlock_claims::{Added, Claims};
use redlock_tests::harness::{Cluster, HANG_LIMIT, Server, may_own_servers, wait_until};
use redlock_tests::manual::{acl_rules, queue_permissions};
use redlock_tokio::{AioConnection, Config, IntoNode, Manager, Node, Tokio};

use crate::support::{Queue, ms, next};

fn queue(node: impl IntoNode<Tokio>, name: &str) -> Queue {
    let config = Config::builder()
        .ttl(HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap();
    Claims::new(&Manager::single(node, config).unwrap(), name).unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn queue_works_on_a_cluster() {
    redlock_tests::needs!(Administration);
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::start();
    let client = ClusterClientBuilder::new(cluster.urls())
        .retries(0)
        .build()
        .unwrap();
    let connection = AioConnection::from(client.get_async_connection().await.unwrap());
    // Each is on another shard, and none is told about new items.
    for name in ["a", "b", "c", "d", "shop:{jobs}", "}{a}{b}"] {
        let queue = queue(Node::cluster("shards", connection.clone()), name);
        let worker = queue.clone();
        let work = tokio::spawn(async move { next(&worker).await.complete().await });
        queue.add("item", name).await.unwrap();
        work.await.unwrap().unwrap();
        assert_eq!(queue.counts().await.unwrap().completed, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_follows_its_slot_to_another_shard() {
    redlock_tests::needs!(Administration);
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::start();
    let (queue, [new, _, old]) = (queue(cluster.url(), "a"), cluster.shards()) else {
        panic!("three shards")
    };
    queue.add("first", "").await.unwrap();
    let (held, worker) = (next(&queue).await, queue.clone());
    let work = tokio::spawn(async move { next(&worker).await.complete().await });
    wait_until("the worker watches", HANG_LIMIT, || {
        old.info("tracking_total_keys").as_deref() != Some("0")
    });
    let migration = cluster.begin_migration("a", old, new);
    migration.move_keys();
    let completed = tokio::spawn(held.complete());
    wait_until("a script is put off", HANG_LIMIT, || {
        new.info("errorstat_TRYAGAIN").is_some()
    });
    migration.finish();
    completed.await.unwrap().unwrap();
    queue.add("second", "").await.unwrap();
    work.await.unwrap().unwrap();
    assert_eq!(queue.counts().await.unwrap().completed, 2);
}

/// The rights that the README of 3fb1bc4 names. Users have set them up, so no further one may be needed.
const RIGHTS: &str = "+eval +evalsha +time +get +set +del +pttl +incr +hexists +hget +hmget +hset +hdel +rpush +lpush \
    +llen +lindex +lrem +zadd +zrem +zrange +zcard +zscore";

#[tokio::test]
async fn documented_rights_are_enough() {
    redlock_tests::needs!(Users, Administration);
    if !may_own_servers() {
        return;
    }
    let documented = BTreeSet::from_iter(queue_permissions());
    // Without the last two a queue works, but no replica confirms its writes.
    let rights = RIGHTS.split(' ').chain(["+info", "+wait"]);
    assert_eq!(documented, rights.map(str::to_owned).collect());

    for (name, keys) in [
        ("thumbnails", "~{thumbnails}:*"),
        ("lock:{thumbnails}", "~lock:*"),
    ] {
        let server = Server::start();
        let url = format!("redis://worker:secret@{}", server.address());
        use_all_calls(std::slice::from_ref(&server), &url, name, keys).await;
    }
}

#[tokio::test]
async fn documented_rights_are_enough_on_a_cluster() {
    redlock_tests::needs!(Users, Administration);
    if !may_own_servers() {
        return;
    }
    let (cluster, further) = (Cluster::start(), "+cluster|slots +asking");
    assert!(acl_rules("+cluster").starts_with(further));
    let url = cluster.url().replace("://", "://worker:secret@");
    use_all_calls(
        cluster.servers(),
        &url,
        "thumbnails",
        &format!("~{{thumbnails}}:* {further}"),
    )
    .await;
}

/// Uses a queue with [`RIGHTS`] and these `further` ones, and checks that no server has logged a refusal.
async fn use_all_calls(servers: &[Server], url: &str, name: &str, further: &str) {
    let mut user = cmd("ACL");
    user.arg("SETUSER")
        .arg("worker")
        .arg("on")
        .arg(">secret")
        .arg("-@all")
        .arg("+client|tracking");
    for right in RIGHTS.split(' ').chain(further.split(' ')) {
        user.arg(right);
    }
    for server in servers {
        user.exec(&mut server.connection()).unwrap();
    }

    let queue = queue(url, name);
    let queue = queue.configure(|settings| settings.attempts(1)).unwrap();
    queue.add("a", "").await.unwrap();
    let claim = next(&queue).await;
    claim.extend(HANG_LIMIT).await.unwrap();
    claim.complete().await.unwrap();
    queue.add_in(ms(50), "b", "").await.unwrap();
    next(&queue).await.retry_in(ms(1)).await.unwrap();
    while queue.failed(9).await.unwrap().is_empty() {
        assert!(queue.claim_within(ms(9)).await.unwrap().is_none());
    }
    assert!(queue.revive("b").await.unwrap());
    next(&queue).await.release().await.unwrap();
    assert_eq!(queue.add_or_update("b", "").await, Ok(Added::Known));
    assert!(queue.remove("b").await.unwrap());
    assert_eq!(queue.counts().await.unwrap().completed, 1);

    let queue = queue.configure(|settings| settings.attempts(2)).unwrap();
    for added in [Added::New, Added::Known] {
        assert_eq!(
            queue.add_many(&[("c", ""), ("d", "")]).await,
            [added; 2].map(Ok)
        );
    }
    assert!(queue.status().await.unwrap().unwrap().oldest_age.is_some());
    drop([next(&queue).await, next(&queue).await]);
    let alone = next(&queue).await;
    crate::support::eventually(&queue, [1, 0, 1, 0]).await;
    assert!(queue.try_claim().await.unwrap().is_none());
    assert_eq!(queue.claimed(9).await.unwrap().len(), 1);
    alone.set_aside("a reason").await.unwrap();
    assert_eq!(queue.clear_failed(ms(0)).await, Ok(1));
    next(&queue).await.complete().await.unwrap();
    let together = ["e", "f", "g", "h"].map(async |id| {
        queue.add(id, "").await.unwrap();
        next(&queue).await.complete().await.unwrap();
    });
    futures_util::future::join_all(together).await;
    for server in servers {
        let refused: Vec<BTreeMap<String, redis::Value>> = cmd("ACL")
            .arg("LOG")
            .query(&mut server.connection())
            .unwrap();

        // A dial tries `INFO`, and then counts the replicas with `WAIT`. Queues work without both.
        let optional = ["info", "wait"].map(|name| redis::Value::BulkString(name.into()));
        let are_optional = refused.iter().all(|it| optional.contains(&it["object"]));
        assert!(are_optional, "{refused:?}");
    }
}

#[tokio::test]
async fn writes_count_only_when_the_replica_has_them() {
    redlock_tests::needs!(Administration);
    if !may_own_servers() {
        return;
    }
    let start = |()| {
        Server::builder()
            .direct()
            .password("sesame")
            .arg("--masterauth", "sesame")
            .start()
    };
    let [primary, replica] = [(); 2].map(start);
    replica.follow(&primary);
    let client = |timeout| {
        let config = Config::builder()
            .ttl(10 * HANG_LIMIT)
            .operation_timeout(timeout)
            .replicas(1);
        Claims::new(
            &Manager::single(primary.url(), config.build().unwrap()).unwrap(),
            "q",
        )
        .unwrap()
    };
    let patient = client(HANG_LIMIT);
    assert!(
        patient
            .clone()
            .configure(|settings| settings.replicas(0))
            .is_err()
    );
    patient.add("first", "").await.unwrap();
    patient.add("second", "").await.unwrap();
    let [producer, again, worker, other] = [(); 4].map(|()| client(ms(6_000)));
    let claim = next(&worker).await;

    // It stays connected, so a `WAIT` that covers no write counts it.
    replica.freeze();
    // One of the two finds the item there.
    let (added, known, completed, claimed) = tokio::join!(
        producer.add("third", ""),
        again.add("third", ""),
        claim.complete(),
        other.try_claim()
    );
    let errors =
        [added.unwrap_err(), known.unwrap_err(), claimed.unwrap_err()].map(|it| it.to_string());
    for error in errors
        .into_iter()
        .chain([completed.unwrap_err().to_string()])
    {
        assert!(
            error.contains("not confirmed by replicas: 0 of 1"),
            "{error}"
        );
    }
    assert_eq!(
        patient.counts().await.unwrap().completed,
        1,
        "reads need no replica"
    );

    replica.thaw();
    assert_eq!(patient.add("third", "").await.unwrap(), Added::Known);
    crate::support::eventually(&patient, [2, 0, 0, 0]).await;
}

#[tokio::test]
async fn worker_pauses_between_claims_that_are_not_confirmed() {
    redlock_tests::needs!(Administration);
    if !may_own_servers() {
        return;
    }
    let server = Server::builder()
        .direct()
        .config("rename-command WAIT other\n")
        .start();
    queue(server.url(), "q").add("item", "").await.unwrap();
    let config = Config::builder()
        .operation_timeout(HANG_LIMIT)
        .retry_delay(HANG_LIMIT)
        .fencing_by_clock(false)
        .replicas(1);
    let worker = Claims::new(
        &Manager::single(server.url(), config.build().unwrap()).unwrap(),
        "q",
    )
    .unwrap();
    let error = worker.claim_within(ms(500)).await.unwrap_err().to_string();
    assert!(error.contains("WAIT has failed"), "{error}");
    let claims: u64 = cmd("HGET")
        .arg("{q}:items")
        .arg("fence")
        .query(&mut server.connection())
        .unwrap();
    assert!(claims <= 2, "{claims} claims");
}
