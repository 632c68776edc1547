//! A primary with replicas, and sentinels that promote one of them.

mod pods;

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use redis::cmd;

use crate::harness::primary::{field_of, millis};
use crate::harness::relay::Relay;
use crate::harness::server::{Server, ServerBuilder};
use crate::harness::util::clock::{HANG_LIMIT, Stopwatch, wait_until};

/// A primary, its replicas, and sentinels.
///
/// [`start`](Self::start) gives one replica and one sentinel, which decides faster than three.
/// [`builder`](Self::builder) gives two replicas and three sentinels, as users run them.
#[derive(Debug)]
pub struct SentinelDeployment {
    servers: Vec<Server>,
    sentinels: Vec<Server>,
    options: SentinelBuilder,
    /// The sentinels may list servers and sentinels that are gone.
    has_stale_entries: bool,
}

/// Options for a [`SentinelDeployment`].
#[derive(Clone, Debug)]
pub struct SentinelBuilder {
    replicas: usize,
    sentinels: usize,
    server: ServerBuilder,
    sentinel: ServerBuilder,
    password: Option<String>,
    down_after: Duration,
    failover_timeout: Duration,
}

impl SentinelBuilder {
    /// Sets one password for the servers, and one for the sentinels.
    #[must_use]
    pub fn passwords(mut self, servers: &str, sentinels: &str) -> Self {
        self.server = self.server.password(servers).arg("--masterauth", servers);
        self.sentinel = self.sentinel.password(sentinels);
        self.password = Some(servers.to_owned());
        self
    }

    /// Sets the number of replicas, which is at least 1.
    #[must_use]
    pub fn replicas(mut self, count: usize) -> Self {
        self.replicas = count;
        self
    }

    /// Sets the timeouts that Sentinel has by default.
    #[must_use]
    pub fn with_default_timeouts(self) -> Self {
        self.down_after(Duration::from_secs(30))
            .failover_timeout(Duration::from_secs(180))
    }

    /// Sets how long a primary may be silent until it is replaced. The default is [`HANG_LIMIT`], so that a busy machine
    /// causes no failover.
    #[must_use]
    pub fn down_after(mut self, silence: Duration) -> Self {
        self.down_after = silence;
        self
    }

    /// Sets how long a failover may take. After one without a leader, sentinels wait twice as long. The default is 10 s.
    #[must_use]
    pub fn failover_timeout(mut self, timeout: Duration) -> Self {
        self.failover_timeout = timeout;
        self
    }

    /// Changes the options of the primary and the replicas.
    #[must_use]
    pub fn servers(mut self, change: impl FnOnce(ServerBuilder) -> ServerBuilder) -> Self {
        self.server = change(self.server);
        self
    }

    /// Changes the options of the sentinels.
    #[must_use]
    pub fn sentinels(mut self, change: impl FnOnce(ServerBuilder) -> ServerBuilder) -> Self {
        self.sentinel = change(self.sentinel);
        self
    }

    /// Starts all servers, and waits until they are [ready](SentinelDeployment::wait_until_ready).
    ///
    /// # Panics
    /// Like [`ServerBuilder::start`].
    #[track_caller]
    pub fn start(self) -> SentinelDeployment {
        let servers: Vec<_> = (0..=self.replicas)
            .map(|_| self.server.clone().start())
            .collect();
        servers[1..]
            .iter()
            .for_each(|replica| follow_for_good(replica, &servers[0]));
        let sentinels = (0..self.sentinels)
            .map(|_| self.start_sentinel(&servers[0]))
            .collect();
        let deployment = SentinelDeployment {
            servers,
            sentinels,
            options: self,
            has_stale_entries: false,
        };
        deployment.wait_until_ready();
        deployment
    }

    fn start_sentinel(&self, primary: &Server) -> Server {
        let (service, quorum) = (SentinelDeployment::SERVICE, self.sentinels / 2 + 1);
        let mut lines = format!(
            "sentinel monitor {service} 127.0.0.1 {} {quorum}\n\
             sentinel down-after-milliseconds {service} {}\n\
             sentinel failover-timeout {service} {}\n",
            primary.public_port(),
            millis(self.down_after),
            millis(self.failover_timeout),
        );
        if let Some(password) = &self.password {
            lines += &format!("sentinel auth-pass {service} {password}\n");
        }
        self.sentinel.clone().config(&lines).start()
    }
}

