//! A Cluster of three shards, with the default timeouts of Redis.

use std::time::Duration;

use redis::cmd;
use redlock_tests::harness::{Cluster, Server};

use super::{Deployment, is_primary};
use crate::cache::{self, TAG};
use crate::waiting::{holds_within, poll};

/// The shard of a Cluster that has the locks, and one replica.
pub(crate) struct Shard {
    cluster: Cluster,
    number: usize,
}

impl Deployment for Shard {
    fn start() -> Self {
        let cluster = Cluster::with_replicas_for(TAG, 1, |server| {
            cache::configure(server)
                .arg("--cluster-node-timeout", "15000")
                .arg("--cluster-require-full-coverage", "yes")
        });
        let number = cluster.shard_of(TAG);

        Self { cluster, number }
    }

    fn url(&self) -> String {
        self.cluster.url()
    }

    fn servers(&self) -> Vec<&Server> {
        vec![
            &self.cluster.shards()[self.number],
            &self.cluster.replicas()[0],
        ]
    }

    fn fail_over(&self) {
        let new = self.replicas()[0];

        // On a busy machine, the replica may give up an attempt.
        poll("the replica is promoted", || {
            let is_accepted = cmd("CLUSTER")
                .arg("FAILOVER")
                .exec(&mut new.connection())
                .is_ok();
            let limit = if is_accepted {
                ATTEMPT_LIMIT
            } else {
                Duration::ZERO
            };
            holds_within(limit, || is_primary(new))
        });
    }

    fn crash_and_fail_over(&self) {
        let (old, new) = (self.primary(), self.replicas()[0]);

        old.kill();
        poll("the replica is promoted", || is_primary(new));
        old.restart();
    }

    fn wait_until_failover_is_possible(&self) {
        poll("all members see each other", || {
            self.cluster.servers().iter().all(sees_all_members)
        });
    }
}

/// Returns whether a member serves clients, is connected to all others, and knows the replica.
fn sees_all_members(member: &Server) -> bool {
    let ask = |subcommand: &str| -> String {
        let reply = cmd("CLUSTER")
            .arg(subcommand)
            .query(&mut member.connection());
        reply.unwrap_or_default()
    };
    let nodes = ask("NODES");

    let serves_clients = ask("INFO").contains("cluster_state:ok");
    let misses_a_member = nodes.contains("fail") || nodes.contains("disconnected");
    serves_clients && !misses_a_member && nodes.contains("slave ")
}

/// The 5 s after which a replica gives up a manual failover, and a margin.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(7);
