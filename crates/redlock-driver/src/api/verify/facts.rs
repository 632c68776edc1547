//! The settings and the state that a server reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, Party};

use crate::redis::codec::{InfoFields, ListSource, RUN_ID, Replication, ServerState, UPTIME};
use crate::request::{Hazard, OffReason, Protection, Protections, ReplyTime};

/// What is known of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeFacts {
    /// The name of the node.
    pub name: Arc<str>,
    /// The facts that its server reports, or why there are none. `Ok(None)` if the node is not a
    /// Redis server, but in memory or behind a user's transport.
    pub server: Result<Option<ServerFacts>, Cause>,
    /// What a user's transport has found: see [`Transport::check`](crate::Transport::check). For a
    /// node with sentinels, which of them cannot be asked. `Ok` for other nodes.
    pub check: Result<(), Cause>,
    /// The shortest time after which the node deletes a key: see
    /// [`Transport::min_ttl`](crate::Transport::min_ttl).
    pub min_ttl: Duration,
    /// The protections after the trial lease, as in [`NodeHealth`](crate::NodeHealth).
    pub protections: Protections,
    /// The reply time after the trial lease, as in [`NodeHealth`](crate::NodeHealth).
    pub(super) reply_time: Option<ReplyTime>,
    /// The primaries of a cluster that have replied. `server` has the worst of their facts.
    pub(super) shards: Vec<(Arc<str>, ServerFacts)>,
    /// The `down-after-milliseconds` of its sentinels, if it has any.
    pub(crate) down_after: Option<Duration>,
    /// The priority of each replica that its sentinels list, by its address.
    pub(super) replica_priorities: BTreeMap<Arc<str>, u32>,
    /// Whether the node can wait for replicas, as one with connections of the user cannot.
    pub(crate) can_await_replicas: bool,
    /// Whether the node has the URL of a server, and not of sentinels or a cluster.
    pub(super) has_plain_url: bool,
}

/// The name of a server, and its facts or why there are none.
pub(super) type ServerReport = (Arc<str>, Result<ServerFacts, Cause>);

/// Combines the facts of a node's servers. Fails with the first error, and names the shard in it.
fn worst_facts(node: &Arc<str>, servers: Vec<ServerReport>) -> Result<Option<ServerFacts>, Cause> {
    let mut all = Vec::new();
    for (server, facts) in servers {
        match facts {
            Ok(facts) => all.push(facts),
            Err(cause) if server == *node => return Err(cause),
            Err(cause) => return Err(cause.at(Party::Shard, &server)),
        }
    }

    Ok(all.into_iter().reduce(ServerFacts::or_worse))
}

impl NodeFacts {
    /// Combines what the servers of a node report.
    pub(crate) fn new(
        name: Arc<str>,
        servers: Result<Vec<ServerReport>, Cause>,
        check: Result<(), Cause>,
        min_ttl: Duration,
    ) -> Self {
        // The only server of a node has the name of the node. The shards of a cluster have their
        // own.
        let mut shards = Vec::new();
        for (server, facts) in servers.iter().flatten() {
            if *server != name
                && let Ok(facts) = facts
            {
                shards.push((Arc::clone(server), facts.clone()));
            }
        }

        let server = servers.and_then(|servers| worst_facts(&name, servers));
        Self {
            name,
            server,
            check,
            min_ttl,
            protections: Protections::default(),
            reply_time: None,
            shards,
            down_after: None,
            replica_priorities: BTreeMap::new(),
            can_await_replicas: true,
            has_plain_url: false,
        }
    }

    /// Turns the protection against a failover off if a shard has none of the replicas that its
    /// cluster expects.
    ///
    /// Leases go by `CLUSTER SLOTS`, which leaves out a replica that has failed.
    pub(super) fn add_missing_replicas(&mut self) {
        let servers = self.servers().map(|(_, server)| server);
        let lone_shards = servers.filter(|it| it.replicas == 0);
        let missing: Vec<_> = lone_shards
            .flat_map(|it| it.cluster_replicas.clone())
            .collect();

        let failover = self.protections.against_mut(Hazard::Failover);
        let has_other_reason = match failover {
            Protection::Off(reason) => *reason != OffReason::NoReplica,
            _ => false,
        };
        if !missing.is_empty() && !has_other_reason {
            *failover = Protection::Off(OffReason::ReplicasMissing(missing));
        }
    }

