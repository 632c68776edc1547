//! Starts the deployments, and says how each fails over.

mod one_server;
mod sentinel;
mod shard;

use redis::cmd;
use redlock_tests::harness::Server;

pub(crate) use self::one_server::OneServer;
pub(crate) use self::sentinel::Sentinel;
pub(crate) use self::shard::Shard;
use crate::waiting::poll;

/// A primary with the locks, its replicas, and what leads clients to it.
pub(crate) trait Deployment {
    /// Starts all servers.
    fn start() -> Self;

    /// Returns the URL for clients.
    fn url(&self) -> String;

    /// Returns the primary and its replicas, in any order.
    fn servers(&self) -> Vec<&Server>;

    /// Promotes a replica while the primary runs, as an operator does.
    fn fail_over(&self);

    /// Kills the primary, and restarts it once a replica is promoted.
    fn crash_and_fail_over(&self);

    /// Waits until whatever would promote a replica knows that all servers are up.
    fn wait_until_failover_is_possible(&self);

    /// Waits until nothing is left of the last fault.
    fn wait_until_healthy(&self) {
        poll("all replicas follow one primary", || {
            let servers = self.servers();
            let replicas = servers.len() - 1;
            servers
                .iter()
                .any(|it| confirming_replicas(it, replicas) == Some(replicas))
        });
        self.wait_until_failover_is_possible();
    }

    /// Returns the primary of a healthy deployment.
    fn primary(&self) -> &Server {
        let primary = self.servers().into_iter().find(|it| is_primary(it));
        primary.expect("there is a primary")
    }

    /// Returns the replicas of a healthy deployment.
    fn replicas(&self) -> Vec<&Server> {
        let mut servers = self.servers();
        servers.retain(|it| !is_primary(it));
        servers
    }
}

fn is_primary(server: &Server) -> bool {
    server.info("role").as_deref() == Some("master")
}

/// Returns how many replicas confirm a new write, or `None` if the server is not a primary.
fn confirming_replicas(server: &Server, wanted: usize) -> Option<usize> {
    let mut connection = server.connection();

    // Replicas get a message like a write, and it leaves no key.
    cmd("PUBLISH")
        .arg("ready")
        .arg("")
        .exec(&mut connection)
        .ok()?;
    cmd("WAIT").arg(wanted).arg(500).query(&mut connection).ok()
}
