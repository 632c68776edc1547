//! Deployments with replicas, and the settings of their clients.

use std::collections::BTreeSet;
use std::env;
use std::process::Command;
use std::time::Duration;

use redlock_tests::harness::{
    Cluster, HANG_LIMIT, SentinelDeployment, Server, ServerBuilder, Stopwatch, Warnings,
};
use redlock_tokio::{Config, Manager};
use tokio::runtime::{Builder, Runtime};

use crate::support::{Finished, call, redlock};

/// The ways in which a client can reach a primary.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    PlainUrl,
    Sentinel,
    Cluster,
}

/// A primary with one replica.
pub(super) enum Deployment {
    PlainUrl(Box<[Server; 2]>),
    Sentinel(Box<SentinelDeployment>),
    Cluster(Cluster),
}

impl Deployment {
    /// Starts the servers, and waits until the replica confirms writes.
    pub(super) fn start(kind: Kind) -> Self {
        match kind {
            Kind::PlainUrl => {
                let servers = primary_and_replica(&Server::builder().relayed());
                Self::PlainUrl(Box::new(servers))
            }
            Kind::Sentinel => {
                let builder = SentinelDeployment::builder().with_default_timeouts();
                let builder = builder.replicas(1).servers(ServerBuilder::relayed);
                Self::Sentinel(Box::new(builder.start()))
            }
            Kind::Cluster => Self::Cluster(cluster(1, "")),
        }
    }

    pub(super) fn url(&self) -> String {
        match self {
            Self::PlainUrl(servers) => servers[0].relay().url(),
            Self::Sentinel(deployment) => deployment.url(),
            Self::Cluster(cluster) => cluster.url(),
        }
    }

    pub(super) fn primary(&self) -> &Server {
        match self {
            Self::PlainUrl(servers) => &servers[0],
            Self::Sentinel(deployment) => &deployment.servers()[0],
            Self::Cluster(cluster) => primary_of(cluster),
        }
    }

    pub(super) fn replica(&self) -> &Server {
        match self {
            Self::PlainUrl(servers) => &servers[1],
            Self::Sentinel(deployment) => &deployment.servers()[1],
            Self::Cluster(cluster) => &cluster.replicas()[0],
        }
    }
}

/// Starts a primary and a replica that confirms its writes.
pub(super) fn primary_and_replica(builder: &ServerBuilder) -> [Server; 2] {
    let [primary, replica] = [(); 2].map(|()| builder.clone().start());
    replica.follow(&primary);
    primary.wait_for_confirmation(1);
    [primary, replica]
}

/// Starts a relayed cluster in which the shard of all [resources](resource) has this many replicas.
pub(super) fn cluster(replicas: usize, config: &str) -> Cluster {
    Cluster::with_replicas_for(&resource(""), replicas, |server| {
        let server = server.relayed().config(config);
        server.arg("--cluster-node-timeout", "15000")
    })
}

/// Returns the server that begins as the primary of all [resources](resource).
pub(super) fn primary_of(cluster: &Cluster) -> &Server {
    &cluster.shards()[cluster.shard_of(&resource(""))]
}

/// Returns a name that the manual's user may lock. All are in one slot.
pub(super) fn resource(name: &str) -> String {
    format!("lock:{{shard}}:{name}")
}

/// Returns whether a server has a key. Unlike `GET`, this works on the replica of a cluster.
pub(super) fn has_key(server: &Server, key: &str) -> bool {
    !server.keys_matching(key).is_empty()
}

/// Returns a URL with the login of a user whose password is `secret`.
pub(super) fn as_user(user: &str, url: &str) -> String {
    url.replacen("://", &format!("://{user}:secret@"), 1)
}

pub(super) fn is_long() -> bool {
    env::var_os("REDLOCK_LONG").is_some()
}

/// Returns a promised duration, in the short form with an allowance for a busy machine.
pub(super) fn promised(duration: Duration) -> Duration {
    if is_long() {
        duration
    } else {
        duration + seconds(2)
    }
}

pub(super) fn manager(url: &str) -> Manager {
    let mut config = Config::builder();
    if !is_long() {
        config = config.operation_timeout(BUSY_TIMEOUT);
    }
    Manager::single(url, config.build().unwrap()).unwrap()
}

/// Returns a manager that has connected, and has seen the replicas.
pub(super) async fn connected_manager(url: &str) -> Manager {
    let manager = manager(url);
    let lock = manager.lock(resource("first"));
    let lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
    lease.release().await.unwrap();
    manager
}

/// Returns the program on this node. `line` has a subcommand and its arguments.
pub(super) fn program(url: &str, line: &str) -> Command {
    let (subcommand, arguments) = line.split_once(' ').unwrap();

    let mut command = redlock();
    command.args([subcommand, "--node", url]);
    if !is_long() {
        command.args(["--timeout", &format!("{BUSY_TIMEOUT:?}")]);
    }
    command.args(arguments.split_whitespace());
    command
}

/// Runs `redlock check` with a ttl that outlasts a failover.
pub(super) fn check(url: &str) -> Finished {
    call(&[url.to_owned()], &["check", "--ttl", "2m"])
}

/// Counts the warnings that a protection is off, about the node of a manager or its primary.
pub(super) fn count_alarms(warnings: &Warnings, manager: &Manager, primary: &Server) -> usize {
    let health = manager.health();
    let names = BTreeSet::from([
        health.nodes()[0].name().to_string(),
        primary.public_address(),
    ]);

    let count = |name: &String| {
        warnings.count(name, "no protection") + warnings.count(name, "going on without")
    };
    names.iter().map(count).sum()
}

/// Returns a runtime whose tasks go on while the test blocks in a call of the harness.
pub(super) fn runtime() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).enable_all().build().unwrap()
}

/// Returns the output of a call, and how long it took.
pub(super) async fn timed<T>(call: impl Future<Output = T>) -> (T, Duration) {
    let watch = Stopwatch::start();
    let output = call.await;
    (output, watch.elapsed())
}

pub(super) const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// The operation timeout of the short form. It is below the lag of 3 s, which it must not cover.
const BUSY_TIMEOUT: Duration = seconds(2);