    /// Returns each server that has replied, with its name.
    pub(super) fn servers(&self) -> impl Iterator<Item = (&Arc<str>, &ServerFacts)> {
        let only = match &self.server {
            Ok(Some(server)) if self.shards.is_empty() => Some((&self.name, server)),
            _ => None,
        };
        let shards = self.shards.iter().map(|(name, server)| (name, server));

        only.into_iter().chain(shards)
    }
}

#[cfg(test)]
impl NodeFacts {
    /// The facts of a Redis server, or why there are none.
    pub(super) fn of_server(name: &str, server: Result<Option<ServerFacts>, Cause>) -> Self {
        Self {
            name: name.into(),
            server,
            check: Ok(()),
            min_ttl: Duration::ZERO,
            protections: Protections::from_fn(|_| Protection::InForce),
            reply_time: None,
            shards: Vec::new(),
            can_await_replicas: true,
            has_plain_url: false,
            down_after: None,
            replica_priorities: BTreeMap::new(),
        }
    }
}

/// The settings and the state that a server reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerFacts {
    /// Identifies this run of this server. It changes with each restart. Empty if the server does
    /// not report it, as Dragonfly and Kvrocks do not.
    pub run_id: String,
    /// The server's kind and version, such as `redis 7.0.15` or `valkey 9.1.2`.
    pub version: String,
    /// Whether the server is a primary or a replica.
    pub role: Role,
    /// How many replicas are connected to it. A program that makes a backup does not count.
    pub replicas: u64,
    /// Whether the server accepts writes while it replicates another one, as KeyDB does with
    /// `active-replica yes`.
    pub active_replication: bool,
    /// How long the server has been running, in whole seconds.
    pub uptime: Duration,
    /// Whether the server keeps an append-only file.
    pub appendonly: bool,
    /// When the append-only file is flushed to disk (`always`, `everysec`, `no`); `None` if the
    /// server does not report it.
    pub appendfsync: Option<String>,
    /// Whether the server does not flush that file while a child process saves
    /// (`no-appendfsync-on-rewrite`).
    pub no_appendfsync_on_rewrite: bool,
    /// Whether the server takes snapshots automatically; `None` if it does not report that.
    pub snapshots: Option<bool>,
    /// The memory limit for the data in bytes; 0 if there is none.
    pub maxmemory: u64,
    /// What the server does when the limit is reached.
    pub maxmemory_policy: String,
    /// The ids of all nodes in the server's Redis Cluster. Empty if it belongs to none.
    pub cluster: BTreeSet<String>,
    /// Whether the server has only a part of the keys, as one shard of a Redis Cluster.
    pub shard: bool,
    /// The wall clock of the server at the moment when the clock of our runtime was zero, as the
    /// time since 1970. Only the difference between two nodes has a meaning. Zero if the server
    /// does not report its clock.
    pub clock: Duration,
    /// How long the server took to report its clock. `clock` may be wrong by up to half of that.
    pub round_trip: Duration,
    /// The fields of [`FIELDS`] that are missing in its `INFO`.
    pub(super) missing: Vec<&'static str>,
    /// Whether leases take it for a server that can evict keys, as they do if it hides its limit.
    pub(super) can_evict: bool,
    /// How many keys it has evicted since its start or the last `CONFIG RESETSTAT`.
    pub(super) evicted_keys: u64,
    /// Whether it keeps a replication backlog, as it does after a replica or a backup.
    pub(super) has_backlog: bool,
    /// Whether it has `repl-disable-tcp-nodelay yes`, if it has replicas.
    pub(super) delays_replication: bool,
    pub(super) is_sentinel: bool,
    /// Whether sentinels are connected to it.
    pub(super) is_monitored: bool,
    /// Whether its `INFO` says nothing of replicas.
    pub(super) hides_replicas: bool,
    /// The slots of a cluster that it is migrating or importing.
    pub(super) open_slots: Vec<u16>,
    /// The addresses of the replicas that its cluster could promote, even of those that are down.
    pub(super) cluster_replicas: Vec<Arc<str>>,
    /// The addresses of its replicas that do not get its writes at once.
    pub(super) replicas_behind: Vec<String>,
    /// Why it refuses `WAIT`, if it has replicas.
    pub(super) wait_refusal: Option<Cause>,
    /// How long it waits before it begins a full copy for a replica, if it says so.
    pub(super) copy_delay: Option<Duration>,
    /// Its `cluster-node-timeout`, if it is a member of a cluster and says so.
    pub(super) node_timeout: Option<Duration>,
    /// The names of the settings that apply to it, and that it has not told.
    pub(super) unread_settings: Vec<&'static str>,
    /// Whether it is known to drop transactions when it loads its append-only file.
    pub(super) drops_transactions: bool,
}

