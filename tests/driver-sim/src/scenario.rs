//! Chooses the nodes, clients, features and faults of a run.
//!
//! Each scenario leaves out about half of the features and faults. With all of them in every run, the frequent ones
//! would hide the effects of the others.

use std::fmt;

use redlock_core::{Config, Renewal, quorum};

use crate::choices::{Choices, Millis, duration};
use crate::clients::steady::Habit;
use crate::coverage::{changed_settings, listed};
use crate::defaults::faults::{FaultGroup, ServerFault};
use crate::exemptions::Exemption;
use crate::world::software::Software;

use crate::world::follower::Follower;
use crate::world::replica::REPLICATION_TIMEOUT;
use crate::world::sentinel::SentinelAccess;
use crate::world::slowness::Slowness;

/// The key of the fencing counter that resources share. The keys of all other counters begin with it.
/// On a cluster the resources have its tag.
pub(crate) const COUNTER: &str = "{a}counter";

/// So many resources that the callers of `lock_any` share a search.
pub(crate) const LARGE_POOL: &[&str] = &["a", "b", "c", "d", "e", "f", "g", "h", "i"];

pub(crate) struct Scenario {
    pub(crate) nodes: usize,
    /// The only node is a Redis Cluster.
    pub(crate) is_cluster: bool,
    /// Set if sentinels name the only node.
    pub(crate) sentinels: Option<SentinelAccess>,
    pub(crate) resources: &'static [&'static str],
    pub(crate) clients: Vec<Client>,
    /// The steady users with their clients, in a run that has such users in place of random calls.
    pub(crate) habits: Vec<(usize, Habit)>,
    /// For how long steady users go on.
    pub(crate) length: Millis,
    pub(crate) features: Vec<Feature>,
    /// Ten of the longest round trips: enough for any operation without a fault. No operation timeout is shorter.
    pub(crate) timeout: Millis,
    /// The shortest ttl that a lock has. The longest is twice as long.
    pub(crate) ttl: Millis,
    pub(crate) restart_guard: Option<Millis>,
    /// Each server has a replica, which must confirm the writes of all clients.
    pub(crate) has_replicas: bool,
    /// With `has_replicas`, each server has another one, which must confirm too. It is never behind, and never promoted.
    pub(crate) has_second_replica: bool,
    pub(crate) follower: Option<Follower>,
    /// Replicas have `replica-read-only no`.
    pub(crate) has_writable_replicas: bool,
    /// After this silence a primary drops a replica: its `repl-timeout`.
    pub(crate) replication_timeout: Millis,
    /// Otherwise the user may not send `INFO`.
    pub(crate) has_info: bool,
    /// The servers with scripts. See [`software`](Self::software).
    pub(crate) software: Software,
    /// Otherwise the servers refuse scripts, and have the commands of Valkey 9 that compare.
    pub(crate) has_scripts: bool,
    /// Servers report an expired key only when a command touches it, as they do among many keys.
    pub(crate) expires_lazily: bool,
    /// Streams take and return a few bytes at a time.
    pub(crate) splits_bytes: bool,
    /// Tasks that are ready run in random order.
    pub(crate) shuffles_tasks: bool,
    /// Set in a scenario for the default settings.
    pub(crate) fault_group: Option<FaultGroup>,
    /// If there are any, they take the place of the operations of sentinels and clusters.
    pub(crate) server_faults: Vec<ServerFault>,
    pub(crate) faulty_nodes: Vec<usize>,
    pub(crate) node_faults: Vec<NodeFault>,
    pub(crate) command_faults: Vec<CommandFault>,
    /// One in this many commands to a faulty node has a fault.
    pub(crate) commands_per_fault: u64,
    pub(crate) focus: Option<Focus>,
    pub(crate) slowness: Slowness,
    /// The reasons for which it lacks a fault or a setting that it has drawn.
    pub(crate) withheld: Vec<Exemption>,
}

/// Faults that matter only if they hit one kind of command at a majority of the nodes. By chance that is too rare, so a
/// scenario with a focus gives them to half of these commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Focus {
    /// Extensions arrive after later extensions, and after releases with a long span.
    LateExtensions,
    /// Deletes get `NOSCRIPT` while the next acquire is right behind them.
    RejectedDeletes,
}

