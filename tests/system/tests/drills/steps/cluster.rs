//! Three shards with one replica each.

use std::thread;
use std::time::Duration;

use redlock_tests::harness::{Cluster, HANG_LIMIT, Relay, Server, Stopwatch, wait_until};

use super::one_redis::{client, restart};
use crate::access::{Access, reload_certificates, run};
use crate::form::{self, is_long};
use crate::load::{LIMIT_AT_NEW_SERVER, Load, TAGS, keys_of};

pub(crate) fn replace_a_client() {
    let (cluster, mut load) = start(&Access::plain());
    load.replace_clients();
    finish(load, &cluster);
}

pub(crate) fn restart_a_server() {
    let (cluster, load) = start(&Access::plain());
    take_down(&load, &cluster, &cluster.replicas()[0]);
    load.outage("the primary is back", || {
        restart(&cluster.shards()[0]);
        cluster.wait_until_ready();
    });
    finish(load, &cluster);
}

pub(crate) fn planned_failover_on_each_server() {
    let (cluster, load) = start(&Access::plain());
    fail_over(&load, &cluster, 0);
    finish(load, &cluster);
}

pub(crate) fn resharding_on_each_server() {
    let (cluster, load) = start(&Access::plain());
    move_slot(&load, &cluster, &cluster.shards()[0], &cluster.shards()[1]);
    finish(load, &cluster);
}

pub(crate) fn add_and_remove_a_replica() {
    let access = Access::plain();
    let (mut cluster, load) = start(&access);
    load.step("a replica is added", || {
        cluster.add_server(|server| form::member(access.server(server)), Some(0));
    });
    load.step("a replica is removed", || cluster.remove_server(3));
    finish(load, &cluster);
}

pub(crate) fn add_and_remove_a_shard() {
    let access = Access::plain();
    let (mut cluster, load) = start(&access);
    load.step("a primary is added", || {
        cluster.add_server(|server| form::member(access.server(server)), None);
    });
    let (old, new) = (&cluster.servers()[0], &cluster.servers()[6]);
    move_slot(&load, &cluster, old, new);
    move_slot(&load, &cluster, new, old);
    load.step("the primary is removed", || cluster.remove_server(6));
    finish(load, &cluster);
}

pub(crate) fn rolling_maintenance() {
    let (cluster, load) = start(&Access::plain());
    for shard in 0..if is_long() { 3 } else { 1 } {
        take_down(&load, &cluster, &cluster.replicas()[shard]);
        fail_over(&load, &cluster, shard);
        take_down(&load, &cluster, &cluster.shards()[shard]);
    }
    finish(load, &cluster);
}

pub(crate) fn change_a_password() {
    let access = Access::plain();
    let (cluster, load) = start(&access);
    access.change_password(&load, cluster.servers());
    finish(load, &cluster);
}

pub(crate) fn replace_a_certificate() {
    let access = Access::tls();
    let (cluster, load) = start(&access);
    access.replace_certificates(&load, cluster.servers(), reload_certificates);
    finish(load, &cluster);
}

/// The only name of the URL moves from one replica to another.
pub(crate) fn move_a_name() {
    let access = Access::plain();
    let mut cluster = Cluster::with_replicas(|server| form::member(access.server(server)));
    let name = Relay::start(cluster.replicas()[2].address());
    let mut load = Load::start(client(
        &access,
        &format!("redis+cluster://{}", name.address()),
        form::config(),
    ));
    load.step("the name has moved", || {
        name.set_target(cluster.replicas()[1].address());
    });
    load.step("the old member is removed", || cluster.remove_server(5));
    load.replace_clients();
    finish(load, &cluster);
}

/// Promotes the first replica of a shard.
pub(crate) fn fail_over(load: &Load, cluster: &Cluster, shard: usize) {
    let (old, new) = (&cluster.shards()[shard], &cluster.replicas()[shard]);
    // After a diskless sync, a replica gets no writes for up to a second. The primary would pause its clients for that time.
    let offset = |server: &Server| {
        server
            .info("master_repl_offset")
            .unwrap()
            .parse::<u64>()
            .unwrap()
    };
    let written = offset(old);
    wait_until("the replica gets new writes", HANG_LIMIT, || {
        offset(new) > written
    });
    let step = || promote(new, "CLUSTER FAILOVER");
    if old.info("redis_version").unwrap().starts_with("6.2.") {
        // Redis 6.2 pauses the old primary for 10 s, also if the failover ends earlier (redis/redis#10985). Until then
        // it neither replies to writes nor applies those of the new primary. The pause also blocks `PUBLISH`.
        // So it is a late replica, for which calls wait up to 8 s.
        let limit = LIMIT_AT_NEW_SERVER + Duration::from_secs(8);
        load.with_failover(|| load.outage_within(limit, "the replica is promoted", step));

        let watch = Stopwatch::start();
        run::<()>(old, "PUBLISH drill pause");
        println!(
            "the pause of the old primary has ended: {:.0?}",
            watch.elapsed()
        );
    } else {
        // The replica may have just been restarted.
        load.step_within(LIMIT_AT_NEW_SERVER, "the replica is promoted", step);
    }
    wait_for_replica(cluster, old);
}

/// Sends a command to a replica, and waits until it is a primary.
pub(crate) fn promote(replica: &Server, command: &str) {
    run::<()>(replica, command);
    wait_until("the replica is promoted", HANG_LIMIT, || {
        replica.info("role").as_deref() == Some("master")
    });
}

/// Moves the slot of the leader, the contended resource and the queue.
pub(crate) fn move_slot(load: &Load, cluster: &Cluster, from: &Server, to: &Server) {
    let step = || {
        let migration = cluster.begin_migration(TAGS[0], from, to);
        thread::sleep(Duration::from_millis(200));
        migration.move_keys();
        migration.finish();
    };
    // A call with several keys waits for the end of the move, which can take longer than the default timeout.
    if is_long() {
        load.outage("the slot has moved", step);
    } else {
        load.step("the slot has moved", step);
    }
}

fn start(access: &Access) -> (Cluster, Load) {
    let cluster = Cluster::with_replicas(|server| form::member(access.server(server)));
    let load = Load::start(client(access, &cluster.url(), form::config()));
    (cluster, load)
}

fn take_down(load: &Load, cluster: &Cluster, replica: &Server) {
    load.step("a replica is stopped", || replica.shut_down());
    load.step("it is back", || {
        replica.restart();
        wait_for_replica(cluster, replica);
    });
}

/// Replication may begin before the cluster bus is connected, without which `CLUSTER FAILOVER` is refused.
fn wait_for_replica(cluster: &Cluster, replica: &Server) {
    if !is_long() {
        cluster.wait_for_replica(replica);
    }
    wait_until(
        "it is in sync, and connected to all members",
        HANG_LIMIT,
        || {
            thread::sleep(Duration::from_millis(20));
            replica.info("master_link_status").as_deref() == Some("up")
                && !run::<String>(replica, "CLUSTER NODES").contains("disconnected")
        },
    );
}

#[track_caller]
fn finish(load: Load, cluster: &Cluster) {
    load.finish(|| keys_of(cluster.servers()));
}