/// Fields of `INFO` that have no default: if one is missing, its value is unknown.
const FIELDS: [&str; 3] = [RUN_ID, UPTIME, AOF_ENABLED];

pub(super) const AOF_ENABLED: &str = "aof_enabled";

/// The settings without which a rule cannot check what its caller has asked for.
pub(super) const APPENDFSYNC: &str = "appendfsync";
pub(super) const COPY_DELAY: &str = "repl-diskless-sync-delay";
pub(super) const NODE_TIMEOUT: &str = "cluster-node-timeout";

/// The role of a server in replication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Role {
    /// It accepts writes.
    #[default]
    Primary,
    /// It copies a primary.
    Replica,
}

/// Whether a server deletes keys when its memory is full, from the best case to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Eviction {
    Never,
    /// Its policy allows it, but it has no memory limit.
    WithoutLimit,
    Possible,
}

impl ServerFacts {
    /// Parses the reply to `INFO`. Missing fields keep their defaults.
    pub(super) fn from_info(text: &str) -> Self {
        let mut state = ServerState::default();
        state.add_fields(text);
        let backups = state.replication.as_mut().map(Replication::remove_backups);
        let backups = backups.unwrap_or_default() as u64;

        let run = state.run.as_ref();
        let replication = state.replication.as_ref();
        let can_evict = state.evictable_memory().is_some();
        let memory = state.memory.unwrap_or_default();

        let info = InfoFields(text);
        let field = |name: &str| info.get(name);

        Self {
            run_id: run
                .and_then(|run| run.id.as_deref())
                .unwrap_or_default()
                .to_owned(),
            version: version(info),
            // An unknown role counts as a replica, because a lease needs a primary.
            role: match replication {
                Some(replication) if !replication.is_primary => Role::Replica,
                _ => Role::Primary,
            },
            replicas: info.number("connected_slaves").saturating_sub(backups),
            has_backlog: state.replication_ids.is_some_and(|it| it.has_backlog()),
            hides_replicas: replication.is_some_and(|it| it.source == ListSource::Hidden),
            replicas_behind: replication.map(replicas_behind).unwrap_or_default(),
            active_replication: field("role") == Some("active-replica"),
            uptime: run.and_then(|run| run.uptime).unwrap_or_default(),
            appendonly: field(AOF_ENABLED) == Some("1"),
            maxmemory: memory.limit.unwrap_or(0),
            can_evict,
            evicted_keys: state.evicted_keys.unwrap_or_default(),
            maxmemory_policy: memory.policy.into(),
            shard: field("cluster_enabled") == Some("1"),
            is_sentinel: field("sentinel_masters").is_some(),
            missing: FIELDS
                .into_iter()
                .filter(|name| field(name).is_none_or(str::is_empty))
                .collect(),
            ..Self::default()
        }
    }

    /// Whether its `INFO` has this field.
    pub(super) fn has(&self, field: &str) -> bool {
        !self.missing.contains(&field)
    }

