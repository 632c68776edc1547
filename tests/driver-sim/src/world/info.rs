//! Replies to `INFO` and `ROLE` as Redis 7 does.

use std::fmt::Write as _;

use redlock_tests::harness::bulk;

use super::cluster::{SECOND_REPLICA, address_of};
use super::protocol::array_of;
use super::state::State;
use crate::choices::Millis;

/// What a server reports of its role.
pub(super) enum Replication {
    Primary {
        offset: u64,
        replicas: Vec<ListedReplica>,
    },
    Replica,
}

/// A replica that is online.
pub(super) struct ListedReplica {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) offset: u64,
    /// The time since its last acknowledgement.
    pub(super) silence: Millis,
}

/// The sections of an `INFO` without arguments.
const DEFAULT_SECTIONS: &[&str] = &["server", "memory", "stats", "replication"];

impl State {
    /// Returns the reply to `INFO` with these arguments.
    pub(super) fn info(&mut self, link: usize, arguments: &[&str]) -> String {
        let sections = match arguments {
            [] => DEFAULT_SECTIONS,
            named => named,
        };

        if sections.contains(&"stats") {
            self.on_evictions_reported(link);
        }

        if sections.contains(&"server") {
            self.on_run_reported(link);
        }

        let server = self.links[link].server;
        let texts = sections.iter().map(|section| match *section {
            "server" => self.server_section(server),
            "memory" => self.servers[server].cache.memory_section(),
            "stats" => self.stats_section(server),
            "replication" if self.servers[server].hides_replicas => String::new(),
            "replication" => self.replication_section(link),
            _ => panic!("the simulated server does not know this section: {section}"),
        });
        bulk(&texts.collect::<Vec<_>>().join("\r\n"))
    }

    /// Returns the reply to `ROLE`.
    pub(super) fn role(&mut self, link: usize) -> String {
        let Replication::Primary { offset, replicas } = self.replication(link) else {
            return array_of([bulk("slave")]);
        };

        let entries = replicas.into_iter().map(|it| {
            let words = [it.host, it.port.to_string(), it.offset.to_string()];
            array_of(words.map(|word| bulk(&word)))
        });
        array_of([bulk("master"), format!(":{offset}\r\n"), array_of(entries)])
    }

    fn server_section(&self, number: usize) -> String {
        let server = &self.servers[number];

        // Redis subtracts two readings of a clock of whole seconds.
        let uptime = match server.started_at {
            Some(at) => (self.now / 1_000).saturating_sub(at / 1_000),
            None => self.now / 1_000 + server.ids.first_uptime(),
        };

        let id = self.run_id(number);
        let versions = self.scenario.software().version_fields();
        format!("# Server\r\n{versions}run_id:{id}\r\nuptime_in_seconds:{uptime}\r\n")
    }

    fn stats_section(&self, number: usize) -> String {
        let server = &self.servers[number];
        let syncs = if self.scenario.has_replicas {
            self.replica_known_to(number).syncs(self.now)
        } else {
            0
        };

        let text = server.cache.stats_section() + &server.ids.stats_fields();
        format!("{text}sync_full:{syncs}\r\nsync_partial_ok:0\r\n")
    }

    fn replication_section(&mut self, link: usize) -> String {
        let mut text = "# Replication\r\n".to_owned();
        let Replication::Primary { offset, replicas } = self.replication(link) else {
            return text + "role:slave\r\n";
        };

        let count = replicas.len();
        write!(text, "role:master\r\nconnected_slaves:{count}\r\n").unwrap();

        for (place, replica) in replicas.iter().enumerate() {
            let ListedReplica {
                host, port, offset, ..
            } = replica;
            let lag = replica.silence / 1_000;
            let fields = format!("ip={host},port={port},state=online,offset={offset},lag={lag}");
            write!(text, "slave{place}:{fields}\r\n").unwrap();
        }

        let server = self.links[link].server;
        let id = self.stream_id(server);
        write!(
            text,
            "master_replid:{id}\r\nmaster_repl_offset:{offset}\r\n"
        )
        .unwrap();

        let ids = &self.servers[server].ids;
        let has_backlog = u8::from(count > 0 || self.has_had_replica(server));
        format!(
            "{text}{}repl_backlog_active:{has_backlog}\r\n",
            ids.replication_fields()
        )
    }

    /// Returns whether a server has had a replica since its start, or the stream of one that has.
    fn has_had_replica(&self, number: usize) -> bool {
        let server = &self.servers[number];

        // Each other server has its replica right after a restart.
        let has_started_alone =
            self.is_former_behind_address(number) && server.started_at.is_some();
        let has_own_backlog = self.scenario.has_replicas && !has_started_alone;
        has_own_backlog || server.ids.has_inherited_backlog()
    }

    fn replication(&mut self, link: usize) -> Replication {
        let server = self.links[link].server;
        if self.pods.is_some() {
            return self.replication_at_pod(server);
        }

        if self.tell_role(link) || self.is_replica_in_cluster(server) {
            return Replication::Replica;
        }

        self.acknowledge_arrived_writes(server);
        let mut replicas = self.listed_replicas(server);
        self.links[link].has_seen_replica |= !replicas.is_empty();
        replicas.extend(self.listed_follower(server));

        Replication::Primary {
            offset: self.replica_known_to(server).primary_offset(),
            replicas,
        }
    }

    fn listed_replicas(&self, server: usize) -> Vec<ListedReplica> {
        if self.scenario.sentinels.is_some() {
            return self.listed_behind_sentinels(server);
        }
        if !self.scenario.has_replicas {
            return Vec::new();
        }

        let (host, port) = if self.scenario.is_cluster {
            address_of(server ^ 1)
        } else {
            (format!("replica{server}"), 6379)
        };
        let replica = self.replica_known_to(server);

        let mut listed = Vec::new();
        if !self.has_dropped_replica(server) {
            listed.extend(replica.listed_as(host, port, self.now));
        }
        if self.is_followed_by_second_member(server) {
            let (host, port) = address_of(SECOND_REPLICA);
            listed.push(ListedReplica {
                host,
                port,
                offset: replica.primary_offset(),
                silence: 0,
            });
        }
        listed
    }
}
