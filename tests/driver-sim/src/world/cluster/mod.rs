//! Lets eight servers reply as a Redis Cluster of four shards.
//!
//! A cluster is one node. Its members have their own connections, scripts and faults, and keep their keys in the
//! first one. A key is at the primary of its slot, or during a move at one of two.

pub(crate) mod events;
pub(crate) mod partition;

use std::collections::BTreeSet;

use redlock_tests::harness::bulk;

use super::protocol::array_of;
use super::replica::ReplicaState;
use super::state::State;
use crate::choices::Millis;
use crate::coverage::listed;

/// The tags that keys begin with, and their slots.
pub(crate) const TAGS: [(&str, u16); 4] = [
    ("{a}", 15_495),
    ("{b}", 3_300),
    ("{c}", 7_365),
    ("{d}", 11_298),
];

/// The servers `2n` and `2n + 1` form shard `n`. The last shard begins without a slot. The servers from this number on
/// form a second cluster.
pub(crate) const MEMBERS: usize = 8;

/// After this silence the members take a replica for failed: the default `cluster-node-timeout`.
pub(crate) const NODE_TIMEOUT: Millis = 15_000;

/// With the default settings and `has_second_replica`, this member is a further replica of the
/// first shard. It is never behind, and never promoted.
pub(crate) const SECOND_REPLICA: usize = 7;

pub(crate) struct Cluster {
    /// The primary of each tag.
    pub(crate) owners: [usize; 4],
    /// The same, as far as each member has heard.
    pub(crate) views: [[usize; 4]; MEMBERS],
    /// A primary that has lost the other servers, and runs with `cluster-allow-reads-when-down yes`.
    pub(crate) cut_off: Option<usize>,
    /// The members that know no primary for the first tag.
    pub(crate) unaware: Vec<usize>,
    /// The ports at which the host `name` leads to the second cluster, and not to this one.
    pub(crate) moved_ports: Vec<u16>,
    /// The members name each other by another host, which leads to the same servers.
    pub(crate) has_other_names: bool,
    /// How often it has got `CLUSTER SLOTS`.
    pub(crate) queries: usize,
    migration: Option<Migration>,
}

/// A slot on its way to another primary.
struct Migration {
    tag: usize,
    to: usize,
    /// The keys that are still at the old primary.
    left: BTreeSet<String>,
}

listed! {
    /// How a member refuses a command whose keys it does not have.
    Redirect {
        Moved,
        Ask,
        TryAgain,
    }
}

impl Default for Cluster {
    fn default() -> Self {
        // Clients stay connected to the first shard when the slot of the first tag has left it.
        let owners = [0, 2, 4, 0];
        Self {
            owners,
            views: [owners; MEMBERS],
            cut_off: None,
            unaware: Vec::new(),
            moved_ports: Vec::new(),
            has_other_names: false,
            queries: 0,
            migration: None,
        }
    }
}

impl State {
    /// Returns the server that has this address.
    pub(super) fn resolve(&self, host: &str, port: u16) -> usize {
        if let Some(server) = self.resolve_behind_sentinels(host) {
            return server;
        }
        let is_other =
            host == "other" || (host == "name" && self.clusters[0].moved_ports.contains(&port));
        match host.strip_prefix("node") {
            Some(number) => number.parse().unwrap(),
            None => usize::from(is_other) * MEMBERS + usize::from(port) - 1,
        }
    }

    /// Returns the server that stores the keys of this one.
    pub(super) fn node_of(&self, server: usize) -> usize {
        if self.scenario.is_cluster {
            server / MEMBERS * MEMBERS
        } else {
            server
        }
    }

    /// Returns the first server of the shard of this one. Outside of a cluster, each server is a shard.
    pub(super) fn shard_of(&self, server: usize) -> usize {
        if self.scenario.is_cluster {
            server / 2 * 2
        } else {
            server
        }
    }

    /// Returns the first server of the shard that has a key, or would get it.
    pub(super) fn shard_with(&self, node: usize, key: &str) -> usize {
        let Some(cluster) = self.clusters.get(node / MEMBERS) else {
            return node;
        };
        let tag = tag_of(key);
        let moved = cluster
            .migration
            .as_ref()
            .filter(|it| it.tag == tag && !it.left.contains(key));
        self.shard_of(node + moved.map_or(cluster.owners[tag], |migration| migration.to))
    }