    /// Combines two shards. For the role, replication, uptime, `appendonly`, eviction and missing
    /// fields the worse value counts, because a lease may be on either shard. All other facts are
    /// those of `self`.
    pub(super) fn or_worse(mut self, other: Self) -> Self {
        if other.role == Role::Replica {
            self.role = Role::Replica;
        }
        self.replicas = self.replicas.max(other.replicas);
        if self.wait_refusal.is_none() {
            self.wait_refusal.clone_from(&other.wait_refusal);
        }
        self.active_replication |= other.active_replication;
        self.uptime = self.uptime.min(other.uptime);
        self.evicted_keys = self.evicted_keys.max(other.evicted_keys);
        self.appendonly &= other.appendonly;
        if other.eviction() > self.eviction() {
            self.can_evict = other.can_evict;
            self.maxmemory = other.maxmemory;
            self.maxmemory_policy = other.maxmemory_policy;
        }
        self.missing.extend(other.missing);
        self
    }

    /// Returns whether this version needs the permissions of the user `default` to load the
    /// transactions in its append-only file (redis#14541, valkey#3983).
    pub(super) fn loads_as_default_user(&self) -> bool {
        let Some((name, numbers)) = self.version.split_once(' ') else {
            return false;
        };
        let numbers: Vec<u32> = numbers.split('.').map_while(|it| it.parse().ok()).collect();

        match (name, &numbers[..]) {
            ("redis", &[7, _, _] | &[8, 0..4, _]) => true,
            ("redis", &[8, 4, patch]) => patch < 4,
            ("valkey", &[7, 2, patch]) => patch < 15,
            ("valkey", &[8, 0, patch]) => patch < 11,
            ("valkey", &[8, 1, patch]) => patch < 10,
            ("valkey", &[9, 0, patch]) => patch < 6,
            ("valkey", &[9, 1, patch]) => patch < 2,
            _ => false,
        }
    }

    pub(super) fn eviction(&self) -> Eviction {
        if self.can_evict {
            Eviction::Possible
        } else if matches!(&*self.maxmemory_policy, "" | "noeviction") {
            Eviction::Never
        } else if self.maxmemory == 0 {
            Eviction::WithoutLimit
        } else {
            Eviction::Possible
        }
    }
}

/// Returns the kind and the version of a server, or an empty text if it reports none.
fn version(info: InfoFields<'_>) -> String {
    // For compatibility, forks report an old Redis version, and their own version in another field.
    for fork in FORKS {
        if let Some(version) = info.get(&format!("{fork}_version")) {
            return format!("{fork} {version}");
        }
    }

    let name = info.get("server_name").unwrap_or("redis");
    match info.get("redis_version") {
        Some(version) => format!("{name} {version}"),
        None => String::new(),
    }
}

/// Returns the addresses of the replicas that are not in sync.
///
/// A replica reports its offset once a second, and `lag` counts the seconds since then. After a
/// full copy it is `online`, but gets writes only from its next report on. That shows here only if
/// it has not reported before.
fn replicas_behind(replication: &Replication) -> Vec<String> {
    let has_written = replication.offset.is_some_and(|offset| offset > 0);
    let mut behind: Vec<_> = replication
        .syncing
        .iter()
        .map(ToString::to_string)
        .collect();

    for replica in &replication.online {
        let has_no_offset = replica.offset == 0 && has_written;
        if has_no_offset || replica.is_silent() {
            behind.push(replica.address.to_string());
        }
    }
    behind.sort();
    behind
}