/// One manager with its callers.
pub(crate) struct Client {
    pub(crate) config: Config,
    pub(crate) connection: ConnectionKind,
    /// How long bytes take to each server, or from it. They may take 1 ms more.
    pub(crate) distances: Vec<Millis>,
    pub(crate) clock_ahead: Millis,
    /// Whether the runtime lets leases share one timer task.
    pub(crate) shares_timer: bool,
    pub(crate) callers: u64,
    pub(crate) calls: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionKind {
    /// The driver connects, and reads and writes the stream itself.
    Stream,
    /// The driver connects, and uses the client of the `redis` crate, as it does for TLS.
    Multiplexed,
    /// The user brings the connection.
    Own,
}

listed! {
    /// What the callers of a scenario use, besides plain locks.
    Feature {
        LockAll,
        LockAny,
        Locks,
        Fencing,
        /// Leases are handed over, and any caller tries their tickets.
        HandOver,
        Renewal,
        HoldAtLeast,
        Extend,
        /// Futures are dropped before they end.
        Cancel,
        /// Leases and managers are dropped.
        Drop,
        /// Managers are closed while they are in use.
        Close,
        /// Callers pause until connections are idle or old.
        LongPauses,
        /// Locks have labels, and callers ask who holds a resource.
        Labels,
    }
}

listed! {
    /// What happens to a server for some time.
    NodeFault {
        /// It accepts connections and bytes, and executes nothing.
        Freeze,
        /// It refuses connections, and comes back with its keys and without its scripts.
        Restart,
        /// The same without its locks. Only a long restart guard covers that beside other faults.
        RestartEmpty,
        /// It closes all connections.
        KillClients,
        /// New connections are neither accepted nor refused.
        DropConnects,
        Loading,
        ReadOnly,
        /// Its replica gets no writes.
        ReplicaCut,
        /// The same, and then the replica takes its place, with only the writes that it has confirmed.
        Failover,
    }
}

listed! {
    /// What happens to one command, and with it to those behind it on its connection.
    CommandFault {
        CutBefore,
        /// It is executed, and at most a part of the reply arrives.
        CutAfter,
        LateCommand,
        LateReply,
        /// The client sees its connection break, and the command is executed later.
        CutThenLate,
        /// Nothing arrives any more, and neither side is told.
        Silence,
        /// The server forgets its scripts first.
        ScriptFlush,
    }
}

impl Scenario {
    pub(crate) fn choose(seed: u64, choices: &mut Choices) -> Self {
        let nodes = choices.one_of(&[1, 1, 3, 3, 3, 5]);
        let farthest = choices.one_of(&[1, 2, 5, 15, 30]);
        let timeout = 20 * (farthest + 1);
        // A key that is left behind is seen only if it does not expire soon.
        let ttl = choices.one_of(&[5 * timeout, 100_000]);
        let has_scripts = !choices.one_in(12);
        let mut features = choices.some_of(Feature::ALL.iter().copied());
        let (focus, needed): (_, &[_]) = match choices.below(10) {
            0 => (
                Some(Focus::LateExtensions),
                &[Feature::Extend, Feature::HoldAtLeast],
            ),
            1 => (Some(Focus::RejectedDeletes), &[Feature::Drop]),
            _ => (None, &[]),
        };
        features.retain(|feature| !needed.contains(feature));
        features.extend(needed);
        let needs_scripts = [Feature::LockAll, Feature::Fencing, Feature::HandOver];
        features.retain(|feature| has_scripts || !needs_scripts.contains(feature));
        let restart_guard = choices.one_in(4).then_some(3 * ttl);
        let mut node_faults = choices.some_of(NodeFault::ALL.iter().copied());

        let has_replicas = seed % 5 == 3;
        node_faults.retain(|fault| {
            has_replicas || !matches!(fault, NodeFault::ReplicaCut | NodeFault::Failover)
        });
        let mut command_faults = choices.some_of(CommandFault::ALL.iter().copied());
        if choices.one_in(3) {
            node_faults.clear();
            command_faults = vec![choices.one_of(CommandFault::ALL)];
        }
        if focus.is_some() && !choices.one_in(4) {
            node_faults.clear();
            command_faults.clear();
        }
        let has_failovers = seed % 10 == 3;
        if has_failovers && !node_faults.contains(&NodeFault::Failover) {
            node_faults.push(NodeFault::Failover);
        }
        let mut scenario = Self {
            nodes,
            resources: &["a", "b", "c", "d", "e", "f", "g", "h"]
                [..choices.one_of(&[1, 2, 3, 4, 8])],
            is_cluster: false,
            sentinels: None,
            clients: Vec::new(),
            habits: Vec::new(),
            length: 0,
            features,
            timeout,
            ttl,
            restart_guard,
            has_replicas,
            has_second_replica: seed % 20 >= 10,
            follower: None,
            has_writable_replicas: false,

            replication_timeout: REPLICATION_TIMEOUT,
            has_info: true,
            software: Software::of_seed(seed),
            has_scripts,
            expires_lazily: seed.is_multiple_of(4),
            splits_bytes: choices.one_in(8),
            shuffles_tasks: choices.one_in(2),
            fault_group: None,
            server_faults: Vec::new(),
            faulty_nodes: if focus.is_some() || has_failovers || choices.one_in(2) {
                (0..nodes).collect()
            } else {
                choices.some_of(0..nodes)
            },
            node_faults,
            command_faults,
            commands_per_fault: choices.one_of(&[5, 12, 40]),
            focus,
            slowness: Slowness::default(),
            withheld: Vec::new(),
        };
        if restart_guard.is_none() {
            scenario.withhold_fault(NodeFault::RestartEmpty, Exemption::TwoFailures);
        }
        if seed % 8 == 3 && scenario.has(Feature::LockAny) {
            scenario.resources = LARGE_POOL;
        }
        // The cost of a run grows with the square of the number of clients that wait.
        let clients = match choices.below(200) {
            // Not by chance, so that any 200 seeds in a row have one.
            _ if seed % 200 == 199 => 64,
            0 => choices.within(13..=63),
            1..10 => choices.within(5..=12),
            _ => choices.one_of(&[2, 2, 2, 3, 4]),
        };
        scenario.clients = (0..clients)
            .map(|_| scenario.client(choices, farthest, clients > 4))
            .collect();
        scenario
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Returns whether it leaves out a fault or a setting for this reason, and notes that.
    pub(crate) fn withholds(&mut self, exemption: Exemption) -> bool {
        if exemption.is_on() {
            self.withheld.push(exemption);
        }
        exemption.is_on()
    }

    /// Removes a fault for this reason, if it has that.
    pub(crate) fn withhold_fault(&mut self, fault: NodeFault, exemption: Exemption) {
        if self.node_faults.contains(&fault) && self.withholds(exemption) {
            self.node_faults.retain(|it| *it != fault);
        }
    }

    pub(crate) const fn has_default_settings(&self) -> bool {
        self.fault_group.is_some()
    }

    /// Returns the program that the servers are.
    pub(crate) const fn software(&self) -> Software {
        if self.has_scripts {
            self.software
        } else {
            Software::Valkey9
        }
    }

    /// Returns whether the restore of another resource may raise the fencing counter.
    pub(crate) fn raises_counter(&self) -> bool {
        self.fault_group == Some(FaultGroup::Restarts)
    }

    /// Returns whether clients with the default settings have one plain URL, which may come to lead
    /// to two primaries.
    pub(crate) const fn has_one_address(&self) -> bool {
        let is_plain = !self.is_cluster && self.sentinels.is_none();
        is_plain && self.nodes == 1 && self.has_default_settings()
    }

    pub(crate) const fn quorum(&self) -> usize {
        quorum(self.nodes)
    }

    /// Returns how many replicas each server has, and so how many must confirm a write.
    pub(crate) fn replicas(&self) -> u32 {
        u32::from(self.has_replicas) * (1 + u32::from(self.has_second_replica))
    }

    pub(crate) fn renewal(&self, choices: &mut Choices) -> Renewal {
        let interval = choices.span(self.timeout / 2..=2 * self.timeout);
        choices.one_of(&[Renewal::ThirdOfTtl, interval.into(), interval.into()])
    }

    /// Chooses for how long a step of a holder's work may last.
    pub(crate) fn longest_work(&self, choices: &mut Choices) -> Millis {
        let timeout = self.timeout;
        if self.server_faults.is_empty() {
            return choices.one_of(&[timeout / 5, timeout, 3 * timeout, 10 * timeout]);
        }

        // The work must outlast a guard or a failover, and reach the default renewal.
        choices.one_of(&[timeout / 5, 3 * timeout, 10 * timeout, 30 * timeout])
    }

    /// Chooses a span for `hold_at_least`: shorter than the work, longer than that, or longer than the ttl.
    pub(crate) fn span(&self, choices: &mut Choices) -> Millis {
        if self.focus == Some(Focus::LateExtensions) || choices.one_in(4) {
            return choices.within(2 * self.ttl..=5 * self.ttl / 2);
        }
        let longest = choices.one_of(&[1, 12]) * self.timeout;
        choices.within(1..=longest)
    }

    pub(crate) fn client(
        &self,
        choices: &mut Choices,
        farthest: Millis,
        is_one_of_many: bool,
    ) -> Client {
        let connection = match choices.below(8) {
            0 | 1 if self.restart_guard.is_none() && !self.has_replicas => ConnectionKind::Own,
            2 => ConnectionKind::Multiplexed,
            _ => ConnectionKind::Stream,
        };
        let callers = if is_one_of_many {
            1
        } else {
            choices.one_of(&[1, 1, 1, 1, 2, 2, 6])
        };
        Client {
            config: self.config(choices),
            connection,
            distances: (0..self.nodes)
                .map(|_| choices.within(1..=farthest))
                .collect(),
            clock_ahead: choices.one_of(&[0, 0, 3, 5_000]),
            shares_timer: !choices.one_in(8),
            callers,
            calls: if is_one_of_many {
                1
            } else {
                choices.within(1..=(5 / callers).max(2))
            },
        }
    }

    fn config(&self, choices: &mut Choices) -> Config {
        let timeout = self.timeout;
        let mut settings = Config::builder()
            .ttl(choices.span(self.ttl..=2 * self.ttl))
            .attempts(choices.one_of(&[1, 2, 3, 4]))
            .retry_delay(choices.span(timeout / 4..=2 * timeout))
            .drift_factor(choices.one_of(&[0.0, 0.01, 0.1]))
            .replicas(self.replicas())
            // No server of such a scenario evicts, so this only decides whether a dial asks for `INFO`.
            .allow_eviction(self.ttl.is_multiple_of(2))
            .repair(choices.one_in(2))
            .wake_on_release(!choices.one_in(3))
            .fencing_by_clock(choices.one_in(3));
        // The default is at most 500 ms.
        if timeout > 500 || !choices.one_in(4) {
            settings = settings.operation_timeout(duration(timeout));
        }
        if self.has(Feature::Renewal) && choices.one_in(2) {
            settings = settings.auto_renew(self.renewal(choices));
        } else {
            settings = settings.auto_renew(Renewal::Off);
        }
        if choices.one_in(4) {
            settings = settings.renew_attempts(choices.one_of(&[1, 2]));
        }
        if choices.one_in(6) {
            settings = settings.max_hold(choices.span(1..=8 * timeout));
        }
        if self.has(Feature::HoldAtLeast) && choices.one_in(3) {
            settings = settings.hold_at_least(duration(self.span(choices)));
        }
        if let Some(guard) = self.restart_guard {
            settings = settings.restart_guard(duration(guard));
        }
        settings
            .build()
            .expect("the settings of a scenario are valid")
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            nodes,
            resources,
            features,
            faulty_nodes,
            node_faults,
            command_faults,
            ..
        } = self;
        writeln!(
            f,
            "{nodes} nodes, resources {resources:?}, features {features:?}"
        )?;
        self.sentinels
            .iter()
            .try_for_each(|access| writeln!(f, "behind sentinels: {access:?}"))?;
        writeln!(
            f,
            "faults at nodes {faulty_nodes:?}: {node_faults:?} {command_faults:?}, focus {:?}",
            self.focus
        )?;
        if let Some(group) = self.fault_group {
            writeln!(f, "default settings, {group:?}: {:?}", self.server_faults)?;
            let (second, info) = (self.has_second_replica, self.has_info);
            writeln!(f, "second replica: {second}, INFO: {info}")?;
            let (follower, writable) = (self.follower, self.has_writable_replicas);
            writeln!(f, "follower: {follower:?}, writable replicas: {writable}")?;
        }
        writeln!(f, "{:?}, {:?}", self.software(), self.slowness)?;
        for (
            number,
            Client {
                config,
                connection,
                distances,
                ..
            },
        ) in self.clients.iter().enumerate()
        {
            let settings: Vec<_> = changed_settings(config)
                .map(|(name, value)| format!("{name} {value}"))
                .collect();
            writeln!(
                f,
                "client {number}: {connection:?}, {distances:?} ms away, {}",
                settings.join(", ")
            )?;
        }
        self.habits
            .iter()
            .try_for_each(|(client, habit)| writeln!(f, "client {client}: {habit:?}"))
    }
}
