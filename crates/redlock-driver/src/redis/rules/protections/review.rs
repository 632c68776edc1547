//! Decides which protections are in force at the server of the current connection.

use std::sync::Arc;

use super::NodeParts;
use super::known_server::{KnownServer, Replicated};
use crate::redis::codec::{ListSource, Replication, Run, RunReply, ServerState, Support};
use crate::redis::rules::outbox::{Notice, Output};
use crate::redis::rules::pipeline::Pipeline;
use crate::redis::rules::sentinel::SentinelState;
use crate::redis::sentinel::rules::replicas::Candidates;
use crate::request::{Hazard, LoggedOnce, NodeSettings, OffReason, Protection, Protections};

/// What one node has concluded from the replies of its server.
#[derive(Default)]
pub(crate) struct ProtectionReview {
    settings: NodeSettings,
    /// Whether holders read their keys, and so hear of a restart or an eviction in time.
    short_guard: Protection,
    /// Whether the last list has a replica that is online.
    has_online_replica: bool,
    /// The addresses of the replicas that were online last. Empty if they were only counted.
    last_online: Vec<Arc<str>>,
    /// The states of the last review.
    last: Protections,
}

/// For which replicas the writes of a connection wait.
enum Confirmation {
    None,
    /// For all that a failover could promote first.
    Enough,
    /// Not for those at these addresses.
    Without(Vec<Arc<str>>),
}

/// Inputs.
impl ProtectionReview {
    pub(crate) fn new(settings: NodeSettings) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }

    /// Takes what the server of a new connection says about its run.
    pub(crate) fn on_run(&mut self, run: &RunReply, server: &ServerState) {
        let extends_without_scripts = server.run.as_ref().is_some_and(Run::has_set_if_equal);

        self.short_guard = match run {
            RunReply::Unavailable(_) => return,
            RunReply::Known(_, Some(_)) => Protection::InForce,
            // Only the reply to a renewal ends a lease.
            RunReply::Known(_, None) if extends_without_scripts => Protection::InForce,
            RunReply::Known(_, None) | RunReply::Unsupported => {
                Protection::Off(OffReason::NoScripts)
            }
        };
    }

    /// Takes the protection against a failover that the other connections of the manager have found.
    /// Returns whether they have seen a replica.
    ///
    /// A new queue or a call of `verify` has never seen a replica that is gone. It would otherwise
    /// report that the protection is not needed.
    pub(crate) fn on_shared_state(&mut self, failover: &Protection) -> bool {
        match failover {
            Protection::InForce | Protection::Off(OffReason::NoReplica) => true,
            Protection::Off(
                OffReason::ReplicasMissing(addresses) | OffReason::ReplicasLeftOut(addresses),
            ) => {
                self.last_online.clone_from(addresses);
                true
            }
            Protection::Unknown | Protection::NotNeeded | Protection::Off(_) => false,
        }
    }

    /// Takes the reply to a query. Returns whether it says anything about replicas.
    #[inline]
    pub(crate) fn on_reply(&mut self, reply: &ServerState) -> bool {
        let Some(list) = reply.list_of_primary() else {
            return reply.wait != Support::NotAsked || reply.info == Support::Closes;
        };

        self.has_online_replica = list.has_online_replica();
        if self.has_online_replica {
            self.remember_online(list);
        }
        true
    }

    fn remember_online(&mut self, list: &Replication) {
        self.last_online.clear();

        if list.source == ListSource::Listed {
            let replicas = list.online.iter().filter(|it| !it.is_outsider);
            let addresses = replicas.map(|it| Arc::clone(&it.address));
            self.last_online.extend(addresses);
        }
    }
}

/// Reports.
impl ProtectionReview {
    /// Notes a restart or a failover, after which the replicas have yet to connect. The log reports
    /// that as the state of a new server, for which cron sends no mail.
    pub(crate) fn on_other_server<S>(&mut self, node: &mut NodeParts<'_, S>) {
        self.report(Hazard::Failover, Protection::Unknown, node);
    }

    /// Reports the protections that follow from `INFO` and the restart guard.
    pub(crate) fn report_server<S>(&mut self, server: &ServerState, node: &mut NodeParts<'_, S>) {
        self.report(Hazard::Restart, self.against_restart(), node);
        self.report(Hazard::Eviction, self.against_eviction(server), node);
    }

