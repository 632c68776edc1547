//! Queues on a cluster, and behind sentinels.

use std::cell::Cell;

use futures_util::future::join_all;
use redis::cluster::ClusterClientBuilder;
use redis::cmd;
use redlock_claims::{Added, Claims};
use redlock_tests::harness::{Cluster, HANG_LIMIT, SentinelDeployment, Server, may_own_servers, wait_until};
use redlock_tokio::{AioConnection, Config, IntoNode, Manager, Node, Tokio};

use crate::support::{Queue, ms, next};

fn queue(node: impl IntoNode<Tokio>, name: &str) -> Queue {
    let config = Config::builder().ttl(HANG_LIMIT).operation_timeout(HANG_LIMIT).build().unwrap();
    Claims::new(&Manager::single(node, config).unwrap(), name).unwrap()
}

#[tokio::test]
async fn queue_works_on_a_cluster() {
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::start();
    let client = ClusterClientBuilder::new(cluster.urls()).retries(0).build().unwrap();
    let connection = AioConnection::from(client.get_async_connection().await.unwrap());
    // Each is on another shard, and none is told about new items.
    for name in ["a", "b", "c", "d"] {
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
    wait_until("the worker watches", HANG_LIMIT, || old.info("tracking_total_keys").as_deref() != Some("0"));
    let migration = cluster.begin_migration("a", old, new);
    migration.move_keys();
    let completed = tokio::spawn(held.complete());
    wait_until("a script is put off", HANG_LIMIT, || new.info("errorstat_TRYAGAIN").is_some());
    migration.finish();
    completed.await.unwrap().unwrap();
    queue.add("second", "").await.unwrap();
    work.await.unwrap().unwrap();
    assert_eq!(queue.counts().await.unwrap().completed, 2);
}

#[tokio::test]
async fn queue_follows_a_failover() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::start();
    let node = Node::sentinel([deployment.sentinel().url()], SentinelDeployment::SERVICE);
    let queue = queue(node, "failover");
    for id in ["a", "b"] {
        queue.add(id, "").await.unwrap();
    }
    let held = next(&queue).await;
    wait_until("the replica has the data", HANG_LIMIT, || {
        let mut replica = deployment.servers()[1].connection();
        cmd("HEXISTS").arg("{failover}:items").arg("h:a").query(&mut replica).unwrap()
    });
    deployment.swap();
    let claim = next(&queue).await;
    assert_eq!((held.id(), claim.id()), ("a", "b"));
    for claim in [held, claim] {
        claim.complete().await.unwrap();
    }
    assert_eq!(queue.counts().await.unwrap().completed, 2);
}

/// After `SENTINEL FAILOVER` the old primary takes writes for about 10 s, and then forgets them.
#[tokio::test]
async fn busy_queue_loses_no_add_from_two_seconds_after_a_planned_failover() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::start();
    let node = || Node::sentinel([deployment.sentinel().url()], SentinelDeployment::SERVICE);
    let [busy, idle] = [(); 2].map(|()| queue(node(), "planned"));
    idle.add("first", "").await.unwrap();
    let has_switched = Cell::new(false);
    let add = async |caller: u32| {
        let mut confirmed = Vec::new();
        for number in 0.. {
            let (id, counts) = (format!("{caller}:{number}"), has_switched.get());
            let added = busy.add(&id, "").await;
            if counts {
                assert_eq!(added, Ok(Added::New));
                confirmed.push(id);
            }
            if confirmed.len() == 25 {
                break;
            }
            tokio::time::sleep(ms(10)).await;
        }
        confirmed
    };
    let switch = async {
        next(&busy).await.complete().await.unwrap();
        let promote = move || (deployment.promote(), deployment);
        let ([_, new], deployment) = tokio::task::spawn_blocking(promote).await.unwrap();
        tokio::time::sleep(ms(2_000)).await;
        has_switched.set(true);
        idle.add("idle", "").await.unwrap();
        (deployment, new)
    };
    let (confirmed, (deployment, new)) = tokio::join!(join_all((0..4).map(add)), switch);

    let primary = queue(deployment.servers()[new].url(), "planned");
    let mut lost = Vec::new();
    for id in confirmed.iter().flatten().map(String::as_str).chain(["idle"]) {
        if primary.add(id, "").await.unwrap() == Added::New {
            lost.push(id);
        }
    }
    assert!(lost.is_empty(), "{} confirmed adds are lost: {lost:?}", lost.len());
    let (ours, theirs) = (next(&busy).await, next(&primary).await);
    assert!(
        ours.id() != theirs.id() && ours.fencing_token() < theirs.fencing_token(),
        "{ours:?}, {theirs:?}"
    );
}