impl SentinelDeployment {
    /// The name of the primary at the sentinels.
    pub const SERVICE: &str = "mymaster";

    /// The least value for [`down_after`](SentinelBuilder::down_after) with which a crash causes only one failover.
    ///
    /// A sentinel dials its primary once a second at most, also after a switch (`sentinelReconnectInstance` in `sentinel.c`).
    /// That wait counts as silence of the new primary.
    pub const SHORTEST_DOWN_AFTER: Duration = Duration::from_millis(1_500);

    /// Starts a primary, a replica, and a sentinel that promotes it about 3 s after the primary stops replying.
    ///
    /// # Panics
    /// Like [`ServerBuilder::start`].
    #[track_caller]
    pub fn start() -> Self {
        Self::smallest().start()
    }

    /// The same with passwords: one for the servers, and one for the sentinel.
    #[track_caller]
    pub fn start_with_passwords(servers: &str, sentinel: &str) -> Self {
        Self::smallest().passwords(servers, sentinel).start()
    }

    /// Options for a primary, two replicas, and three sentinels with a quorum of 2. The servers have configuration files,
    /// so they keep their roles over a restart.
    pub fn builder() -> SentinelBuilder {
        SentinelBuilder {
            replicas: 2,
            sentinels: 3,
            server: Server::builder().direct().config(""),
            sentinel: Server::builder().sentinel(),
            password: None,
            down_after: HANG_LIMIT,
            failover_timeout: Duration::from_secs(10),
        }
    }

    fn smallest() -> SentinelBuilder {
        SentinelBuilder {
            replicas: 1,
            sentinels: 1,
            server: Server::builder().direct(),
            ..Self::builder()
        }
        .down_after(Self::SHORTEST_DOWN_AFTER)
        .failover_timeout(Duration::from_secs(2))
    }

    /// The server that begins as the primary, and its first replica.
    pub fn servers(&self) -> &[Server; 2] {
        self.servers.first_chunk().expect("there is a replica")
    }

    /// All servers. The first begins as the primary.
    pub fn all_servers(&self) -> &[Server] {
        &self.servers
    }

    /// The first sentinel.
    pub fn sentinel(&self) -> &Server {
        &self.sentinels[0]
    }

    /// All sentinels.
    pub fn sentinels(&self) -> &[Server] {
        &self.sentinels
    }

    /// The URL with all sentinels, without a password.
    pub fn url(&self) -> String {
        self.url_with(self.sentinels.iter().map(Server::public_address))
    }

    /// Starts relays that put clients at this distance, one way, from all sentinels and servers. These stay near each
    /// other. Returns the URL for such clients, without a password, and the relays: first those of the sentinels.
    pub fn at_a_distance(&self, distance: Duration) -> (String, Vec<Relay>) {
        let all = self.sentinels.iter().chain(&self.servers);
        let relays: Vec<_> = all.map(|server| Relay::start(server.address())).collect();
        for relay in &relays {
            relay.delay_requests(distance);
            relay.delay_replies(distance);
        }
        let (of_sentinels, of_servers) = relays.split_at(self.sentinels.len());
        for (server, its_relay) in self.servers.iter().zip(of_servers) {
            of_sentinels
                .iter()
                .for_each(|relay| relay.replace_port(server.port(), its_relay.port()));
        }
        (
            self.url_with(of_sentinels.iter().map(|relay| relay.address().to_owned())),
            relays,
        )
    }

    /// Starts a relay for each sentinel. Clients reach the first with this round trip, also at the address that the others
    /// name. Returns the URL for such clients, without a password, and the relays.
    pub fn with_one_sentinel_away(&self, round_trip: Duration) -> (String, Vec<Relay>) {
        let relays: Vec<_> = self
            .sentinels
            .iter()
            .map(|it| Relay::start(it.address()))
            .collect();
        relays[0].delay_requests(round_trip / 2);
        relays[0].delay_replies(round_trip / 2);
        relays
            .iter()
            .for_each(|relay| relay.replace_port(self.sentinel().port(), relays[0].port()));
        (
            self.url_with(relays.iter().map(|relay| relay.address().to_owned())),
            relays,
        )
    }

    /// The number of the server that the first sentinel names.
    pub fn primary(&self) -> usize {
        self.named_by(self.sentinel())
            .expect("the sentinel names one of the servers")
    }

