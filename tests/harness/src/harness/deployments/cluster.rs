//! A Redis Cluster of three shards.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use redis::cmd;

use crate::harness::server::{Server, ServerBuilder};
use crate::harness::util::clock::{HANG_LIMIT, wait_until};

/// Three primaries, each with a third of the slots.
#[derive(Debug)]
pub struct Cluster {
    /// The primaries, and then their replicas.
    servers: Vec<Server>,
}

impl Cluster {
    /// Starts the shards, and waits until each of them serves its slots.
    ///
    /// # Panics
    /// Like [`ServerBuilder::start`](crate::harness::ServerBuilder::start).
    #[track_caller]
    pub fn start() -> Self {
        Self::launch(SLOTS.len(), |server| server)
    }

    /// The same with `count` replicas for the shard of `key`, and further settings for all servers.
    /// Returns when those replicas confirm writes, and all servers list them for clients.
    #[track_caller]
    pub fn with_replicas_for(
        key: &str,
        count: usize,
        configure: impl Fn(ServerBuilder) -> ServerBuilder + Sync,
    ) -> Self {
        let this = Self::launch(SLOTS.len() + count, configure);
        let shard = &this.shards()[this.shard_of(key)];
        for replica in this.replicas() {
            replica.ask::<()>(cmd("CLUSTER").arg("REPLICATE").arg(id(shard)));
        }
        for replica in this.replicas() {
            this.wait_for_replica(replica);
        }

        // A replica is listed only once it has got a write.
        shard.wait_for_confirmation(count);
        for replica in this.replicas() {
            wait_until("all servers list the replica", HANG_LIMIT, || {
                this.servers.iter().all(|server| lists(server, replica))
            });
        }
        this
    }

    /// The same with a replica for each shard, and further settings for all servers.
    #[track_caller]
    pub fn with_replicas(configure: impl Fn(ServerBuilder) -> ServerBuilder + Sync) -> Self {
        let this = Self::launch(2 * SLOTS.len(), configure);
        for (shard, replica) in this.shards().iter().zip(this.replicas()) {
            replica.ask::<()>(cmd("CLUSTER").arg("REPLICATE").arg(id(shard)));
        }
        this.replicas()
            .iter()
            .for_each(|replica| this.wait_for_replica(replica));
        this
    }

