//! Contains the state of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::task::Waker;

use redlock_core::{Instant, MemoryNode, Pttl, Token};

use super::address::Address;
use super::cache::Cache;
use super::cluster::partition::Partition;
use super::cluster::{Cluster, MEMBERS};
use super::data_loss::Disk;
use super::digest::{Digest, Traffic};
use super::history::History;
use super::link::{Event, Link};
use super::origin::ReplicationIds;
use super::pods::deployment::Pods;
use super::protocol::{Script, parse_token};
use super::queue::QueueState;
use super::replica::Replica;
use super::sentinel::{FORMER, Replicas, SENTINELS, Sentinel};
use super::slowness::Backlog;
use crate::checks::delays::Delays;
use crate::checks::tally::Tally;
use crate::checks::waits::Waits;
use crate::choices::{Choices, Millis, duration, millis};
use crate::coverage::Coverage;
use crate::scenario::Scenario;

/// How long a client may need to use a node again, besides the round trips of a new connection.
pub(crate) const RECOVERY: Millis = 1_000;

/// The longest pause before a release is repeated, or before the connection for watches is opened again.
pub(crate) const BACKGROUND_PAUSE: Millis = 5_000;

pub(crate) struct State {
    pub(crate) now: Millis,
    pub(crate) scenario: Arc<Scenario>,
    pub(crate) servers: Vec<Server>,
    /// Empty, unless the servers form clusters.
    pub(crate) clusters: Vec<Cluster>,
    pub(super) address: Address,
    /// Set while some members of the first cluster are cut off from the others.
    pub(super) partition: Option<Partition>,
    /// Set if the servers are those of pods, whose sentinels act by themselves.
    pub(super) pods: Option<Pods>,
    /// How often sentinels have replaced the primary.
    pub(crate) failovers: usize,
    pub(crate) replicas: Replicas,
    /// An operation on the sentinels is under way, which may begin further faults.
    pub(crate) is_operating: bool,
    /// For each client, what can keep its calls from ending.
    pub(crate) delays: Vec<Delays>,
    /// For each client and server, until when a fault of that very server can explain a failure.
    pub(crate) faulty_until: Vec<Vec<Millis>>,
    /// For each client, until when its tasks do not run.
    pub(super) blocked_until: Vec<Millis>,
    pub(crate) links: Vec<Link>,
    pub(crate) backlog: Backlog,
    pub(crate) waits: Waits,
    pub(crate) history: History,
    pub(crate) report: Report,
    /// When each client began to close its manager.
    pub(crate) closed_at: Vec<Option<Millis>>,
    /// How many tasks of the library have not ended.
    pub(crate) tasks: usize,
    /// Whether new faults begin.
    pub(crate) has_faults: bool,
    /// When the faults that have begun are over.
    pub(crate) faults_end_at: Millis,
    /// For each client and node, until when a failure can be the effect of a fault.
    pub(crate) disturbed_until: Vec<Vec<Millis>>,
    /// For each client and node, until when its connections are refused.
    pub(super) partitioned_until: Vec<Vec<Millis>>,
    /// For each client and server, a second and how many connections were refused in it.
    pub(super) refused: BTreeMap<(usize, usize), (u64, u64)>,
    /// The clients that have turned to a failed member of a cluster, with that member and the end of its failure.
    pub(super) met_failures: BTreeSet<(usize, usize, Millis)>,
    /// The clients that have read the run id of a promoted server, with that id.
    pub(super) met_promotions: BTreeSet<(usize, String)>,
    pub(super) choices: Choices,
    /// By their time, and then in the order in which they were added.
    pub(super) events: BTreeMap<(Millis, u64), Event>,
    events_added: u64,
    traces_until: Millis,
    /// Wakes the task that waits for the first of the events.
    pub(super) network: Option<Waker>,
}