/// Forks that report an old Redis version and their own.
const FORKS: [&str; 4] = ["valkey", "dragonfly", "kvrocks", "garnet"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_fields_are_parsed() {
        let info = "# Server\r\nredis_version:7.0.15\r\nrun_id:abc\r\nuptime_in_seconds:61\r\n\r\n# Memory\r\n\
                    maxmemory:100\r\nmaxmemory_policy:allkeys-lru\r\n# Persistence\r\naof_enabled:1\r\n\
                    # Replication\r\nrole:slave\r\n";
        let facts = ServerFacts::from_info(info);
        assert_eq!(facts.version, "redis 7.0.15");
        assert_eq!((facts.run_id.as_str(), facts.uptime.as_secs()), ("abc", 61));
        assert_eq!(
            (facts.maxmemory, facts.maxmemory_policy.as_str()),
            (100, "allkeys-lru")
        );
        assert!(facts.appendonly);
        assert_eq!(facts.role, Role::Replica);
    }

    #[test]
    fn replicas_that_do_not_get_writes_are_behind() {
        let states = [
            "online,offset=9,lag=1",
            "wait_bgsave,offset=0,lag=0",
            "online,offset=0,lag=0",
            "online,offset=5,lag=3",
        ];
        let lines = (0..)
            .zip(states)
            .map(|(at, state)| format!("slave{at}:ip=a,port={at},state={state}\r\n"));
        let info = lines.collect::<String>() + "role:master\r\nmaster_repl_offset:9\r\n";
        assert_eq!(
            ServerFacts::from_info(&info).replicas_behind,
            ["a:1", "a:2", "a:3"]
        );
    }

    #[test]
    fn forks_report_their_own_version() {
        for (info, version) in [
            (
                "redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:9.1.2\r\n",
                "valkey 9.1.2",
            ),
            (
                "redis_version:7.4.0\r\ndragonfly_version:df-v1.34.1\r\n",
                "dragonfly df-v1.34.1",
            ),
            (
                "redis_version:7.2.4\r\nserver_name:redict\r\n",
                "redict 7.2.4",
            ),
        ] {
            assert_eq!(ServerFacts::from_info(info).version, version);
        }
    }

    #[test]
    fn only_versions_without_the_fix_load_as_the_default_user() {
        let has_bug = |version: &str| {
            let facts = ServerFacts {
                version: version.to_owned(),
                ..ServerFacts::default()
            };
            facts.loads_as_default_user()
        };

        for (affected, sound) in [
            ("redis 7.0.0", "redis 6.2.14"),
            ("redis 7.4.11", "dragonfly df-v1.34.1"),
            ("redis 8.2.9", "redis 8.10.0"),
            ("redis 8.4.3", "redis 8.4.4"),
            ("valkey 7.2.14", "valkey 7.2.15"),
            ("valkey 8.0.10", "valkey 8.0.11"),
            ("valkey 8.1.9", "valkey 8.1.10"),
            ("valkey 9.0.5", "valkey 9.0.6"),
            ("valkey 9.1.1", "valkey 9.1.2"),
        ] {
            assert!(has_bug(affected), "{affected}");
            assert!(!has_bug(sound), "{sound}");
        }
    }

    #[test]
    fn unknown_roles_count_as_replicas() {
        for (role, expected) in [
            ("master", (Role::Primary, false)),
            ("slave", (Role::Replica, false)),
            ("replica", (Role::Replica, false)),
            ("active-replica", (Role::Replica, true)),
            ("observer", (Role::Replica, false)),
        ] {
            let facts = ServerFacts::from_info(&format!("# Replication\r\nrole:{role}\r\n"));
            assert_eq!((facts.role, facts.active_replication), expected, "{role}");
        }
    }

    #[test]
    fn invalid_info_has_no_fields() {
        let nothing = ServerFacts {
            missing: FIELDS.to_vec(),
            ..ServerFacts::default()
        };
        for info in [
            "",
            "\r\n:::\r\n",
            "uptime_in_days:many\nmaxmemory:-1",
            "role",
        ] {
            assert_eq!(ServerFacts::from_info(info), nothing);
        }
    }

    #[test]
    fn worse_of_two_shards_counts() {
        let shard =
            |info: &str| ServerFacts::from_info(&format!("run_id:a\nuptime_in_seconds:9\n{info}"));
        let sound = || shard("role:master\naof_enabled:1\nmaxmemory_policy:noeviction");
        assert_eq!(sound().or_worse(sound()), sound());
        let other =
            || shard("role:slave\naof_enabled:0\nmaxmemory:1\nmaxmemory_policy:allkeys-lru");
        for both in [sound().or_worse(other()), other().or_worse(sound())] {
            assert_eq!(
                (both.role, both.appendonly, both.eviction()),
                (Role::Replica, false, Eviction::Possible)
            );
        }
    }
}