/// The rights in the README are enough for everything, and none of them is missing in the log of the server.
#[tokio::test]
async fn documented_rights_are_enough() {
    if !may_own_servers() {
        return;
    }
    let rights =
        include_str!("../../README.md").lines().find(|line| line.starts_with("~{thumbnails}:*")).unwrap();
    let server = Server::start();
    let mut user = cmd("ACL");
    user.arg("SETUSER").arg("worker").arg("on").arg(">secret").arg("-@all").arg("+client|tracking");
    for right in rights.split(' ') {
        user.arg(right);
    }
    user.exec(&mut server.connection()).unwrap();

    let queue = queue(format!("redis://worker:secret@{}", server.address()), "thumbnails");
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
    let refused: Vec<redis::Value> = cmd("ACL").arg("LOG").query(&mut server.connection()).unwrap();
    assert!(refused.is_empty(), "{refused:?}");
}

#[tokio::test]
async fn writes_count_only_when_the_replica_has_them() {
    if !may_own_servers() {
        return;
    }
    let start = |()| Server::builder().direct().password("sesame").arg("--masterauth", "sesame").start();
    let [primary, replica] = [(); 2].map(start);
    replica.follow(&primary);
    let client = |timeout| {
        let config = Config::builder().ttl(10 * HANG_LIMIT).operation_timeout(timeout).replicas(1);
        Claims::new(&Manager::single(primary.url(), config.build().unwrap()).unwrap(), "q").unwrap()
    };
    let patient = client(HANG_LIMIT);
    assert!(patient.clone().configure(|settings| settings.replicas(0)).is_err());
    patient.add("first", "").await.unwrap();
    patient.add("second", "").await.unwrap();
    let [producer, again, worker, other] = [(); 4].map(|()| client(ms(6_000)));
    let claim = next(&worker).await;

    // It stays connected, so a `WAIT` that covers no write counts it.
    replica.freeze();
    // One of the two finds the item there.
    let (added, known, completed, claimed) =
        tokio::join!(producer.add("third", ""), again.add("third", ""), claim.complete(), other.try_claim());
    let errors = [added.unwrap_err(), known.unwrap_err(), claimed.unwrap_err()].map(|it| it.to_string());
    for error in errors.into_iter().chain([completed.unwrap_err().to_string()]) {
        assert!(error.contains("not confirmed by replicas: 0 of 1"), "{error}");
    }
    assert_eq!(patient.counts().await.unwrap().completed, 1, "reads need no replica");

    replica.thaw();
    assert_eq!(patient.add("third", "").await.unwrap(), Added::Known);
    crate::support::eventually(&patient, [2, 0, 0, 0]).await;
}

#[tokio::test]
async fn worker_pauses_between_claims_that_are_not_confirmed() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().config("rename-command WAIT other\n").start();
    queue(server.url(), "q").add("item", "").await.unwrap();
    let config = Config::builder().operation_timeout(HANG_LIMIT).retry_delay(HANG_LIMIT).replicas(1);
    let worker = Claims::new(&Manager::single(server.url(), config.build().unwrap()).unwrap(), "q").unwrap();
    let error = worker.claim_within(ms(500)).await.unwrap_err().to_string();
    assert!(error.contains("WAIT has failed"), "{error}");
    let claims: u64 = cmd("HGET").arg("{q}:items").arg("fence").query(&mut server.connection()).unwrap();
    assert!(claims <= 2, "{claims} claims");
}
