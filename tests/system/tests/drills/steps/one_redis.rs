//! One Redis.

use std::thread;
use std::time::Duration;

use redlock_tests::harness::{HANG_LIMIT, Relay, Server, wait_until};
use redlock_tokio::{ConfigBuilder, Manager};

use crate::access::{Access, reload_certificates, run};
use crate::form;
use crate::load::{LIMIT_WITHOUT_REPLICA, Load};

pub(crate) fn replace_a_client() {
    let (server, mut load) = start(&Access::plain());
    load.replace_clients();
    load.finish(|| server.keys());
}

pub(crate) fn restart_a_server() {
    let (server, load) = start(&Access::plain());
    load.outage("the server is back", || restart(&server));
    load.finish(|| server.keys());
}

pub(crate) fn add_and_remove_a_replica() {
    let (server, load) = start(&Access::plain());
    replicate(&load, &server);
    load.finish(|| server.keys());
}

pub(crate) fn change_a_password() {
    let access = Access::plain();
    let (server, load) = start(&access);
    access.change_password(&load, [&server]);
    load.finish(|| server.keys());
}

pub(crate) fn replace_a_certificate() {
    let access = Access::tls();
    let (server, load) = start(&access);
    access.replace_certificates(&load, [&server], reload_certificates);
    load.finish(|| server.keys());
}

/// A relay stands for the name: its target is that of new connections.
pub(crate) fn move_a_name() {
    let access = Access::plain();
    let [old, new] = [(); 2].map(|()| access.server(Server::builder()).start());
    let name = Relay::start(old.address());
    let load = Load::start(client(&access, &name.url(), form::config()));
    load.outage("the name has moved", || move_name(&name, &old, &new));
    load.step_within(LIMIT_WITHOUT_REPLICA, "the old server is stopped", || {
        old.shut_down();
    });
    load.finish(|| new.keys());
}

/// Returns a function that makes managers for one logical node.
pub(crate) fn client(
    access: &Access,
    url: &str,
    config: ConfigBuilder,
) -> impl Fn() -> Manager + use<> {
    let (address, config) = (access.address(url), config.build().unwrap());
    move || Manager::single(address.clone(), config.clone()).unwrap()
}

pub(crate) fn url(server: &Server) -> String {
    format!("{}://{}", server.scheme(), server.public_address())
}

/// Stops a server for so long that the pauses of its clients have grown, and starts it again.
pub(crate) fn restart(server: &Server) {
    server.shut_down();
    thread::sleep(Duration::from_secs(3));
    server.restart();
}

pub(super) fn replicate(load: &Load, primary: &Server) {
    let replica = Server::builder().direct().start();
    load.step("the replica follows", || replica.follow(primary));
    load.step_within(LIMIT_WITHOUT_REPLICA, "the replica is stopped", || {
        replica.shut_down();
    });
}

pub(super) fn move_name(name: &Relay, old: &Server, new: &Server) {
    new.follow(old);
    wait_until("the replica is online", HANG_LIMIT, || {
        old.info("slave0").is_some_and(|it| it.contains("online"))
    });
    run::<()>(old, &format!("FAILOVER TO 127.0.0.1 {}", new.port()));
    wait_until("the roles are swapped", HANG_LIMIT, || {
        new.info("role").as_deref() == Some("master")
    });
    name.set_target(new.address());
}

fn start(access: &Access) -> (Server, Load) {
    let server = access.server(Server::builder()).start();
    let load = Load::start(client(access, &url(&server), form::config()));
    (server, load)
}
