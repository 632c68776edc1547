//! Starts servers with a low capacity, so that this machine can offer ten times as much.

use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use redis::Client;
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{Cluster, EtcdCluster, NarrowLink, Relay, SentinelDeployment, Server};
use redlock_tokio::{Config, Manager};

use super::servers::{Servers, Throttled};
use crate::failure::Failure;
use crate::measure::servers::tls_server;
use crate::subject;

/// Running servers, and how a client reaches them.
pub(super) struct Deployment {
    target: Target,
    managers: usize,
    servers: Box<dyn Servers>,
}

enum Target {
    Urls(Vec<String>),
    Client { client: Box<Client>, replicas: u32 },
    Etcd(Vec<String>),
}

impl Deployment {
    /// Starts a server without a limit.
    pub(super) fn unlimited() -> Result<Self, Failure> {
        let server = Server::start();
        Ok(Self::new(Target::Urls(vec![server.url()]), server))
    }

    /// Starts a server with a round trip of 100 ms.
    pub(super) fn distant() -> Result<Self, Failure> {
        let server = Server::start();
        let relay = Relay::start(server.address());
        relay.delay_replies(Duration::from_millis(100));
        Ok(Self::new(Target::Urls(vec![relay.url()]), (relay, server)))
    }

    /// Puts each of these servers behind a narrow link.
    fn behind_links(servers: Arc<[Server]>) -> Self {
        let urls = servers.iter().map(|it| link(it.address()).url());
        Self::new(Target::Urls(urls.collect()), servers)
    }

    pub(super) fn single() -> Result<Self, Failure> {
        Ok(Self::behind_links([Server::start()].into()))
    }

    /// Starts a server behind a link that takes 100 processes with a lease, and about 80 new ones a
    /// second.
    pub(super) fn for_processes() -> Result<Self, Failure> {
        Self::with_link_rate(LINK_RATE / 3)
    }

    /// Starts a server behind a link for about 2,000 cycles a second.
    pub(super) fn wider() -> Result<Self, Failure> {
        Self::with_link_rate(3 * LINK_RATE)
    }

    fn with_link_rate(rate: u32) -> Result<Self, Failure> {
        let server = Server::start();
        let link = NarrowLink::start(server.address(), rate);
        Ok(Self::new(Target::Urls(vec![link.url()]), server))
    }

    pub(super) fn redlock() -> Result<Self, Failure> {
        Ok(Self::behind_links([(); 3].map(|()| Server::start()).into()))
    }

    /// Starts a primary behind a narrow link, and three sentinels, of which `dead` are killed.
    pub(super) fn sentinel(dead: usize) -> Result<Self, Failure> {
        let deployment = SentinelDeployment::builder().start();
        let primary = &deployment.servers()[0];
        let link = link(primary.address());

        let (url, relays) = deployment.with_one_sentinel_away(Duration::ZERO);
        for relay in &relays {
            relay.replace_port(primary.port(), link.port());
        }
        deployment.sentinels()[..dead].iter().for_each(Server::kill);

        Ok(Self::new(Target::Urls(vec![url]), (relays, deployment)))
    }

    pub(super) fn cluster() -> Result<Self, Failure> {
        let cluster = Cluster::start();
        for shard in cluster.shards() {
            let link = NarrowLink::start(shard.address(), LINK_RATE / 2);
            shard.config_set("cluster-announce-port", &link.port().to_string());
        }

        // The members tell each other their new ports.
        thread::sleep(Duration::from_secs(5));
        Ok(Self::new(Target::Urls(vec![cluster.url()]), cluster))
    }

    pub(super) fn replicated() -> Result<Self, Failure> {
        let primary = Server::start();
        let replica = Server::start();
        replica.follow(&primary);

        let client = Box::new(Client::open(link(primary.address()).url())?);
        Ok(Self::new(
            Target::Client {
                client,
                replicas: 1,
            },
            (replica, primary),
        ))
    }