    /// Replies to a command as a member. Returns `None` if the server is to execute it as any other does.
    pub(super) fn execute_at_member(&mut self, link: usize, words: &[&str]) -> Option<String> {
        let server = self.links[link].server;
        if self.now < self.servers[server].script_until && !matches!(words[0], "AUTH" | "HELLO") {
            return Some("-BUSY Redis is busy running a script\r\n".to_owned());
        }

        let replicas = match words {
            ["CLUSTER", "SLOTS"] => self.replicas_in_map(server),
            _ => Vec::new(),
        };
        let has_lost_majority = self.has_lost_majority(server);
        let cluster = self.clusters.get_mut(server / MEMBERS)?;
        let is_asking = std::mem::replace(&mut self.links[link].is_asking, words == ["ASKING"]);
        let ((host, _), member) = (address_of(server), server % MEMBERS);
        let keys = match words {
            ["ASKING"] => return Some("+OK\r\n".to_owned()),
            ["CLUSTER", "SLOTS"] => {
                cluster.queries += 1;
                let name = if cluster.has_other_names {
                    "alias"
                } else {
                    &host
                };
                let address = |at: usize| {
                    format!(
                        "*3\r\n{}:{}\r\n{}",
                        bulk(name),
                        at + 1,
                        bulk(&format!("{host}{at}"))
                    )
                };
                let range = |((_, slot), at): (_, usize)| {
                    let replicas = replicas[at].iter().map(|it| address(*it));
                    let fields = [format!(":{slot}\r\n"), format!(":{slot}\r\n"), address(at)];
                    array_of(fields.into_iter().chain(replicas))
                };
                let unknown = usize::from(cluster.unaware.contains(&member));
                let ranges: String = TAGS
                    .into_iter()
                    .zip(cluster.views[member])
                    .skip(unknown)
                    .map(range)
                    .collect();
                return Some(format!("*{}\r\n{ranges}", TAGS.len() - unknown));
            }
            ["GET" | "PTTL" | "SET" | "DELEX" | "DELIFEQ", _, ..] => &words[1..2],
            ["EVAL" | "EVALSHA", _, count, rest @ ..] => &rest[..count.parse().unwrap()],
            _ => return None,
        };
        let tag = tag_of(keys.first()?);
        assert!(
            keys.iter().all(|key| tag_of(key) == tag),
            "the keys are in several slots: {keys:?}"
        );
        if has_lost_majority {
            return Some("-CLUSTERDOWN The cluster is down\r\n".to_owned());
        }
        if tag == 0 && cluster.unaware.contains(&member) {
            return Some("-CLUSTERDOWN Hash slot not served\r\n".to_owned());
        }
        if cluster.cut_off == Some(member) {
            let error = match words[0] {
                "SET" => "CLUSTERDOWN The cluster is down and only accepts read commands",
                "GET" | "PTTL" => return None,
                _ => {
                    "ERR Script attempted to execute a write command while the cluster is down and readonly"
                }
            };
            return Some(format!("-{error}\r\n"));
        }
        let (redirect, to) = self.redirect(server, keys, is_asking)?;
        self.count(redirect.name());
        Some(match redirect {
            Redirect::Moved => format!("-MOVED {} {host}:{}\r\n", TAGS[tag].1, to + 1),
            Redirect::Ask => format!("-ASK {} {host}:{}\r\n", TAGS[tag].1, to + 1),
            Redirect::TryAgain => {
                "-TRYAGAIN Multiple keys request during rehashing of slot\r\n".to_owned()
            }
        })
    }

    /// Returns the reply of a primary to `CLUSTER NODES`, with the members of its own shard.
    pub(super) fn cluster_nodes(&self, primary: usize) -> String {
        let line = |server: usize, role: &str| {
            let (mut host, port) = address_of(server);
            if self.clusters[server / MEMBERS].has_other_names {
                "alias".clone_into(&mut host);
            }
            format!("{server} {host}:{port}@1 {role} 0 0 1 connected")
        };

        let replica = format!("slave {primary}");
        let mut lines = vec![
            line(primary, "myself,master -") + " 0",
            line(primary ^ 1, &replica),
        ];
        if self.has_second_member() && self.shard_of(primary) == 0 {
            lines.push(line(SECOND_REPLICA, &replica));
        }
        lines.join("\n") + "\n"
    }

