//! Checks that there is one holder, that fencing tokens grow, that spans are kept, and that no key is left.

use std::sync::Arc;

use redlock_core::{FencingToken, MemoryNode, Token};

use super::call::{Call, LockKind};
use super::progress::LONGEST_SILENCE;
use crate::choices::{Millis, millis};
use crate::coverage::Situation;
use crate::exemptions::Exemption;
use crate::scenario::COUNTER;
use crate::world::address::PAUSE;
use crate::world::history::{Executed, LeaseRecord, Role, Short};
use crate::world::state::State;

/// How well a node, or a majority of them, keeps a key. The best comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kept {
    /// It survives the promotion of the replicas.
    Everywhere,
    ExceptAtLateReplicas,
    /// A server has had it, and has lost its keys since.
    ExceptWhereLost,
    No,
}

impl State {
    /// Records a lease that a caller got, and compares it with those before.
    pub(crate) fn check_new_holder(
        &mut self,
        call: &Call,
        token: Token,
        resources: &[Arc<str>],
        fencing: Option<FencingToken>,
    ) {
        let name = Short(token);
        for resource in resources {
            let last = self.history.holders.insert(Arc::clone(resource), token);
            self.check_exclusion(token, resource, last);
        }
        self.require(
            "fencing",
            fencing.is_some() == call.is_fenced,
            format_args!("{name} has {fencing:?}"),
        );
        if let Some(number) = fencing.map(FencingToken::get) {
            let counter = Arc::clone(&self.history.counters[&token]);
            for resource in resources {
                let last = self
                    .history
                    .fencing
                    .insert((Arc::clone(resource), Arc::clone(&counter)), number)
                    .unwrap_or(0);
                self.require(
                    "fencing",
                    last < number,
                    format_args!("{resource} has {number} after {last}"),
                );
            }
            self.check_counter(token, counter, number);
        }
        let granted_at = self
            .history
            .grants(token)
            .nth(self.scenario.quorum() - 1)
            .map(|grant| grant.at);
        self.require(
            "backing",
            granted_at.is_some(),
            format_args!("no majority has granted {name}"),
        );
        let lease = LeaseRecord {
            client: call.client,
            is_part: call.kind == LockKind::Locks,
            resources: resources.to_vec(),
            config: call.config.clone(),
            granted_at: granted_at.unwrap_or(self.now),
            received_at: self.now,
            valid_until: self.now,
            ended_at: None,
            is_kept: false,
            kept_until: 0,
        };
        self.history.leases.insert(token, lease);
    }

    /// Checks that the work under the `last` lease on a resource has ended.
    fn check_exclusion(&mut self, token: Token, resource: &str, last: Option<Token>) {
        let Some(last) = last else {
            return;
        };

        let lease = &self.history.leases[&last];
        let has_expired = self.now >= lease.valid_until;

        // A caller may receive its lease after one that was granted later.
        let grants = self.history.grants(token).map(|grant| grant.at);
        let first_grant_at = grants.fold(lease.granted_at, Millis::min);
        let exemptions = [
            // `check_holders_are_told` has the bound of this overlap.
            (
                Exemption::Flush,
                Some(first_grant_at) <= self.history.flushed_at,
            ),
            (
                Exemption::BlockedClient,
                has_expired && self.is_client_blocked(lease.client),
            ),
        ];

        let message = format_args!("{} and {} both hold {resource}", Short(token), Short(last));
        self.require_unless("exclusion", lease.ended_at.is_some(), &exemptions, message);
    }

    /// Checks that a majority keeps a counter of at least the fencing token of a new lease.
    fn check_counter(&mut self, token: Token, counter: Arc<str>, number: u64) {
        let has_counted = |keys: &MemoryNode, counter: &str| {
            let value = keys.get(self.instant(), counter);
            value.is_some_and(|it| it.parse::<u64>().unwrap() >= number)
        };
        let kept = self.majority_with(token, &[counter], has_counted);

        let exemptions = [
            (Exemption::LateReplica, kept == Kept::ExceptAtLateReplicas),
            (
                Exemption::LostCounter,
                kept == Kept::ExceptWhereLost && self.scenario.has_default_settings(),
            ),
        ];
        let message = format_args!(
            "no majority keeps a counter of {number}, for {}",
            Short(token)
        );
        self.require_unless("fencing", kept == Kept::Everywhere, &exemptions, message);
    }