#[derive(Default)]
pub(crate) struct Server {
    pub(crate) memory: MemoryNode,
    /// The keys of waiting lines.
    pub(crate) lines: MemoryNode,
    pub(crate) started_at: Option<Millis>,
    /// When it has last lost its locks.
    pub(crate) emptied_at: Option<Millis>,
    /// Until then, a key that no client holds takes the place of each lock that is deleted.
    pub(crate) has_old_keys_until: Millis,
    /// When it has last got such a key for each resource.
    pub(crate) old_key_at: BTreeMap<String, Millis>,
    /// The commands for which the user has no permission.
    pub(crate) forbidden: &'static [&'static str],
    /// The commands at which it closes the connection, as some proxies do.
    pub(crate) closes_at: &'static [&'static str],
    /// Its `INFO` has no section on replication.
    pub(crate) hides_replicas: bool,
    /// It ends each `WAIT` for a late replica with an error, as it does when it is demoted.
    pub(crate) unblocks_waits: bool,
    pub(crate) queue: QueueState,
    pub(crate) replica: Replica,
    pub(super) cache: Cache,
    pub(super) disk: Disk,
    pub(super) ids: ReplicationIds,
    /// The times whose writes a failover or a crash has lost.
    pub(super) lost_writes: Vec<RangeInclusive<Millis>>,
    /// Set if it is a sentinel.
    pub(super) sentinel: Option<Sentinel>,
    pub(super) scripts: Vec<Script>,
    /// The digests of the named marks among them.
    pub(super) marks: Vec<String>,
    /// The links with `CLIENT TRACKING`.
    pub(super) tracking: Vec<usize>,
    /// The keys that were read and have not changed since, and when they expire.
    pub(super) expiring: BTreeMap<String, Millis>,
    pub(super) frozen_until: Millis,
    pub(super) down_until: Millis,
    pub(super) drops_connects_until: Millis,
    pub(super) loading_until: Millis,
    pub(super) script_until: Millis,
    pub(super) read_only_until: Millis,
}

impl Server {
    /// Returns whether it has restarted, or has taken the place of another.
    pub(crate) const fn may_have_guard(&self) -> bool {
        self.started_at.is_some() || self.ids.was_promoted()
    }

    /// Returns until when it executes no command.
    pub(crate) fn unavailable_until(&self) -> Millis {
        self.down_until
            .max(self.frozen_until)
            .max(self.loading_until)
    }
}

/// The result of a run.
#[derive(Default)]
pub(crate) struct Report {
    /// The name of the first check that has failed, and what it saw.
    pub(crate) violation: Option<(&'static str, String)>,
    /// The names of all checks that have failed.
    pub(crate) failed_checks: BTreeSet<&'static str>,
    pub(crate) coverage: Coverage,
    pub(crate) tally: Tally,
    /// All events up to the violation, if they were asked for.
    pub(crate) trace: Option<String>,
    /// Set with a trace, and with `REDLOCK_DIGESTS`.
    pub(crate) digest: Option<Digest>,
}

impl State {
    pub(super) fn new(scenario: Arc<Scenario>, choices: Choices, traces: bool) -> Self {
        let (clusters, servers) = match scenario.sentinels {
            Some(_) => (0, SENTINELS.end),
            None if scenario.is_cluster => (2, 2 * MEMBERS),
            None if scenario.has_one_address() => (0, FORMER + 1),
            None => (0, scenario.nodes),
        };
        let server = |number| match scenario.sentinels {
            Some(_) if number == FORMER => Server {
                read_only_until: Millis::MAX,
                ids: ReplicationIds::new(number),
                ..Server::default()
            },
            Some(_) if number > FORMER => Server {
                sentinel: Some(Sentinel::default()),
                ..Server::default()
            },
            // An earlier client has left the mark of the restart guard.
            _ => Server {
                scripts: vec![Script::Mark],
                ids: ReplicationIds::new(number),
                forbidden: if scenario.has_info { &[] } else { &["INFO"] },
                ..Server::default()
            },
        };
        let has_digest = traces || Digest::folder().is_some();

        let mut tally = Tally::default();
        for exemption in &scenario.withheld {
            tally.on_withheld(*exemption);
        }

        Self {
            now: 0,
            servers: (0..servers).map(server).collect(),
            address: Address::default(),
            partition: None,
            pods: None,
            failovers: 0,
            replicas: Replicas::default(),
            is_operating: false,
            delays: vec![Delays::default(); scenario.clients.len()],
            faulty_until: vec![vec![0; servers]; scenario.clients.len()],
            blocked_until: vec![0; scenario.clients.len()],
            clusters: (0..clusters).map(|_| Cluster::default()).collect(),
            backlog: Backlog::default(),
            waits: Waits::default(),
            partitioned_until: vec![vec![0; servers]; scenario.clients.len()],
            links: Vec::new(),
            history: History::default(),
            report: Report {
                trace: traces.then(|| scenario.to_string()),
                digest: has_digest.then(Digest::default),
                tally,
                ..Report::default()
            },
            closed_at: vec![None; scenario.clients.len()],
            tasks: 0,
            has_faults: true,
            faults_end_at: 0,
            disturbed_until: vec![vec![0; servers]; scenario.clients.len()],
            refused: BTreeMap::new(),
            met_failures: BTreeSet::new(),
            met_promotions: BTreeSet::new(),
            choices,
            events: BTreeMap::new(),
            events_added: 0,
            traces_until: Millis::MAX,
            network: None,
            scenario,
        }
    }

