//! Three independent nodes.

use std::thread;
use std::time::Duration;

use redlock_tests::harness::{HANG_LIMIT, Relay, Server, wait_until};
use redlock_tokio::{ConfigBuilder, Manager};

use super::one_redis::{move_name, replicate, url};
use crate::access::{Access, reload_certificates};
use crate::form::{self, is_long};
use crate::load::{HOLD, LIMIT_WITHOUT_REPLICA, Load, keys_of};

pub(crate) fn replace_a_client() {
    let (nodes, mut load) = start(&Access::plain(), form::config());
    load.replace_clients();
    load.finish(|| keys_of(&nodes));
}

pub(crate) fn restart_a_server() {
    let (nodes, load) = start(&Access::plain(), form::config());
    wait_for_repair(&load, nodes.each_ref());
    take_down(&load, &nodes[0], Duration::ZERO);
    load.finish(|| keys_of(&nodes));
}

pub(crate) fn add_and_remove_a_replica() {
    let (nodes, load) = start(&Access::plain(), form::config());
    replicate(&load, &nodes[0]);
    load.finish(|| keys_of(&nodes));
}

/// The first node is away for longer than the ttl, so the leader needs `repair` to do without the second.
pub(crate) fn rolling_maintenance() {
    let (config, ttl) = form::config_with_short_ttl();
    let (nodes, load) = start(&Access::plain(), config);
    for (number, node) in nodes.iter().enumerate() {
        wait_for_repair(&load, nodes.each_ref());
        take_down(
            &load,
            node,
            if number == 0 || is_long() {
                ttl
            } else {
                Duration::ZERO
            },
        );
        // Leases that are not renewed lack this node until they end.
        thread::sleep(if is_long() { ttl } else { HOLD });
    }
    load.finish(|| keys_of(&nodes));
}

pub(crate) fn change_a_password() {
    let access = Access::plain();
    let (nodes, load) = start(&access, form::config());
    access.change_password(&load, &nodes);
    load.finish(|| keys_of(&nodes));
}

pub(crate) fn replace_a_certificate() {
    let access = Access::tls();
    let (nodes, load) = start(&access, form::config());
    access.replace_certificates(&load, &nodes, reload_certificates);
    load.finish(|| keys_of(&nodes));
}

pub(crate) fn move_a_name() {
    let access = Access::plain();
    let [old, new, second, third] = [(); 4].map(|()| access.server(Server::builder()).start());
    let name = Relay::start(old.address());
    let load = Load::start(client(
        &access,
        [name.url(), url(&second), url(&third)],
        form::config(),
    ));
    load.outage("the name has moved", || move_name(&name, &old, &new));
    load.step_within(LIMIT_WITHOUT_REPLICA, "the old server is stopped", || {
        old.shut_down();
    });
    thread::sleep(HOLD);
    // Without another node, clients need the new server.
    wait_for_repair(&load, [&new, &second, &third]);
    take_down(&load, &second, Duration::ZERO);
    load.finish(|| keys_of([&new, &second, &third]));
}

/// Waits until the leader can do without any one node. A repaired node counts only once the others have
/// granted a renewal. An operator waits one ttl for that.
fn wait_for_repair(load: &Load, nodes: [&Server; 3]) {
    let leader_at = |node: &Server| node.get(&node.keys_matching("*leader").pop()?);
    let is_at_all_nodes = || {
        let [first, second, third] = nodes.map(leader_at);
        first.is_some() && first == second && first == third
    };

    // Each step ends with a renewal.
    load.step("the leader has all nodes", || {
        wait_until("its key is repaired", HANG_LIMIT, is_at_all_nodes);
    });
}

fn take_down(load: &Load, node: &Server, time: Duration) {
    // A lease that has only two of the nodes may need this one to confirm its release.
    load.outage("a node is stopped", || {
        node.shut_down();
        thread::sleep(HOLD);
    });
    load.step("the node is back", || {
        thread::sleep(time);
        node.restart();
    });
}

fn start(access: &Access, config: ConfigBuilder) -> ([Server; 3], Load) {
    let nodes = [(); 3].map(|()| access.server(Server::builder()).start());
    let load = Load::start(client(access, nodes.each_ref().map(url), config));
    (nodes, load)
}

fn client(
    access: &Access,
    urls: [String; 3],
    config: ConfigBuilder,
) -> impl Fn() -> Manager + use<> {
    let (addresses, config) = (
        urls.map(|url| access.address(&url)),
        config.build().unwrap(),
    );
    move || Manager::redlock(addresses.clone(), config.clone()).unwrap()
}