    /// Promotes a replica, and makes the old primary its replica. That server keeps its connections, which a sentinel
    /// would close if it demoted the server itself.
    pub fn swap(&self) {
        self.demote(self.promote()[0]);
    }

    /// Makes an old primary a replica of the new one, without waiting for a sentinel to do it.
    pub fn demote(&self, old: usize) {
        follow_for_good(&self.servers[old], &self.servers[self.primary()]);
    }

    /// Promotes a replica while the primary still runs, by `SENTINEL FAILOVER` at the first sentinel. The old primary
    /// remains a primary until a sentinel demotes it about 10 s later. Returns the numbers of the old and the new primary.
    pub fn promote(&self) -> [usize; 2] {
        self.promote_by(0)
    }

    /// The same at another sentinel.
    pub fn promote_by(&self, sentinel: usize) -> [usize; 2] {
        self.wait_until_failover_would_last(Duration::ZERO);
        let from = self.begin_failover(sentinel);
        [from, self.wait_for_another_primary(from)]
    }

    /// Waits until no sentinel would undo a promotion that follows within `delay`.
    pub fn wait_until_failover_would_last(&self, delay: Duration) {
        // A sentinel asks replicas for their roles every 10 s. If it has last seen a former primary in that role, and its next
        // query comes while that server is promoted again, it undoes the promotion (`+convert-to-slave`).
        let is_outdated = |replica: &BTreeMap<String, String>| {
            let age = Duration::from_millis(replica["role-reported-time"].parse().unwrap_or(0));
            let is_down = replica["flags"].contains("s_down");
            !is_down && replica["role-reported"] == "master" && age + delay > Duration::from_secs(4)
        };
        poll("no sentinel is about to demote a replica", || {
            self.sentinels.iter().all(|sentinel| {
                let replicas: Vec<_> =
                    sentinel.ask(cmd("SENTINEL").arg("REPLICAS").arg(Self::SERVICE));
                !replicas.iter().any(is_outdated)
            })
        });
    }

    /// Sends `SENTINEL FAILOVER` to a sentinel until it is accepted. Returns the number of the old primary.
    pub fn begin_failover(&self, sentinel: usize) -> usize {
        let sentinel = &self.sentinels[sentinel];
        let from = self
            .named_by(sentinel)
            .expect("the sentinel names one of the servers");
        wait_until("the sentinel can do a failover", HANG_LIMIT, || {
            cmd("SENTINEL")
                .arg("FAILOVER")
                .arg(Self::SERVICE)
                .exec(&mut sentinel.connection())
                .is_ok()
        });
        from
    }

    /// Waits until all sentinels have switched to the same primary, other than `old`. Returns its number.
    pub fn wait_for_another_primary(&self, old: usize) -> usize {
        let mut new = None;
        poll("a replica is promoted", || {
            new = self
                .named_by_all()
                .filter(|new| *new != old && self.is_primary(*new));
            new.is_some()
        });
        new.expect("the wait has ended")
    }

    /// Waits until this server is a primary, and all sentinels name it.
    pub fn wait_for_promotion(&self, server: usize) {
        poll("the replica is promoted", || {
            self.named_by_all() == Some(server) && self.is_primary(server)
        });
    }

    /// Waits until all sentinels know each other and name one primary, and all other servers get its writes.
    pub fn wait_until_ready(&self) {
        poll("the sentinels know all servers and each other", || {
            self.sentinels
                .iter()
                .all(|sentinel| self.knows_all(sentinel))
        });
        poll("all replicas follow the primary", || {
            let Some(primary) = self.named_by_all().map(|primary| &self.servers[primary]) else {
                return false;
            };
            let (info, replicas) = (
                replication_of(primary).unwrap_or_default(),
                self.servers.len() - 1,
            );
            info.matches("state=online").count() == replicas
                && confirming_replicas(primary, replicas) == Some(replicas)
        });
    }

    /// Whether this server replies and is a primary. `false` also if a change of role closes the connection.
    pub fn is_primary(&self, server: usize) -> bool {
        replication_of(&self.servers[server])
            .and_then(|info| field_of(&info, "role"))
            .as_deref()
            == Some("master")
    }

    /// Starts another replica of the primary.
    pub fn add_replica(&mut self) -> &Server {
        let replica = self.options.server.clone().start();
        follow_for_good(&replica, &self.servers[self.primary()]);
        self.servers.push(replica);
        &self.servers[self.servers.len() - 1]
    }

