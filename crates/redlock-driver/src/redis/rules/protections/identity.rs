//! Tells whether the server of a connection is the one that the node knows.
//!
//! Two ids say that. The *run id* changes with a restart. The *replication id* also changes with a
//! promotion, and a promoted server names that of its old primary.

use std::mem;

use redlock_core::{Instant, RunChange, RunIdentity, RunInfo, RunReport};

use crate::redis::codec::{Greeting, ReplicationIds, RunReply, ServerState};
use crate::redis::rules::pipeline::Topology;

/// The server that a node has used last.
#[derive(Default)]
pub(super) struct ServerIdentity {
    topology: Topology,
    run: RunIdentity,
    /// Whether that is the run of the current connection.
    knows_run: bool,
    /// A connection has ended since a server has last served commands and told its run.
    follows_outage: bool,
    /// Only a plain URL leads to several primaries, so it is kept only there.
    primary: Option<KnownPrimary>,
}

/// The last primary that the node has used.
struct KnownPrimary {
    ids: ReplicationIds,
    reported_at: Instant,
    /// The last connection to it.
    generation: u64,
    /// When the last command was sent that it has replied to.
    served_at: Instant,
    /// It has since said that it is a replica.
    is_demoted: bool,
}

/// What a dial has found, compared with the known primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Same,
    /// A primary that the known one has replaced.
    OldPrimary,
    /// The same, or the known one after a restart.
    YoungRival,
    /// A primary that has replaced the known one.
    NewPrimary,
    /// Another primary, to which the address has been moved.
    Other,
    Replica,
    /// A server that does not tell where it comes from, or the first one.
    Unknown,
}

/// The run.
impl ServerIdentity {
    pub(super) fn new(topology: Topology) -> Self {
        Self {
            topology,
            ..Self::default()
        }
    }

    /// Notes a new connection. `follows_outage` is false if the previous one still works.
    pub(super) const fn on_dialled(&mut self, follows_outage: bool) {
        self.follows_outage |= follows_outage;
    }

    /// Takes the replies to the queries of a dial.
    pub(super) fn on_greeting(&mut self, now: Instant, greeting: &Greeting) -> RunChange {
        let mut report = RunReport {
            asked_at: greeting.asked_at,
            info: run_of(&greeting.server, self.topology),
            is_marked: false,
        };

        // Without a run id, only the mark shows a restart. A server that is loading cannot read it.
        let mut follows_outage = false;
        self.knows_run = report.info.is_some();
        if let RunReply::Known(known, _) = &greeting.run {
            report.is_marked = known.is_marked;
            follows_outage = mem::take(&mut self.follows_outage);
            self.knows_run = true;
        }

        if self.knows_run {
            self.run.observe(now, &report, follows_outage)
        } else {
            RunChange::Same
        }
    }

    /// Takes an `INFO` on a connection in use. Behind a proxy, that can come from another server.
    pub(super) fn on_info(&mut self, asked_at: Instant, server: &ServerState) -> RunChange {
        let report = RunReport {
            asked_at,
            info: run_of(server, self.topology),
            is_marked: false,
        };
        if report.info.is_none() {
            return RunChange::Same;
        }

        self.knows_run = true;
        let follows_outage = false;
        match self.run.observe(asked_at, &report, follows_outage) {
            RunChange::Same => RunChange::Same,
            // The guard hears of it only at the next dial, which is too late for a restore.
            RunChange::Restart | RunChange::Promotion | RunChange::Other => RunChange::Other,
        }
    }

    /// Notes a reply on the current connection, to a command that was sent at `sent_at`.
    #[inline]
    pub(super) fn on_served(&mut self, generation: u64, sent_at: Instant) {
        if self.knows_run {
            self.run.on_served(sent_at);
        }
        if let Some(primary) = self.primary_of(generation) {
            primary.served_at = sent_at;
        }
    }
}

/// The primary behind a plain URL.
impl ServerIdentity {
    pub(super) fn primary(&self) -> Option<&ReplicationIds> {
        self.primary.as_ref().map(|primary| &primary.ids)
    }

    /// Returns whether the known primary has since said that it is a replica.
    pub(super) fn is_demoted(&self) -> bool {
        self.primary.as_ref().is_some_and(|it| it.is_demoted)
    }

    /// Compares the server of a new connection with the known primary.
    pub(super) fn compare(&self, now: Instant, greeting: &Greeting) -> Found {
        if greeting.server.is_replica() == Some(true) {
            return Found::Replica;
        }
        let (Some(primary), Some(found)) = (&self.primary, &greeting.server.replication_ids) else {
            return Found::Unknown;
        };
        let known = primary.ids.after(now.saturating_since(primary.reported_at));

        // Without the sign of a failover, a younger server is one to which the user has moved.
        let may_have_returned = known.was_promoted() && may_be_replaced(greeting);
        let has_just_started = found.is_young() && !found.was_promoted();
        let is_young_rival = may_have_returned && has_just_started && known.replaces(found);
        let has_run_beside = found.has_run_for(now.saturating_since(primary.served_at));

        if found.id() == known.id() {
            Found::Same
        } else if known.succeeds(found) || (is_young_rival && has_run_beside) {
            Found::OldPrimary
        } else if is_young_rival {
            Found::YoungRival
        } else if found.was_promoted() {
            Found::NewPrimary
        } else {
            Found::Other
        }
    }

    /// Takes the ids of the primary on the current connection.
    pub(super) fn on_primary(&mut self, now: Instant, generation: u64, ids: &ReplicationIds) {
        self.primary = Some(KnownPrimary {
            ids: ids.clone(),
            reported_at: now,
            generation,
            served_at: now,
            is_demoted: false,
        });
    }

    pub(super) fn forget_primary(&mut self) {
        self.primary = None;
    }

    /// Notes that the server of this connection is a replica.
    pub(super) fn on_replica(&mut self, generation: u64) {
        if let Some(primary) = self.primary_of(generation) {
            primary.is_demoted = true;
        }
    }

    #[inline]
    fn primary_of(&mut self, generation: u64) -> Option<&mut KnownPrimary> {
        let primary = self.primary.as_mut();
        primary.filter(|it| it.generation == generation)
    }
}

/// Returns the run of a server, with its promotion behind a plain URL.
///
/// There the client cannot tell which replica will be promoted, so another one may have confirmed
/// its writes. Sentinels and a cluster name the candidates.
pub(super) fn run_of(server: &ServerState, topology: Topology) -> Option<RunInfo> {
    let mut run = server.run_info().ok()?;
    if topology == Topology::Standalone
        && let Some(ids) = &server.replication_ids
        && ids.was_promoted()
    {
        run.promotion = Some(Box::from(&**ids.id()));
    }
    Some(run)
}

/// Returns whether the primary that a dial has found may be replaced at the same address: no replica
/// follows it, and it may have had one.
pub(super) fn may_be_replaced(greeting: &Greeting) -> bool {
    let (Some(ids), Some(list)) = (
        &greeting.server.replication_ids,
        &greeting.server.replication,
    ) else {
        return false;
    };

    // A restart without a snapshot leaves no trace of replicas. Only a client that has found no
    // other primary leaves the mark of the restart guard.
    let is_unmarked = matches!(&greeting.run, RunReply::Known(report, _) if !report.is_marked);
    let may_have_returned = is_unmarked && ids.is_young();

    !list.is_followed() && (ids.has_backlog() || may_have_returned)
}