    /// Returns the server that has the resources of a random run, on the first node.
    pub(crate) fn primary(&self) -> usize {
        self.clusters.first().map_or(0, |cluster| cluster.owners[0])
    }

    /// Returns whether a member follows a primary, as far as it knows.
    pub(super) fn is_replica_in_cluster(&self, server: usize) -> bool {
        if server == SECOND_REPLICA && self.has_second_member() {
            return true;
        }
        if self.is_in_minority(server) {
            return false;
        }

        let other = (server % MEMBERS) ^ 1;
        let cluster = self.clusters.get(server / MEMBERS);
        cluster.is_some_and(|cluster| cluster.owners.contains(&other))
    }

    /// Returns whether [`SECOND_REPLICA`] gets the writes of this primary.
    pub(crate) fn is_followed_by_second_member(&self, primary: usize) -> bool {
        let is_on_same_side = self.is_in_minority(primary) == self.is_in_minority(SECOND_REPLICA);
        self.has_second_member() && self.shard_of(primary) == 0 && is_on_same_side
    }

    fn has_second_member(&self) -> bool {
        let scenario = &self.scenario;
        scenario.is_cluster && scenario.has_default_settings() && scenario.has_second_replica
    }

    /// Returns for each member which replicas this server lists with it in `CLUSTER SLOTS`.
    fn replicas_in_map(&self, server: usize) -> Vec<Vec<usize>> {
        // It takes a majority to mark a member as failed.
        let knows_failures = !self.is_in_minority(server);
        let has_second_failed = knows_failures && self.has_lost_majority(SECOND_REPLICA);

        let replicas_of = |member: usize| {
            let primary = self.node_of(server) + member;
            let replica = self.replica_of(primary);
            let is_loading = replica.state(self.now) == Some(ReplicaState::Loading);
            let silence = replica.silent_since(self.now).map_or(0, |at| self.now - at);
            let has_failed = knows_failures && silence >= NODE_TIMEOUT;

            let mut replicas = Vec::new();
            if !is_loading && !has_failed {
                replicas.push(member ^ 1);
            }
            if self.has_second_member() && self.shard_of(primary) == 0 && !has_second_failed {
                replicas.push(SECOND_REPLICA);
            }
            replicas
        };
        (0..MEMBERS).map(replicas_of).collect()
    }

    /// Returns why a server does not execute a command on these keys, and the member that it names.
    fn redirect(
        &mut self,
        server: usize,
        keys: &[&str],
        is_asking: bool,
    ) -> Option<(Redirect, usize)> {
        let (now, data) = (self.instant(), &self.servers[self.node_of(server)]);
        let exists = |key: &str| {
            data.memory
                .get(now, key)
                .or_else(|| data.lines.get(now, key))
                .is_some()
        };
        let (cluster, member, tag) = (
            &mut self.clusters[server / MEMBERS],
            server % MEMBERS,
            tag_of(keys[0]),
        );
        let is_owner = cluster.owners[tag] == member;
        if let Some(Migration { to, left, .. }) =
            cluster.migration.as_mut().filter(|it| it.tag == tag)
        {
            left.retain(|key| exists(key));
            let here = keys
                .iter()
                .filter(|key| exists(key) && left.contains(**key) == is_owner)
                .count();
            if is_owner && here == 0 {
                return Some((Redirect::Ask, *to));
            }
            if is_owner || (member == *to && is_asking) {
                return (keys.len() > 1 && here < keys.len())
                    .then_some((Redirect::TryAgain, member));
            }
        }
        (!is_owner).then_some((Redirect::Moved, cluster.views[member][tag]))
    }
}

/// Returns the host and the port of a member.
pub(super) fn address_of(server: usize) -> (String, u16) {
    let host = if server < MEMBERS { "member" } else { "other" };
    (host.to_owned(), (server % MEMBERS) as u16 + 1)
}

fn tag_of(key: &str) -> usize {
    TAGS.iter()
        .position(|(tag, _)| key.starts_with(tag))
        .unwrap_or_else(|| panic!("{key} has no tag"))
}
