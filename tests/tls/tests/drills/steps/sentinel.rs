//! A primary, two replicas and three sentinels. The clients have `replicas(1)`.

use std::thread;
use std::time::Duration;

use redlock_tests::harness::{Relay, SentinelBuilder, SentinelDeployment, Server};

use super::one_redis::{client, restart};
use crate::access::{Access, reload_certificates, sentinel_rights};
use crate::load::{Load, keys_of, patient};

pub(crate) fn replace_a_client() {
    let (deployment, mut load) = start(&Access::plain());
    load.replace_clients();
    finish(load, &deployment);
}

pub(crate) fn restart_a_server() {
    let (deployment, load) = start(&Access::plain());
    take_down(&load, &deployment, deployment.sentinel());
    take_down(&load, &deployment, &deployment.all_servers()[1]);
    load.outage("the primary is back", || {
        restart(&deployment.all_servers()[0]);
        deployment.wait_until_ready();
    });
    finish(load, &deployment);
}

pub(crate) fn planned_failover() {
    let (deployment, load) = start(&Access::plain());
    fail_over(&load, &deployment, 2);
    finish(load, &deployment);
}

pub(crate) fn add_and_remove_a_replica() {
    let (mut deployment, load) = start(&Access::plain());
    load.step("a replica is added", || {
        deployment.add_replica();
    });
    load.step("a replica is removed", || deployment.remove_replica(1));
    fail_over(&load, &deployment, 0);
    finish(load, &deployment);
}

pub(crate) fn add_and_remove_a_sentinel() {
    let (mut deployment, load) = start(&Access::plain());
    load.step("a sentinel is added", || {
        deployment.add_sentinel();
        deployment.wait_until_ready();
    });
    load.step("a sentinel of the URL is removed", || deployment.remove_sentinel(0));
    fail_over(&load, &deployment, 0);
    finish(load, &deployment);
}

pub(crate) fn rolling_maintenance() {
    let (deployment, load) = start(&Access::plain());
    let (primary, replicas) = deployment.all_servers().split_first().unwrap();
    for server in deployment.sentinels().iter().chain(replicas) {
        take_down(&load, &deployment, server);
    }
    thread::sleep(SUBSCRIBING);
    fail_over(&load, &deployment, 2);
    take_down(&load, &deployment, primary);
    finish(load, &deployment);
}

pub(crate) fn change_a_password() {
    let access = Access::plain();
    let (deployment, load) = start(&access);
    access.change_password(&load, deployment.all_servers().iter().chain(deployment.sentinels()));
    thread::sleep(SUBSCRIBING);
    fail_over(&load, &deployment, 0);
    finish(load, &deployment);
}

pub(crate) fn replace_a_certificate() {
    let access = Access::tls();
    let (deployment, load) = start(&access);
    access.replace_certificates(
        &load,
        deployment.all_servers().iter().chain(deployment.sentinels()),
        |server| {
            if deployment.sentinels().iter().any(|sentinel| sentinel.port() == server.port()) {
                server.shut_down();
                server.restart();
                // Otherwise a client may have lost all sentinels before it has the first one back.
                thread::sleep(SUBSCRIBING);
            } else {
                reload_certificates(server);
            }
        },
    );
    thread::sleep(SUBSCRIBING);
    fail_over(&load, &deployment, 0);
    finish(load, &deployment);
}

pub(crate) fn move_a_name() {
    let access = Access::plain();
    let mut deployment = builder(&access, sentinel_rights()).start();
    let name = Relay::start(deployment.sentinel().address());
    let url = deployment.url().replace(deployment.sentinel().address(), name.address());
    let load = Load::start(client(&access, &url, patient().replicas(1)));
    load.step("the name has moved", || {
        let new = deployment.add_sentinel().public_address();
        deployment.wait_until_ready();
        name.set_target(new);
    });
    load.step("the old sentinel is removed", || deployment.remove_sentinel(0));
    thread::sleep(SUBSCRIBING);
    fail_over(&load, &deployment, 2);
    finish(load, &deployment);
}

/// Returns a deployment in which the clients have these rights on the sentinels.
pub(crate) fn builder(access: &Access, rights: &str) -> SentinelBuilder {
    SentinelDeployment::builder()
        .passwords("operator", "operator")
        .servers(|server| access.server(server))
        .sentinels(|sentinel| access.with_user(sentinel, rights))
}

fn start(access: &Access) -> (SentinelDeployment, Load) {
    let deployment = builder(access, sentinel_rights()).start();
    let load = Load::start(client(access, &deployment.url(), patient().replicas(1)));
    (deployment, load)
}

/// The old primary is demoted in a step of its own, so clients must leave it while it still takes writes.
fn fail_over(load: &Load, deployment: &SentinelDeployment, sentinel: usize) {
    let [old, _] = load.step("the sentinels have switched", || deployment.promote_by(sentinel));
    load.step("the old primary is a replica", || {
        deployment.demote(old);
        deployment.wait_until_ready();
    });
}

fn take_down(load: &Load, deployment: &SentinelDeployment, server: &Server) {
    load.step("a sentinel or a replica is stopped", || server.shut_down());
    load.step("it is back", || {
        server.restart();
        deployment.wait_until_ready();
    });
}

#[track_caller]
fn finish(load: Load, deployment: &SentinelDeployment) {
    load.finish(|| keys_of(deployment.all_servers()));
}

/// How long the manual says to wait until clients listen to a sentinel that has started.
const SUBSCRIBING: Duration = Duration::from_secs(2);