    /// Reports the protection that follows from the replicas of the current connection.
    #[inline]
    pub(crate) fn report_failover<S>(&mut self, server: &KnownServer, node: &mut NodeParts<'_, S>) {
        let Some(replicas) = node.connections.current().map(Pipeline::replicas) else {
            return;
        };
        let candidates = node.kind.as_sentinel().and_then(SentinelState::candidates);

        // Sentinels never promote a replica with the priority 0, so it needs no repair.
        let is_promotable =
            |address: &&Arc<str>| !candidates.is_some_and(|it| it.has_priority_0(address));
        let left_out = replicas.left_out().iter().filter(is_promotable);
        let left_out: Vec<_> = left_out.cloned().collect();

        let confirmation = match left_out[..] {
            [] if replicas.is_confirming() => Confirmation::Enough,
            [] => Confirmation::None,
            _ => Confirmation::Without(left_out),
        };
        let failover = self.against_failover(server, confirmation, candidates);

        // If sentinels leave out a replica that works, the connection reports nothing.
        if let Protection::Off(OffReason::ReplicasLeftOut(addresses)) = &failover
            && *self.last.against(Hazard::Failover) == Protection::InForce
        {
            node.log_once(LoggedOnce::RuledOut, || Notice::RuledOut(addresses.clone()));
        }
        self.report(Hazard::Failover, failover, node);
    }

    /// Passes a state on if it has changed. The queues of a manager share its tracker, and one that
    /// has not noticed a change yet must not undo the report of another.
    #[inline]
    fn report<S>(&mut self, hazard: Hazard, state: Protection, node: &mut NodeParts<'_, S>) {
        let last = self.last.against_mut(hazard);
        if *last == state {
            return;
        }
        last.clone_from(&state);

        if let Some(event) = node.health.set_protection(hazard, state) {
            node.out.push(Output::Notice(Notice::Protection(event)));
        }
    }
}

/// Decisions.
impl ProtectionReview {
    /// Returns the protection against a restart. A server without a known age gets no vote from a
    /// long guard.
    fn against_restart(&self) -> Protection {
        if self.settings.restart_guard.is_some() {
            Protection::InForce
        } else {
            self.short_guard()
        }
    }

    /// Returns the protection against a failover. `candidates` are the replicas that sentinels list.
    #[inline]
    fn against_failover(
        &self,
        known: &KnownServer,
        confirmation: Confirmation,
        candidates: Option<&Candidates>,
    ) -> Protection {
        let server = known.state();
        let lacks_wait = server.wait.refusal().is_some() || server.info == Support::Closes;
        let is_replica_expected = candidates.is_some_and(|it| it.promotable().next().is_some());
        let is_alone = known.replicated() == Replicated::No && !is_replica_expected;
        let has_only_read_replicas = candidates.is_some_and(Candidates::have_all_priority_0);

        match confirmation {
            _ if self.settings.replicas > 0 => Protection::InForce,
            _ if is_alone || has_only_read_replicas => Protection::NotNeeded,
            _ if !self.settings.follows_replicas => Protection::Off(OffReason::Setting),
            _ if lacks_wait => Protection::Off(OffReason::NoWait),
            Confirmation::Without(addresses) => {
                Protection::Off(OffReason::ReplicasLeftOut(addresses))
            }
            // In a cluster, writes wait for a missing replica until it is known to be down.
            Confirmation::Enough if !self.has_online_replica => {
                self.last.against(Hazard::Failover).clone()
            }
            // The server may yet refuse the first `WAIT`.
            Confirmation::Enough if server.wait == Support::NotAsked => Protection::Unknown,
            Confirmation::Enough => Protection::InForce,
            Confirmation::None if known.replicated() == Replicated::Unknown => Protection::Unknown,
            Confirmation::None => Protection::Off(self.missing_replicas(candidates)),
        }
    }

    /// Names the replicas that the sentinels expect, or else those that were online last.
    #[cold]
    fn missing_replicas(&self, candidates: Option<&Candidates>) -> OffReason {
        let expected = candidates.into_iter().flat_map(Candidates::promotable);
        let mut addresses: Vec<_> = expected.cloned().collect();
        if addresses.is_empty() {
            addresses.clone_from(&self.last_online);
        }
        addresses.sort();

        if addresses.is_empty() {
            OffReason::NoReplica
        } else {
            OffReason::ReplicasMissing(addresses)
        }
    }

    fn against_eviction(&self, server: &ServerState) -> Protection {
        let never_evicts = server.memory.as_ref().is_some_and(|it| it.never_evicts());

        match server.info {
            _ if never_evicts => Protection::NotNeeded,
            _ if !self.settings.refuses_eviction => Protection::Off(OffReason::Setting),
            _ if server.evictable_memory().is_some() => self.short_guard(),
            Support::NotAsked | Support::Failed(_) => Protection::Unknown,
            Support::Works | Support::Refused(_) | Support::Closes => {
                Protection::Off(OffReason::NoInfo)
            }
        }
    }

    fn short_guard(&self) -> Protection {
        if self.settings.restores_leases {
            self.short_guard.clone()
        } else {
            Protection::Off(OffReason::Setting)
        }
    }
}