    /// Checks that no caller works under a lease from before the last flush.
    pub(crate) fn check_holders_are_told(&mut self) {
        let flushed_at = self.history.flushed_at;
        let flushed = self
            .history
            .leases
            .iter()
            .filter(|(_, it)| Some(it.granted_at) < flushed_at);
        let flushed: Vec<_> = flushed
            .map(|(token, it)| {
                let was_incomplete = it.is_part && Some(it.received_at) >= flushed_at;
                (*token, was_incomplete, it.ended_at)
            })
            .collect();

        for (token, was_incomplete, ended_at) in flushed {
            let during_acquire = (Exemption::FlushDuringAcquire, was_incomplete);
            let message = format_args!("{} is flushed, and is in use", Short(token));
            self.require_unless("told", ended_at.is_some(), &[during_acquire], message);
        }
    }

    /// Checks that a majority keeps a lease for as long as it says that it is valid.
    pub(crate) fn check_backing(&mut self, token: Token, valid_for: Millis) {
        if valid_for == 0 {
            return;
        }

        let client = self.history.leases[&token].client;
        let is_moving = self.is_connected_to_former(client) || self.has_just_left_former(client);
        let outlasts_pause = is_moving
            && self.is_extended_at_former(token)
            && self.majority_with_lease(token, self.now + PAUSE) != Kept::No;

        let until = self.now + valid_for;
        let kept = self.majority_with_lease(token, until);
        let exemptions = [
            (Exemption::LateReplica, kept == Kept::ExceptAtLateReplicas),
            (Exemption::LostKey, kept == Kept::ExceptWhereLost),
            (Exemption::RenewalAtOldPrimary, outlasts_pause),
        ];
        let message = format_args!("no majority keeps {} until {until}", Short(token));
        self.require_unless("backing", kept == Kept::Everywhere, &exemptions, message);
    }

    /// Notes that the span of a released lease must be kept.
    pub(super) fn promise_span(&mut self, token: Token, span: Millis) {
        let lease = self.history.leases.get_mut(&token).unwrap();
        lease.kept_until = lease.granted_at + span;
        self.count(Situation::SpanPromised.name());
        self.check_span(token);
    }

    /// Checks a command that a server has just executed.
    pub(crate) fn check_command(&mut self, token: Token, command: &Executed) {
        let (name, node) = (Short(token), command.node);
        for found in &command.found {
            self.check_span(self.history.origin(*found));
        }
        match command.role {
            Role::Acquire => self.check_acquire_command(token, command),
            Role::DelayedRelease(ttl) => {
                let Some(end) = self.end_of_span(token) else {
                    return self.require(
                        "span-too-long",
                        false,
                        format_args!("no caller has a span for {name}"),
                    );
                };
                // A command may wait for its connection after its ttl was computed.
                let timeout = millis(
                    self.scenario.clients[command.client]
                        .config
                        .operation_timeout(),
                );
                let asked = command.written_at + ttl;
                let message = format_args!(
                    "node {node} is to keep {name} until {asked}, and its span ends at {end}"
                );
                self.require("span-too-long", asked <= end + 2 * timeout + 1_000, message);
            }
            Role::ReturnTicket(ttl) => {
                // A ticket gives one lease.
                let has_lease = self.history.leases.contains_key(&token);
                let message = format_args!("{name} has given a lease, and returns its ticket");
                self.require("ticket", !has_lease, message);

                let message = format_args!("{name} returns its ticket for {ttl} ms");
                self.require("span-too-long", ttl <= 2 * self.scenario.ttl, message);
            }
            Role::RaiseCounter | Role::Extend | Role::Delete => {}
        }
    }

