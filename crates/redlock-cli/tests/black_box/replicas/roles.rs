//! A plain URL leads to a replica, or to one that has been promoted.

use redlock_tests::harness::{HANG_LIMIT, Relay, Server, may_own_servers, wait_until};
use redlock_tokio::claims::Claims;

use super::support::{
    connected_manager, has_key, manager, primary_and_replica, promised, resource, runtime, seconds,
    timed,
};
use crate::support::ms;

#[test]
#[ignore = "slow"]
fn writable_replica_gets_no_lease_and_no_item_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let builder = Server::builder().direct().arg("--replica-read-only", "no");
    let [primary, replica] = primary_and_replica(&builder);
    let address = Relay::start(replica.public_address());

    runtime().block_on(async {
        let manager = manager(&address.url());
        let lock = manager.lock(resource("job"));
        let queue = Claims::new(&manager, resource("queue")).unwrap();

        let error = lock.try_acquire().await.unwrap_err().to_string();
        assert!(error.contains("READONLY"), "{error}");
        queue.add("item", "").await.unwrap_err();
        assert_eq!(replica.keys(), [""; 0]);
        assert_eq!(manager.holder(resource("job")).await.unwrap(), None);

        // The open connections stay at the replica.
        address.set_target(primary.public_address());
        let (lease, took) = timed(lock.acquire_within(HANG_LIMIT)).await;
        let _lease = lease.unwrap();

        assert!(took <= promised(seconds(3)), "{took:?}");
        assert!(has_key(&primary, &resource("job")));
    });
}

#[test]
#[ignore = "slow"]
fn holder_is_told_before_a_promoted_replica_grants_its_lock_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = primary_and_replica(&Server::builder().direct());
    let address = Relay::start(primary.public_address());
    replica.end_restart_guard();
    replica.promote();

    runtime().block_on(async {
        let holder = connected_manager(&address.url()).await;
        let first = holder.lock(resource("job")).acquire().await.unwrap();

        address.set_target(replica.public_address());
        primary.kill();

        let rival = manager(&address.url()).lock(resource("job"));
        let (second, took) = timed(rival.try_acquire()).await;
        let _second = second.unwrap();
        assert!(took >= ms(1_000), "{took:?}");
        assert!(!first.is_valid());

        // Later clients find the mark of the promotion.
        let later = manager(&address.url()).lock(resource("other"));
        let (third, took) = timed(later.try_acquire()).await;
        let _third = third.unwrap();
        assert!(took <= promised(ms(500)), "{took:?}");
    });
}

#[test]
#[ignore = "slow"]
fn replica_that_has_just_joined_confirms_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let builder = Server::builder()
        .direct()
        .arg("--repl-diskless-sync", "yes");
    let [primary, first] = primary_and_replica(&builder);
    first.kill();

    let joining = builder.start();
    joining.follow(&primary);
    wait_until("the replica is online", HANG_LIMIT, || {
        let info = redis::cmd("INFO").query::<String>(&mut primary.connection());
        let online = format!("port={},state=online", joining.port());
        info.unwrap().contains(&online)
    });

    runtime().block_on(async {
        let lock = manager(&primary.url()).lock(resource("job"));
        let _lease = lock.acquire().await.unwrap();
        assert!(has_key(&joining, &resource("job")));
    });
}