    /// Starts another sentinel.
    pub fn add_sentinel(&mut self) -> &Server {
        self.sentinels
            .push(self.options.start_sentinel(&self.servers[self.primary()]));
        &self.sentinels[self.sentinels.len() - 1]
    }

    /// Ends a replica, and makes the sentinels forget it. Later servers get lower numbers.
    pub fn remove_replica(&mut self, server: usize) {
        self.servers.remove(server);
        self.reset_sentinels();
    }

    /// Ends a sentinel, and makes the others forget it. Later sentinels get lower numbers.
    pub fn remove_sentinel(&mut self, sentinel: usize) {
        self.sentinels.remove(sentinel);
        self.reset_sentinels();
    }

    fn url_with(&self, sentinels: impl Iterator<Item = String>) -> String {
        let hosts = sentinels.collect::<Vec<_>>().join(",");
        format!(
            "{}+sentinel://{hosts}/{}",
            self.sentinel().scheme(),
            Self::SERVICE
        )
    }

    /// Resets one sentinel after the other, so that the others can still replace a primary.
    pub fn reset_sentinels(&mut self) {
        self.has_stale_entries = false;

        for sentinel in &self.sentinels {
            sentinel.ask::<()>(cmd("SENTINEL").arg("RESET").arg(Self::SERVICE));
            poll("the sentinel has found all again", || {
                self.knows_all(sentinel)
            });
        }
    }

    fn knows_all(&self, sentinel: &Server) -> bool {
        if self.has_stale_entries {
            return self.lists_all_pods(sentinel);
        }

        let [replicas, others] =
            [&self.servers, &self.sentinels].map(|all| (all.len() - 1).to_string());
        let state = state_at(sentinel);
        state["flags"] == "master"
            && state["num-slaves"] == replicas
            && state["num-other-sentinels"] == others
    }

    fn named_by(&self, sentinel: &Server) -> Option<usize> {
        let port = &state_at(sentinel)["port"];
        self.servers
            .iter()
            .position(|server| server.public_port().to_string() == *port)
    }

    fn named_by_all(&self) -> Option<usize> {
        let first = self.named_by(self.sentinel());
        first.filter(|_| {
            self.sentinels[1..]
                .iter()
                .all(|sentinel| self.named_by(sentinel) == first)
        })
    }
}

/// Makes a server a replica, also in its configuration file.
fn follow_for_good(replica: &Server, primary: &Server) {
    replica.follow(primary);
    // Fails on a server without such a file, and if a sentinel closes the connection after its own rewrite.
    let connection = replica.try_connection(HANG_LIMIT);
    let _ =
        connection.and_then(|mut connection| cmd("CONFIG").arg("REWRITE").exec(&mut connection));
}

/// Returns the fields of `SENTINEL MASTER`. During a failover, `port` is that of the old primary until the switch.
fn state_at(sentinel: &Server) -> BTreeMap<String, String> {
    sentinel.ask(
        cmd("SENTINEL")
            .arg("MASTER")
            .arg(SentinelDeployment::SERVICE),
    )
}

fn replication_of(server: &Server) -> Option<String> {
    cmd("INFO")
        .arg("replication")
        .query(&mut server.try_connection(HANG_LIMIT).ok()?)
        .ok()
}

/// Returns how many replicas confirm a new write. After a full copy without a disk, a replica is `online` but gets no writes
/// until its next `REPLCONF ACK`, which can take a second. If it is promoted meanwhile, those writes are lost.
fn confirming_replicas(primary: &Server, wanted: usize) -> Option<usize> {
    let mut connection = primary.try_connection(HANG_LIMIT).ok()?;
    // Replicas get a message like a write, and it leaves no key.
    cmd("PUBLISH")
        .arg("ready")
        .arg("")
        .exec(&mut connection)
        .ok()?;
    cmd("WAIT")
        .arg(wanted)
        .arg(1_000)
        .query(&mut connection)
        .ok()
}

/// Waits with longer pauses than [`wait_until`], because each check connects to several servers.
#[track_caller]
fn poll(what: &str, mut condition: impl FnMut() -> bool) {
    let watch = Stopwatch::start();
    wait_until(what, HANG_LIMIT, || {
        let holds = condition();
        if !holds {
            thread::sleep(
                (watch.elapsed() / 10).clamp(Duration::from_millis(20), Duration::from_millis(300)),
            );
        }
        holds
    });
}

#[cfg(test)]
mod tests;