    pub(crate) const fn instant(&self) -> Instant {
        Instant::from_epoch(duration(self.now))
    }

    /// Adds a line to the trace.
    pub(crate) fn note(&mut self, line: fmt::Arguments<'_>) {
        if let Some(trace) = self
            .report
            .trace
            .as_mut()
            .filter(|_| self.now <= self.traces_until)
        {
            writeln!(trace, "{:>7} ms  {line}", self.now).unwrap();
        }
    }

    pub(super) fn note_link(&mut self, link: usize, line: fmt::Arguments<'_>) {
        let Link { client, server, .. } = self.links[link];
        self.note(format_args!(
            "    client {client} node {server} #{link}: {line}"
        ));
    }

    /// Adds traffic to the digest.
    pub(super) fn record(&mut self, link: usize, traffic: &Traffic<'_>) {
        if let Some(digest) = &mut self.report.digest {
            digest.add(self.now, link, traffic);
        }
    }

    pub(crate) fn count(&mut self, name: &'static str) {
        self.report.coverage.count(name);
    }

    /// Notes that a check has failed.
    pub(crate) fn fail(&mut self, check: &'static str, message: fmt::Arguments<'_>) {
        self.report.failed_checks.insert(check);
        if self.report.violation.is_none() {
            self.note(format_args!("VIOLATION of {check}: {message}"));
            // A command is checked before it gets its line.
            self.traces_until = self.now;
            self.report.violation = Some((check, format!("at {} ms: {message}", self.now)));
        }
    }

    /// Returns the token that a node has for a resource, and when it expires.
    pub(crate) fn lock_at(&self, node: usize, resource: &str) -> Option<(Token, Millis)> {
        self.lock_in(&self.servers[node].memory, resource)
    }

    /// Returns when the lock of a resource expires at a node.
    pub(crate) fn expiry(&self, node: usize, resource: &str) -> Option<Millis> {
        let Pttl::Expires(left) = self.servers[node].memory.pttl(self.instant(), resource) else {
            return None;
        };
        Some(self.now + millis(left))
    }

    /// Returns the replica of the primary that has this key, if there is one.
    pub(crate) fn replica_with(&self, node: usize, key: &str) -> Option<&Replica> {
        let replica = self.replica_of(self.shard_with(node, key));
        self.scenario.has_replicas.then_some(replica)
    }

    pub(crate) fn lock_in(&self, memory: &MemoryNode, resource: &str) -> Option<(Token, Millis)> {
        let token =
            parse_token(memory.get(self.instant(), resource)?).expect("a lock holds a token");
        let Pttl::Expires(left) = memory.pttl(self.instant(), resource) else {
            panic!("a lock expires")
        };
        Some((token, self.now + millis(left)))
    }

    /// Whether a fault can explain that this client has failed at this node, at some time from `since` on.
    pub(crate) fn is_disturbed(&self, client: usize, node: usize, since: Millis) -> bool {
        self.disturbed_until[client][node] > since
    }

    /// Counts the nodes for which [`is_disturbed`](Self::is_disturbed) is true.
    pub(crate) fn disturbed_nodes(&self, client: usize, since: Millis) -> usize {
        self.count_nodes(|node| self.is_disturbed(client, node, since))
    }

    pub(crate) fn count_nodes(&self, counts: impl Fn(usize) -> bool) -> usize {
        (0..self.scenario.nodes)
            .filter(|node| counts(*node))
            .count()
    }

    pub(super) fn disturb(&mut self, client: usize, node: usize, until: Millis) {
        let recovered_at = until + RECOVERY + self.scenario.timeout;
        if let Some(known) = self.faulty_until[client].get_mut(node) {
            *known = recovered_at.max(*known);
        }

        // The fault of a sentinel delays the calls to its primary.
        let node = if self.servers[node].sentinel.is_some() {
            0
        } else {
            node
        };
        let known = &mut self.disturbed_until[client][node];
        *known = recovered_at.max(*known);
        self.trouble(until + BACKGROUND_PAUSE);
        self.review_waits();
    }

    /// Notes that lines and watches may fail until this time, and need some more to work again.
    pub(super) fn trouble(&mut self, until: Millis) {
        self.waits.troubled_until = self.waits.troubled_until.max(until + RECOVERY);
    }

    pub(super) fn schedule(&mut self, at: Millis, event: Event) {
        if self
            .events
            .first_key_value()
            .is_none_or(|((first, _), _)| at < *first)
            && let Some(network) = self.network.take()
        {
            network.wake();
        }
        self.events_added += 1;
        self.events.insert((at, self.events_added), event);
    }
}