    #[track_caller]
    #[allow(
        clippy::needless_collect,
        reason = "all of them are started before the first one is waited for"
    )]
    fn launch(count: usize, configure: impl Fn(ServerBuilder) -> ServerBuilder + Sync) -> Self {
        let servers: Vec<Server> = thread::scope(|scope| {
            let started: Vec<_> = (0..count)
                .map(|_| scope.spawn(|| configure(member()).start()))
                .collect();
            started
                .into_iter()
                .map(|server| server.join().expect("the server has started"))
                .collect()
        });
        for (number, server) in servers.iter().enumerate() {
            // With different epochs, the shards need not resolve a conflict first.
            server.ask::<()>(cmd("CLUSTER").arg("SET-CONFIG-EPOCH").arg(number + 1));
            if let Some(slots) = SLOTS.get(number) {
                server.ask::<()>(
                    cmd("CLUSTER")
                        .arg("ADDSLOTS")
                        .arg(slots.clone().collect::<Vec<_>>()),
                );
            }
            servers[..number]
                .iter()
                .for_each(|other| meet(server, other));
        }
        let this = Self { servers };
        this.wait_until_ready();
        this
    }

    /// Waits until a server is a replica with all data, and all servers know it as one.
    pub fn wait_for_replica(&self, replica: &Server) {
        wait_until("the replica is connected", HANG_LIMIT, || {
            replica.info("master_link_status").as_deref() == Some("up")
        });
        let id = id(replica);
        // By gossip, this takes seconds.
        self.servers
            .iter()
            .filter(|other| other.port() != replica.port())
            .for_each(|other| meet(replica, other));
        wait_until("all servers know the replica", HANG_LIMIT, || {
            self.servers.iter().all(|server| {
                let nodes: String = server.ask(cmd("CLUSTER").arg("NODES"));
                nodes
                    .lines()
                    .any(|line| line.starts_with(&id) && line.contains("slave "))
            })
        });
        self.wait_until_ready();
    }

    /// All servers: the shards, their replicas, and those that were added.
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// Starts a further member: a replica of a shard, or else a primary without slots.
    pub fn add_server(
        &mut self,
        configure: impl FnOnce(ServerBuilder) -> ServerBuilder,
        shard: Option<usize>,
    ) {
        let server = configure(member()).start();
        self.servers.iter().for_each(|other| meet(&server, other));
        self.servers.push(server);
        self.wait_until_ready();
        if let (Some(shard), Some(server)) = (shard, self.servers.last()) {
            server.ask::<()>(
                cmd("CLUSTER")
                    .arg("REPLICATE")
                    .arg(id(&self.servers[shard])),
            );
            self.wait_for_replica(server);
        }
    }

    /// Makes the others forget a server without slots, and ends it. Later servers get lower numbers.
    pub fn remove_server(&mut self, server: usize) {
        let server = self.servers.remove(server);
        for other in &self.servers {
            // From Redis 7.2 on, a server may have learned it from another, and then refuses the command.
            let _ = cmd("CLUSTER")
                .arg("FORGET")
                .arg(id(&server))
                .exec(&mut other.connection());
        }
        server.shut_down();
        self.wait_until_ready();
    }

    /// Splits the network of [relayed](ServerBuilder::relayed) servers for good. One side has the
    /// servers `inside`, and the clients that log in as one of `users_inside`. The other side has
    /// all other servers, and the clients of `users_outside`. Any other client reaches both sides.
    pub fn partition(&self, inside: &[&Server], users_inside: &[&str], users_outside: &[&str]) {
        let is_inside = |server: &Server| inside.iter().any(|it| it.port() == server.port());
        let ids: Vec<_> = self.servers.iter().map(id).collect();

        for server in &self.servers {
            for (other, id) in self.servers.iter().zip(&ids) {
                if is_inside(other) != is_inside(server) {
                    server.cut_off_member(id);
                    server.cut_off_replica(other);
                }
            }

            let far_users = if is_inside(server) {
                users_outside
            } else {
                users_inside
            };
            far_users.iter().for_each(|user| server.cut_off_user(user));
        }
    }

    /// Waits until all servers know each other, and have a primary for each slot.
    pub fn wait_until_ready(&self) {
        wait_until("the cluster is ready", HANG_LIMIT, || self.is_ready());
    }

    /// The servers that begin as replicas, in the order of their shards.
    pub fn replicas(&self) -> &[Server] {
        &self.servers[SLOTS.len()..]
    }

    /// The URL of the whole cluster, without a password.
    pub fn url(&self) -> String {
        let hosts: Vec<_> = self.shards().iter().map(Server::public_address).collect();
        format!("{}+cluster://{}", self.servers[0].scheme(), hosts.join(","))
    }

    /// Begins to move the slot of `key` from one primary to another.
    pub fn begin_migration<'a>(
        &self,
        key: &str,
        from: &'a Server,
        to: &'a Server,
    ) -> Migration<'a> {
        let slot = self.slot_of(key);
        to.ask::<()>(
            cmd("CLUSTER")
                .arg("SETSLOT")
                .arg(slot)
                .arg("IMPORTING")
                .arg(id(from)),
        );
        from.ask::<()>(
            cmd("CLUSTER")
                .arg("SETSLOT")
                .arg(slot)
                .arg("MIGRATING")
                .arg(id(to)),
        );
        Migration { slot, from, to }
    }

    /// The shards, in the order of their slots.
    pub fn shards(&self) -> &[Server] {
        &self.servers[..SLOTS.len()]
    }

    /// The URLs of all shards.
    pub fn urls(&self) -> Vec<String> {
        self.shards().iter().map(|shard| shard.url()).collect()
    }

    /// The number of the shard that serves `key`, if no slot was moved.
    pub fn shard_of(&self, key: &str) -> usize {
        let slot = self.slot_of(key);
        SLOTS
            .iter()
            .position(|slots| slots.contains(&slot))
            .expect("every slot has a shard")
    }

    /// Moves the slot of `key`, which must be empty, to another shard, and tells all shards.
    pub fn move_slot_of(&self, key: &str, to: usize) {
        let slot = self.slot_of(key);
        let new_owner = id(&self.shards()[to]);
        // The new owner first, so that the slot always has one.
        for shard in std::iter::once(&self.shards()[to]).chain(self.shards()) {
            shard.ask::<()>(
                cmd("CLUSTER")
                    .arg("SETSLOT")
                    .arg(slot)
                    .arg("NODE")
                    .arg(&new_owner),
            );
        }
    }

    fn slot_of(&self, key: &str) -> u16 {
        self.shards()[0].ask(cmd("CLUSTER").arg("KEYSLOT").arg(key))
    }

    fn is_ready(&self) -> bool {
        self.servers.iter().all(|shard| {
            let info: String = shard.ask(cmd("CLUSTER").arg("INFO"));
            let has = |line: &str| info.lines().any(|other| other.trim_end() == line);
            let nodes: String = shard.ask(cmd("CLUSTER").arg("NODES"));
            let known = nodes
                .lines()
                .filter(|line| !line.contains("handshake"))
                .count();
            has("cluster_state:ok") && has("cluster_slots_ok:16384") && known == self.servers.len()
        })
    }
}

