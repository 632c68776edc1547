//! Checks that there is one holder, that fencing tokens grow, that spans are kept, and that no key is left.

use std::sync::Arc;

use redlock_core::{FencingToken, MemoryNode, Token};

use super::call::Call;
use crate::choices::{Millis, millis};
use crate::coverage::Situation;
use crate::scenario::COUNTER;
use crate::world::address::PAUSE;
use crate::world::history::{Executed, LeaseRecord, Role, Short};
use crate::world::state::State;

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
            if let Some(other) = last.filter(|last| self.is_held(&self.history.leases[last])) {
                let message = format_args!("{name} and {} both hold {resource}", Short(other));
                self.require("exclusion", false, message);
            }
        }
        self.require(
            "fencing",
            fencing.is_some() == call.is_fenced,
            format_args!("{name} has {fencing:?}"),
        );
        if let Some(number) = fencing.map(FencingToken::get) {
            for resource in resources {
                let last = self
                    .history
                    .fencing
                    .insert(Arc::clone(resource), number)
                    .unwrap_or(0);
                self.require(
                    "fencing",
                    last < number,
                    format_args!("{resource} has {number} after {last}"),
                );
            }
            let has_counted = |keys: &MemoryNode| {
                keys.get(self.instant(), COUNTER)
                    .is_some_and(|counter| counter.parse::<u64>().unwrap() >= number)
            };
            // With the default settings, the clocks keep the order if the counter is lost.
            let has_lost_counter =
                |node| self.scenario.has_default_settings() && self.has_forgotten(node, token);
            let nodes = self.count_nodes(|node| {
                self.copies(node, COUNTER).all(has_counted) || has_lost_counter(node)
            });
            let message = format_args!("only {nodes} nodes keep a counter of {number}, for {name}");
            self.require("fencing", nodes >= self.scenario.quorum(), message);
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

    /// Whether the caller of a lease counts as its holder. A blocked client has no task that could end the work at the expiry.
    fn is_held(&self, lease: &LeaseRecord) -> bool {
        // No client can keep a rival from a server that is flushed. `check_holders_are_told` has
        // the bound of that overlap.
        let is_flushed = Some(lease.granted_at) <= self.history.flushed_at;

        lease.ended_at.is_none()
            && !is_flushed
            && (self.now < lease.valid_until || !self.is_client_blocked(lease.client))
    }

    /// Checks that no caller works under a lease from before the last flush.
    pub(crate) fn check_holders_are_told(&mut self) {
        let is_untold = |lease: &LeaseRecord| {
            lease.ended_at.is_none() && Some(lease.granted_at) < self.history.flushed_at
        };
        let untold = self.history.leases.iter().find(|(_, it)| is_untold(it));

        if let Some(name) = untold.map(|(token, _)| Short(*token)) {
            self.require(
                "told",
                false,
                format_args!("{name} is flushed, and is in use"),
            );
        }
    }

    /// Checks that a majority keeps a lease for as long as it says that it is valid.
    pub(crate) fn check_backing(&mut self, token: Token, valid_for: Millis) {
        if valid_for == 0 {
            return;
        }

        // While a client looks for another primary, its renewals count at the old one. The key at
        // the new one must last until the pause is over, and the lease is renewed there.
        let client = self.history.leases[&token].client;
        let is_moving = self.is_connected_to_former(client) || self.has_just_left_former(client);
        let needed_for = if is_moving && self.is_extended_at_former(token) {
            valid_for.min(PAUSE)
        } else {
            valid_for
        };
        self.require_majority("backing", token, self.now + needed_for);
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
            for resource in memory.keys(self.instant()).filter(|key| *key != COUNTER) {
                let (token, _) = self.lock_at(node, resource).unwrap();
                let may_stay = self.history.replaced.contains_key(&token)
                    || self.end_of_span(token) > Some(self.now)
                    || self
                        .history
                        .tickets
                        .iter()
                        .any(|(_, ticket)| ticket.token() == token)
                    || self.was_out_of_reach(node, token);
                self.require(
                    "leftover",
                    may_stay,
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
        let gave_up = self.closed_at[grant.client]
            .is_some_and(|at| self.is_disturbed(grant.client, node, at));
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

            // Without `INFO`, a promotion looks like a restart. And a restore follows a slot that moves.
            let may_be_redirected = self.scenario.is_cluster && self.has_lost_data();
            let seems_restarted = self.servers[server].started_at.is_some()
                || !self.scenario.has_info
                || may_be_redirected;
            return self.require("guard", seems_restarted, message);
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
        if let Some(lease) = self
            .history
            .leases
            .get(&token)
            .filter(|lease| self.now < lease.kept_until)
        {
            self.require_majority("span", token, lease.kept_until);
        }
    }

    /// Requires that a majority keeps all keys of a lease until this time, also if its replicas are promoted. A node
    /// that has lost them in a restart counts, because the restart guard keeps it from voting.
    fn require_majority(&mut self, check: &'static str, token: Token, until: Millis) {
        let keeps = |node, resource: &str| {
            self.copies(node, resource).all(|keys| {
                let lock = self.lock_in(keys, resource);
                lock.is_some_and(|(value, end)| self.history.origin(value) == token && end >= until)
            })
        };
        let resources = &self.history.leases[&token].resources;
        let nodes = self.count_nodes(|node| {
            resources.iter().all(|resource| keeps(node, resource))
                || self.has_forgotten(node, token)
        });
        let message = format_args!("only {nodes} nodes keep {} until {until}", Short(token));
        self.require(check, nodes >= self.scenario.quorum(), message);
    }

    pub(super) fn has_forgotten(&self, node: usize, token: Token) -> bool {
        let emptied_at = self.servers[node].emptied_at;
        self.history
            .grants(token)
            .any(|grant| grant.node == node && Some(grant.at) <= emptied_at)
    }
}
