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

        let server = self.links[link].server;
        let texts = sections.iter().map(|section| match *section {
            "server" => self.server_section(server),
            "memory" => self.servers[server].cache.memory_section(),
            "stats" => self.servers[server].cache.stats_section(),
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
        let restarts = server.memory.restarts();

        // Redis subtracts two readings of a clock of whole seconds.
        let uptime = server
            .started_at
            .map_or(1_000_000, |at| self.now / 1_000 - at / 1_000);

        format!("# Server\r\nrun_id:{number}-{restarts}\r\nuptime_in_seconds:{uptime}\r\n")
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

        // The id changes with each restart and each promotion.
        let server = self.links[link].server;
        let restarts = self.servers[server].memory.restarts();
        let promotions = self.replica_known_to(server).promotions();
        let id = format!("{server}-{restarts}-{promotions}");
        format!("{text}master_replid:{id}\r\nmaster_repl_offset:{offset}\r\n")
    }

    fn replication(&mut self, link: usize) -> Replication {
        let server = self.links[link].server;
        if self.pods.is_some() {
            return self.replication_at_pod(server);
        }

        let is_replica = self.now < self.servers[server].read_only_until
            || self.links[link].is_demoted
            || self.is_replica_in_cluster(server);
        if is_replica {
            return Replication::Replica;
        }

        self.acknowledge_arrived_writes(server);
        Replication::Primary {
            offset: self.replica_known_to(server).primary_offset(),
            replicas: self.listed_replicas(server),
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