/// A slot on its way to another primary.
#[derive(Debug)]
pub struct Migration<'a> {
    slot: u16,
    from: &'a Server,
    to: &'a Server,
}

impl Migration<'_> {
    /// Moves the keys one at a time, with pauses in which clients find some of them at each server.
    pub fn move_keys(&self) {
        let password = self.to.config_get("requirepass");
        let login = (!password.is_empty()).then(|| vec!["AUTH", &password]);
        while let Some(key) = self
            .from
            .ask::<Vec<String>>(cmd("CLUSTER").arg("GETKEYSINSLOT").arg(self.slot).arg(1))
            .pop()
        {
            self.from.ask::<()>(
                cmd("MIGRATE")
                    .arg(("127.0.0.1", self.to.public_port(), key, 0, 60_000))
                    .arg(&login),
            );
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Gives the slot to the new primary, once it has all keys.
    pub fn finish(self) {
        let mut assign = cmd("CLUSTER");
        assign
            .arg("SETSLOT")
            .arg(self.slot)
            .arg("NODE")
            .arg(id(self.to));
        self.to.ask::<()>(&assign);
        // A primary that learns of the loss of its last slot becomes a replica, and refuses the command.
        if let Err(error) = assign.exec(&mut self.from.connection()) {
            assert_eq!(self.from.info("role").as_deref(), Some("slave"), "{error}");
        }
    }
}

fn id(server: &Server) -> String {
    server.ask(cmd("CLUSTER").arg("MYID"))
}

/// Returns whether `server` names `replica` in its reply to `CLUSTER SLOTS`.
fn lists(server: &Server, replica: &Server) -> bool {
    let slots: redis::Value = server.ask(cmd("CLUSTER").arg("SLOTS"));
    format!("{slots:?}").contains(&id(replica))
}

fn meet(server: &Server, other: &Server) {
    server.ask::<()>(
        cmd("CLUSTER")
            .arg("MEET")
            .arg("127.0.0.1")
            .arg(other.public_port()),
    );
}

/// Shards talk to each other on a port that is 10000 higher. Before Redis 7 this cannot be changed.
fn member() -> ServerBuilder {
    Server::builder()
        .direct()
        .arg("--cluster-enabled", "yes")
        // A busy machine must not look like a failure.
        .arg("--cluster-node-timeout", "60000")
        // With full coverage, the failure of one shard would stop the others.
        .arg("--cluster-require-full-coverage", "no")
        // A replica that joins beside another one would move on to a shard that has none.
        .arg("--cluster-migration-barrier", "9")
}

const SLOTS: [Range<u16>; 3] = [0..5_461, 5_461..10_923, 10_923..16_384];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::may_own_servers;

    #[test]
    fn moved_slot_is_served_by_its_new_shard() {
        if !may_own_servers() {
            return;
        }
        let cluster = Cluster::start();
        let (old, new) = (cluster.shard_of("key"), (cluster.shard_of("key") + 1) % 3);
        cluster.shards()[old].set("key", "value");
        assert!(cluster.shards()[old].del("key"));
        cluster.move_slot_of("key", new);
        cluster.shards()[new].set("key", "value");
        let moved = cmd("GET")
            .arg("key")
            .exec(&mut cluster.shards()[old].connection())
            .unwrap_err();
        assert_eq!(moved.code(), Some("MOVED"));
    }
}
