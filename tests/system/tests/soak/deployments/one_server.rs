//! One server with a replica, behind a plain URL.

use std::thread;
use std::time::Duration;

use redis::cmd;
use redlock_tests::harness::{Relay, Server};

use super::{Deployment, is_primary};
use crate::cache;
use crate::waiting::poll;

/// Two servers behind an address that follows a failover, like the endpoint of a provider.
pub(crate) struct OneServer {
    servers: [Server; 2],
    endpoint: Relay,
}

impl Deployment for OneServer {
    fn start() -> Self {
        let server = cache::configure(Server::builder().direct().config(""));
        let servers = [server.clone().start(), server.start()];
        let endpoint = Relay::start(servers[0].address());
        servers[1].follow(&servers[0]);

        let deployment = Self { servers, endpoint };
        deployment.save_roles();
        deployment
    }

    fn url(&self) -> String {
        self.endpoint.url()
    }

    fn servers(&self) -> Vec<&Server> {
        self.servers.iter().collect()
    }

    fn fail_over(&self) {
        let (old, new) = (self.primary(), self.replicas()[0]);

        cmd("FAILOVER").exec(&mut old.connection()).unwrap();
        poll("the replica is promoted", || is_primary(new));
        self.endpoint.set_target(new.address());

        self.save_roles();
    }

    fn crash_and_fail_over(&self) {
        let (old, new) = (self.primary(), self.replicas()[0]);

        old.kill();
        thread::sleep(TIME_TO_NOTICE_A_CRASH);
        new.promote();
        self.endpoint.set_target(new.address());

        old.restart();
        old.follow(new);
        self.save_roles();
    }

    /// Returns at once, because the test itself promotes the replica.
    fn wait_until_failover_is_possible(&self) {}
}

impl OneServer {
    /// Writes the role of each server to its configuration file, for its next restart.
    fn save_roles(&self) {
        for server in &self.servers {
            cmd("CONFIG")
                .arg("REWRITE")
                .exec(&mut server.connection())
                .unwrap();
        }
    }
}

const TIME_TO_NOTICE_A_CRASH: Duration = Duration::from_secs(5);