    /// Checks that all keys are gone that the clients could delete. Call it when they have had the time for that.
    pub(crate) fn check_no_key_is_left(&mut self) {
        for node in 0..self.scenario.nodes {
            let memory = self.servers[node].memory.clone();
            for resource in memory
                .keys(self.instant())
                .filter(|key| !key.starts_with(COUNTER))
            {
                let (token, _) = self.lock_at(node, resource).unwrap();
                let may_stay = self.history.replaced.contains_key(&token)
                    || self.end_of_span(token) > Some(self.now)
                    || self
                        .history
                        .tickets
                        .iter()
                        .any(|(_, ticket)| ticket.token() == token);
                let is_release_lost = !may_stay && self.was_out_of_reach(node, token);
                self.require_unless(
                    "leftover",
                    may_stay,
                    &[(Exemption::LostRelease, is_release_lost)],
                    format_args!("node {node} has {resource} = {}", Short(token)),
                );
            }
        }
    }

    /// Returns when the span of a lease ends at the latest, if a caller got it with one.
    fn end_of_span(&self, token: Token) -> Option<Millis> {
        let lease = self.history.leases.get(&token)?;
        Some(lease.received_at + millis(lease.config.hold_at_least()?))
    }

    fn was_out_of_reach(&self, node: usize, token: Token) -> bool {
        let grant = self
            .history
            .grants(token)
            .filter(|grant| grant.node == node)
            .last()
            .unwrap();
        // `close` waits for a limited time.
        // A grant waits for its confirmation on a silent connection for longer than other requests.
        let silence = if self.links[grant.link].is_silent {
            LONGEST_SILENCE
        } else {
            0
        };
        let gave_up = self.closed_at[grant.client]
            .is_some_and(|at| self.is_disturbed(grant.client, node, at.saturating_sub(silence)));
        // The release came first, and none could follow the acquire on its own connection.
        let was_overtaken = self.was_released_at(node, token) && self.links[grant.link].is_silent;
        // Only a manager that goes on finds that the old primary alone has got its release.
        let mut links = self.links.iter().filter(|it| it.client == grant.client);
        let has_ended = links.all(|it| it.closed_by_client);
        let is_unrepeated = has_ended && self.is_released_at_former(token);

        gave_up || was_overtaken || is_unrepeated || self.loses_release(node, token)
    }

    fn was_released_at(&self, node: usize, token: Token) -> bool {
        self.history
            .commands_of(token)
            .any(|command| command.node == node && command.role.releases())
    }

    fn check_acquire_command(&mut self, token: Token, command: &Executed) {
        let (name, node) = (Short(token), command.node);
        let server = self.links[command.link].server;
        if command.is_restore {
            let message =
                format_args!("server {server} has not restarted, and is to restore {name}");

            let has_restarted = self.servers[server].started_at.is_some();
            let may_be_redirected = self.scenario.is_cluster && self.has_lost_data_since(0);
            let exemption = (
                Exemption::NeedlessRestore,
                !self.scenario.has_info || may_be_redirected,
            );
            return self.require_unless("guard", has_restarted, &[exemption], message);
        }
        if let (Some(guard), Some(started_at)) =
            (self.scenario.restart_guard, self.servers[server].started_at)
        {
            let message = format_args!(
                "server {server}, started at {started_at}, is asked to vote for {name}"
            );
            self.require("guard", self.now >= started_at + guard, message);
        }
        // Without scripts, a delete comes first, to find out whether the lease could be released.
        if self.scenario.has_scripts && self.was_released_at(node, token) {
            self.check_late_acquire(token, command);
        }
        if !self.scenario.clients[command.client].config.repair() {
            let is_first = self.history.grants(token).all(|grant| grant.node != node);
            self.require(
                "repeated",
                is_first,
                format_args!("node {node} has granted {name}, and is asked again"),
            );
        } else if self
            .history
            .commands_of(token)
            .any(|command| command.role == Role::Extend)
        {
            self.count(Situation::Repair.name());
        }
    }

    /// Checks an acquire that is executed after its release: the two were on different connections, and another release
    /// follows without waiting for the reply.
    fn check_late_acquire(&mut self, token: Token, command: &Executed) {
        self.count(Situation::AcquireBehindItsRelease.name());
        let (name, link) = (Short(token), command.link);
        let is_behind = self
            .history
            .commands_of(token)
            .any(|other| other.link == link && other.role.releases());
        self.require(
            "order",
            !is_behind,
            format_args!("the acquire of {name} follows its release on #{link}"),
        );
        let is_open = !self.links[link].is_silent && !self.links[link].closed_by_client;
        let is_followed = !is_open || self.links[link].carries(token);
        self.require(
            "order",
            is_followed,
            format_args!("no release follows the late acquire of {name} on #{link}"),
        );
    }

