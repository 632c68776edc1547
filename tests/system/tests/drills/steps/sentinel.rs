//! A primary, two replicas and three sentinels. The clients have `replicas(1)`.

use std::thread;
use std::time::Duration;

use redlock_tests::harness::{
    HANG_LIMIT, Relay, SentinelBuilder, SentinelDeployment, Server, wait_until,
};

use super::one_redis::{client, restart};
use crate::access::{Access, reload_certificates, sentinel_rights};
use crate::form::{self, is_long};
use crate::load::{LIMIT_AT_NEW_SERVER, Load, PROGRESS_LIMIT, keys_of};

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
        wait_until_in_sync(&deployment, 2);
    });
    finish(load, &deployment);
}

pub(crate) fn planned_failover_on_each_server() {
    let (deployment, load) = start(&Access::plain());
    fail_over(&load, &deployment, 2);
    finish(load, &deployment);
}

pub(crate) fn add_and_remove_a_replica() {
    let (mut deployment, load) = start(&Access::plain());
    load.step("a replica is added", || {
        deployment.add_replica();
        wait_until_in_sync(&deployment, 3);
    });
    load.step("a replica is removed", || deployment.remove_replica(1));
    fail_over(&load, &deployment, 0);
    finish(load, &deployment);
}

pub(crate) fn add_and_remove_a_sentinel() {
    let (mut deployment, load) = start(&Access::plain());
    load.step("a sentinel is added", || {
        deployment.add_sentinel();
        thread::sleep(NEW_SENTINEL);
    });
    load.step("a sentinel of the URL is removed", || {
        deployment.remove_sentinel(0);
    });
    // The leader is the sentinel that the URL lacks.
    fail_over(&load, &deployment, 2);
    finish(load, &deployment);
}

pub(crate) fn rolling_maintenance() {
    let (deployment, load) = start(&Access::plain());
    let (primary, replicas) = deployment.all_servers().split_first().unwrap();
    for server in deployment.sentinels().iter().chain(replicas) {
        take_down(&load, &deployment, server);
    }
    // Both replicas have just been restarted, so the promoted one has its restart guard.
    fail_over_within(LIMIT_AT_NEW_SERVER, &load, &deployment, 2);
    take_down(&load, &deployment, primary);
    finish(load, &deployment);
}

pub(crate) fn change_a_password() {
    let access = Access::plain();
    let (deployment, load) = start(&access);
    access.change_password(
        &load,
        deployment
            .all_servers()
            .iter()
            .chain(deployment.sentinels()),
    );
    fail_over(&load, &deployment, 0);
    finish(load, &deployment);
}

pub(crate) fn replace_a_certificate() {
    let access = Access::tls();
    let (deployment, load) = start(&access);
    access.replace_certificates(
        &load,
        deployment
            .all_servers()
            .iter()
            .chain(deployment.sentinels()),
        |server| {
            if deployment
                .sentinels()
                .iter()
                .any(|sentinel| sentinel.port() == server.port())
            {
                server.shut_down();
                server.restart();
                thread::sleep(RESTARTED_SENTINEL);
            } else {
                reload_certificates(server);
            }
        },
    );
    fail_over(&load, &deployment, 0);
    finish(load, &deployment);
}

pub(crate) fn move_a_name() {
    let access = Access::plain();
    let mut deployment = form::sentinels(builder(&access, sentinel_rights())).start();
    let name = Relay::start(deployment.sentinel().address());
    let url = deployment
        .url()
        .replace(deployment.sentinel().address(), name.address());
    let load = Load::start(client(&access, &url, form::config().replicas(1)));
    load.step("the name has moved", || {
        let new = deployment.add_sentinel().public_address();
        thread::sleep(NEW_SENTINEL);
        name.set_target(new);
    });
    load.step("the old sentinel is removed", || {
        deployment.remove_sentinel(0);
    });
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
    let deployment = form::sentinels(builder(access, sentinel_rights())).start();
    let load = Load::start(client(
        access,
        &deployment.url(),
        form::config().replicas(1),
    ));
    (deployment, load)
}

/// The old primary is demoted in a step of its own, so clients must leave it while it still takes writes.
fn fail_over(load: &Load, deployment: &SentinelDeployment, sentinel: usize) {
    fail_over_within(PROGRESS_LIMIT, load, deployment, sentinel);
}

/// Does the same for a failover after which the clients of the short form have `limit`.
fn fail_over_within(
    limit: Duration,
    load: &Load,
    deployment: &SentinelDeployment,
    sentinel: usize,
) {
    let old = load.with_failover(|| match is_long() {
        true => load.outage("the new primary has a replica", || {
            let old = deployment.begin_failover(sentinel);
            deployment.wait_for_another_primary(old);
            wait_until_in_sync(deployment, 1);
            old
        }),
        false => load.step_within(limit, "the sentinels have switched", || {
            deployment.promote_by(sentinel)[0]
        }),
    });
    load.step("the old primary is a replica", || {
        deployment.demote(old);
        wait_until_in_sync(deployment, deployment.all_servers().len() - 1);
    });
}

fn take_down(load: &Load, deployment: &SentinelDeployment, server: &Server) {
    let is_sentinel = deployment
        .sentinels()
        .iter()
        .any(|sentinel| sentinel.port() == server.port());

    if is_sentinel {
        load.step("a sentinel is stopped", || server.shut_down());
    } else {
        let limit = if is_long() {
            PROGRESS_LIMIT
        } else {
            WITH_LATE_SENTINEL
        };
        load.step_within(limit, "a replica is stopped", || server.shut_down());
    }

    load.step("it is back", || {
        server.restart();
        match is_sentinel {
            true => thread::sleep(RESTARTED_SENTINEL),
            false => wait_until_in_sync(deployment, deployment.all_servers().len() - 1),
        }
    });
}

/// Waits until the primary lists so many replicas with `state=online`, and then for 2 s.
pub(crate) fn wait_until_in_sync(deployment: &SentinelDeployment, replicas: usize) {
    let primary = &deployment.all_servers()[deployment.primary()];
    wait_until("the replicas are in sync", HANG_LIMIT, || {
        thread::sleep(Duration::from_millis(50));
        let info = redis::cmd("INFO")
            .arg("replication")
            .query::<String>(&mut primary.connection())
            .unwrap_or_default();
        info.matches("state=online").count() >= replicas
    });
    thread::sleep(Duration::from_secs(2));
}

#[track_caller]
fn finish(load: Load, deployment: &SentinelDeployment) {
    load.finish(|| keys_of(deployment.all_servers()));
}

/// How long the manual says to wait after the restart of a sentinel, and after the start of a new one.
const RESTARTED_SENTINEL: Duration = Duration::from_secs(2);
const NEW_SENTINEL: Duration = Duration::from_secs(5);

/// The time for new leases after a replica is stopped, in the short form.
///
/// On a busy machine, a sentinel is late now and then. Each time, a `WAIT` for the stopped replica blocks a connection for
/// a second, and a change of holder takes several replies. The pause with a dead sentinel, about 7 s, exceeds this limit.
const WITH_LATE_SENTINEL: Duration = Duration::from_secs(5);
