//! Three shards with one replica each.

use std::thread;
use std::time::Duration;

use redlock_tests::harness::{Cluster, Relay, Server};

use super::one_redis::client;
use crate::access::{Access, reload_certificates};
use crate::load::{Load, TAGS, keys_of, patient};

pub(crate) fn replace_a_client() {
    let (cluster, mut load) = start(&Access::plain());
    load.replace_clients();
    finish(load, &cluster);
}

pub(crate) fn resharding() {
    let (cluster, load) = start(&Access::plain());
    move_slot(&load, &cluster, &cluster.shards()[0], &cluster.shards()[1]);
    finish(load, &cluster);
}

pub(crate) fn add_and_remove_a_replica() {
    let access = Access::plain();
    let (mut cluster, load) = start(&access);
    load.step("a replica is added", || cluster.add_server(|server| access.server(server), Some(0)));
    load.step("a replica is removed", || cluster.remove_server(3));
    finish(load, &cluster);
}

pub(crate) fn add_and_remove_a_shard() {
    let access = Access::plain();
    let (mut cluster, load) = start(&access);
    load.step("a primary is added", || cluster.add_server(|server| access.server(server), None));
    let (old, new) = (&cluster.servers()[0], &cluster.servers()[6]);
    move_slot(&load, &cluster, old, new);
    move_slot(&load, &cluster, new, old);
    load.step("the primary is removed", || cluster.remove_server(6));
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
    let mut cluster = Cluster::with_replicas(|server| access.server(server));
    let name = Relay::start(cluster.replicas()[2].address());
    let mut load = Load::start(client(&access, &format!("redis+cluster://{}", name.address()), patient()));
    load.step("the name has moved", || name.set_target(cluster.replicas()[1].address()));
    load.step("the old member is removed", || cluster.remove_server(5));
    load.replace_clients();
    finish(load, &cluster);
}

/// Moves the slot of the leader, the contended resource and the queue.
pub(crate) fn move_slot(load: &Load, cluster: &Cluster, from: &Server, to: &Server) {
    load.step("the slot has moved", || {
        let migration = cluster.begin_migration(TAGS[0], from, to);
        thread::sleep(Duration::from_millis(200));
        migration.move_keys();
        migration.finish();
    });
}

fn start(access: &Access) -> (Cluster, Load) {
    let cluster = Cluster::with_replicas(|server| access.server(server));
    let load = Load::start(client(access, &cluster.url(), patient()));
    (cluster, load)
}

#[track_caller]
fn finish(load: Load, cluster: &Cluster) {
    load.finish(|| keys_of(cluster.servers()));
}