    /// Starts a server with TLS and a password.
    pub(super) fn tls() -> Result<Self, Failure> {
        let (server, certificates) = tls_server();
        redis::cmd("ACL")
            .arg(&["SETUSER", "locker", "on", ">secret", "~*", "+@all"])
            .exec(&mut server.server.connection())?;
        let port = link(server.address()).port();
        let url = format!("rediss://locker:secret@127.0.0.1:{port}");

        let client = Box::new(Client::build_with_tls(url, certificates)?);
        Ok(Self::new(
            Target::Client {
                client,
                replicas: 0,
            },
            server.server,
        ))
    }

    /// Starts a server that runs for about this many of each 100 ms, as under a CPU quota.
    pub(super) fn cpu_quota(millis: u64) -> Result<Self, Failure> {
        let server = Server::start();
        let target = Target::Urls(vec![server.url()]);
        Ok(Self::new(target, throttle(server, millis, 100)))
    }

    /// Starts a server whose event loop blocks for 50 ms at a time, as with `appendfsync always` on a slow disk.
    pub(super) fn slow_disk() -> Result<Self, Failure> {
        let server = Arc::new(
            Server::builder()
                .arg("--enable-debug-command", "yes")
                .start(),
        );
        // With two connections, a sleep is due in each turn of the loop.
        for _ in 0..2 {
            let mut connection = server.connection();
            repeat(Arc::downgrade(&server), move |_| {
                // This fails when the server ends.
                let _ = redis::cmd("DEBUG")
                    .arg("SLEEP")
                    .arg(0.025)
                    .exec(&mut connection);
            });
        }

        // Redis reads 16 kB of each connection in a turn, so each manager would add to the capacity.
        Ok(Self {
            managers: 1,
            ..Self::new(Target::Urls(vec![server.url()]), server)
        })
    }

    /// Starts members that run for a fifth of the time.
    pub(super) fn etcd(members: usize) -> Result<Self, Failure> {
        let etcd = EtcdCluster::start(members);
        let target = Target::Etcd(etcd.urls());
        Ok(Self::new(target, throttle(etcd, 10, 50)))
    }

    pub(super) fn servers(&self) -> &dyn Servers {
        &*self.servers
    }

    /// Returns how many managers share a lasting load.
    pub(super) const fn managers(&self) -> usize {
        self.managers
    }

    /// Makes a manager with the default settings.
    pub(super) fn manager(&self) -> Result<Manager, Failure> {
        Ok(match &self.target {
            Target::Urls(urls) => subject::manager(urls)?,
            Target::Client { client, replicas } => {
                let config = Config::builder().replicas(*replicas).build()?;
                Manager::single(Client::clone(client), config)?
            }
            Target::Etcd(urls) => Manager::single(EtcdNode::new(urls), Config::default())?,
        })
    }

    pub(super) fn urls(&self) -> Result<&[String], Failure> {
        match &self.target {
            Target::Urls(urls) => Ok(urls),
            Target::Client { .. } | Target::Etcd(_) => Err("only a manager can use it".into()),
        }
    }

    fn new(target: Target, servers: impl Servers + 'static) -> Self {
        Self {
            target,
            managers: 4,
            servers: Box::new(servers),
        }
    }
}

fn link(address: &str) -> NarrowLink {
    NarrowLink::start(address, LINK_RATE)
}

/// Lets servers run for `running` milliseconds of each `period`.
fn throttle<S: Servers + Send + Sync + 'static>(
    servers: S,
    running: u64,
    period: u64,
) -> Arc<Throttled<S>> {
    let throttled = Arc::new(Throttled::new(servers));
    repeat(Arc::downgrade(&throttled), move |throttled| {
        throttled.pause(Duration::from_millis(period - running));
        thread::sleep(Duration::from_millis(running));
    });
    throttled
}

/// Repeats a step in a thread, until the server is dropped.
fn repeat<S: Send + Sync + 'static>(server: Weak<S>, mut step: impl FnMut(&S) + Send + 'static) {
    thread::spawn(move || {
        while let Some(server) = server.upgrade() {
            step(&server);
        }
    });
}

/// Bytes a second: about 700 cycles.
const LINK_RATE: u32 = 150_000;