    pub(super) fn check_span(&mut self, token: Token) {
        let until = self
            .history
            .leases
            .get(&token)
            .map_or(0, |it| it.kept_until);
        if self.now >= until {
            return;
        }

        // A long guard outlasts each span.
        let of_loss = match self.scenario.restart_guard {
            Some(_) => Exemption::LostKey,
            None => Exemption::KeyWithoutHolder,
        };
        let kept = self.majority_with_lease(token, until);
        let exemptions = [
            (Exemption::LateReplica, kept == Kept::ExceptAtLateReplicas),
            (of_loss, kept == Kept::ExceptWhereLost),
            (
                Exemption::TwoFailures,
                self.has_span_from_other_link(token, until),
            ),
        ];
        let message = format_args!("no majority keeps {} until {until}", Short(token));
        self.require_unless("span", kept == Kept::Everywhere, &exemptions, message);
    }

    /// Returns whether a majority of the primaries keeps the span of a lease, and one of them has got
    /// its release on two connections.
    fn has_span_from_other_link(&self, token: Token, until: Millis) -> bool {
        let is_repeated_at = |node| {
            let commands = self.history.commands_of(token);
            let mut releases =
                commands.filter(|it| it.node == node && matches!(it.role, Role::DelayedRelease(_)));
            let first_link = releases.next().map(|it| it.link);
            releases.any(|it| Some(it.link) != first_link)
        };
        let keeps_span = |node| {
            let mut resources = self.history.leases[&token].resources.iter();
            resources.all(|it| self.expiry(node, it) >= Some(until))
        };

        self.scenario.has_default_settings()
            && self.count_nodes(is_repeated_at) > 0
            && self.count_nodes(keeps_span) >= self.scenario.quorum()
    }

    /// Returns whether a majority keeps all keys of a lease until this time.
    fn majority_with_lease(&self, token: Token, until: Millis) -> Kept {
        let keeps = |keys: &MemoryNode, resource: &str| {
            let lock = self.lock_in(keys, resource);
            lock.is_some_and(|(value, end)| self.history.origin(value) == token && end >= until)
        };
        self.majority_with(token, &self.history.leases[&token].resources, keeps)
    }

    /// Returns whether a majority `keeps` these keys, which the lease with this token has written.
    fn majority_with(
        &self,
        token: Token,
        keys: &[Arc<str>],
        keeps: impl Fn(&MemoryNode, &str) -> bool,
    ) -> Kept {
        let of_key = |node: usize, key: &str| {
            let replica = self.replica_with(node, key);
            let lacking = replica.filter(|it| !keeps(it.keys(), key));

            match (keeps(&self.servers[node].memory, key), lacking) {
                (true, None) => Kept::Everywhere,
                (true, Some(replica)) if replica.is_optional(self.now) => {
                    Kept::ExceptAtLateReplicas
                }
                (false, _) if self.has_restored(node, token) => Kept::No,
                _ if self.has_forgotten(node, token) => Kept::ExceptWhereLost,
                _ => Kept::No,
            }
        };
        let of_node = |node| keys.iter().map(|key| of_key(node, key)).max().unwrap();

        let mut nodes: Vec<_> = (0..self.scenario.nodes).map(of_node).collect();
        nodes.sort_unstable();
        nodes[self.scenario.quorum() - 1]
    }

    /// Returns whether a lease has set its keys again since a node has last lost them.
    fn has_restored(&self, node: usize, token: Token) -> bool {
        let emptied_at = self.servers[node].emptied_at;
        let mut grants = self.history.grants(token);
        grants.any(|grant| grant.is_restore && grant.node == node && Some(grant.at) > emptied_at)
    }

    pub(super) fn has_forgotten(&self, node: usize, token: Token) -> bool {
        let emptied_at = self.servers[node].emptied_at;
        self.history
            .grants(token)
            .any(|grant| grant.node == node && Some(grant.at) <= emptied_at)
    }
}
