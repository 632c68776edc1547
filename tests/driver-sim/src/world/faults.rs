//! Freezes, restarts and disturbs whole servers.

use redlock_core::Token;

use super::cluster::events::{ClusterEvent, DOWN_AFTER_PROMOTION, play};
use super::handle::{World, pause};
use super::state::State;
use crate::choices::{Choices, Millis, duration};
use crate::defaults::faults::disturb_server;
use crate::scenario::{COUNTER, NodeFault};
use crate::sentinel::operate;

/// Begins a few faults, at random times.
pub(crate) async fn disturb_nodes(world: World, mut choices: Choices) {
    let scenario = &world.scenario;
    if !scenario.server_faults.is_empty() {
        return disturb_server(&world, &mut choices).await;
    }

    if scenario.sentinels.is_some() {
        world.spawn(operate(world.clone(), choices.split()));
    }
    for _ in 0..choices.within(1..=4) {
        pause(choices.within(0..=4 * scenario.timeout)).await;
        let longest = choices.one_of(&[1, 4, 25]) * scenario.timeout;
        begin_any_fault(&world, choices.within(1..=longest), &mut choices).await;
    }
}

/// Begins one of the faults of the scenario. On a cluster it returns when the next one may begin.
pub(crate) async fn begin_any_fault(world: &World, span: Millis, choices: &mut Choices) {
    let scenario = &world.scenario;
    if scenario.is_cluster && world.state().has_faults {
        // The resources have the first tag.
        let (event, tag) = (
            choices.one_of(ClusterEvent::ALL),
            choices.one_of(&[0, 0, 0, 0, 1, 2]),
        );
        play(world, event, tag, span, choices).await;
        if !matches!(event, ClusterEvent::Planned | ClusterEvent::SlotMoves) {
            pause(DOWN_AFTER_PROMOTION).await;
        }
    } else if !scenario.faulty_nodes.is_empty() && !scenario.node_faults.is_empty() {
        let (fault, node) = (
            choices.one_of(&scenario.node_faults),
            choices.one_of(&scenario.faulty_nodes),
        );
        world.state().begin_fault(fault, node, span);
    }
}

impl State {
    pub(crate) fn begin_fault(&mut self, fault: NodeFault, node: usize, span: Millis) {
        if !self.has_faults {
            return;
        }
        let end = self.now
            + if fault == NodeFault::KillClients {
                0
            } else {
                span
            };
        self.count(fault.name());
        self.note(format_args!("FAULT {fault:?} of node {node} until {end}"));
        self.faults_end_at = self.faults_end_at.max(end);
        self.disturb_node(node, end);
        let server = &mut self.servers[node];
        match fault {
            NodeFault::Freeze => {
                server.frozen_until = end;
                self.on_freeze_in_guard(node);
            }
            NodeFault::DropConnects => {
                server.drops_connects_until = end;
                // A dial that hangs takes a second, and the pause before the next one may follow.
                self.disturb_node(node, end + 500);
            }
            NodeFault::Loading => server.loading_until = end,
            NodeFault::ReadOnly => server.read_only_until = end,
            NodeFault::ReplicaCut | NodeFault::Failover => {
                self.cut_replica(node, end, fault == NodeFault::Failover);
            }
            NodeFault::KillClients => self.cut_all(node),
            NodeFault::Restart => self.restart(node, end),
            NodeFault::RestartEmpty => {
                server.emptied_at = Some(self.now);
                self.restart(node, end);
                self.remove_locks(node);
            }
        }
    }

    /// Removes the locks of a node. The fencing counter stays, because the order of tokens needs that.
    pub(crate) fn remove_locks(&mut self, node: usize) {
        let now = self.instant();
        for resource in self.scenario.resources {
            self.servers[node].memory.remove(now, resource);
            self.invalidate(node, resource);
        }
        self.synchronize(self.shard_with(node, self.scenario.resources[0]));
        self.review_waits();
    }

    /// Gives each node another fencing counter, so that `shared_fencing` needs its second step.
    pub(crate) fn spread_counters(&mut self) {
        let now = self.instant();
        for node in 0..self.scenario.nodes {
            // Clients propose the microseconds of their clocks, which are less.
            let counter = 1_900_000_000_000_000 + 100 * node;
            self.servers[node]
                .memory
                .set(now, COUNTER, &counter.to_string(), None);
            self.synchronize(node);
        }
    }

    /// Puts a key that no client holds in the place of one that was just deleted, if the node is to have old keys.
    pub(super) fn leave_old_key(&mut self, node: usize, resource: &str) {
        let left = self.servers[node]
            .has_old_keys_until
            .saturating_sub(self.now);
        if left > 0 && self.expiry(node, resource).is_none() {
            let (now, value) = (self.instant(), Token::from_bytes([1; Token::LEN]).to_hex());
            self.servers[node]
                .memory
                .set(now, resource, value.as_str(), Some(duration(left)));
            self.servers[node]
                .old_key_at
                .insert(resource.to_owned(), self.now);
        }
    }

    /// Breaks the connections of one client to these nodes, and refuses its new ones.
    pub(crate) fn partition(&mut self, client: usize, nodes: Vec<usize>, span: Millis) {
        let end = self.now + span;
        self.faults_end_at = self.faults_end_at.max(end);
        for link in 0..self.links.len() {
            if self.links[link].client == client && nodes.contains(&self.links[link].node) {
                self.cut(link);
            }
        }
        for node in nodes {
            self.partitioned_until[client][node] = end;
            self.disturb(client, node, end);
        }
    }

    /// Drops all further replies on the open connections of a server, and tells no client. New connections hang for `span`.
    pub(crate) fn drop_replies(&mut self, server: usize, span: Millis) {
        let end = self.now + span;
        self.note(format_args!("FAULT node {server} is silent until {end}"));
        self.servers[server].drops_connects_until = end;
        self.disturb_node(self.node_of(server), end);

        for link in self.links.iter_mut().filter(|it| it.server == server) {
            link.is_cut = true;
        }
    }

    /// Drops the commands too, besides what [`drop_replies`](Self::drop_replies) does.
    pub(crate) fn drop_packets(&mut self, server: usize, span: Millis) {
        self.drop_replies(server, span);

        for link in self.links.iter_mut().filter(|it| it.server == server) {
            link.is_silent = true;
        }
    }

    /// Stops a server, which starts again at this time with its keys.
    pub(crate) fn restart(&mut self, number: usize, at: Millis) {
        let node = self.node_of(number);
        self.servers[node].lines.restart_empty();
        self.faults_end_at = self.faults_end_at.max(at);
        self.inherit_by_restart(number);

        let server = &mut self.servers[number];
        server.memory.restart_with_data();
        server.scripts.clear();
        server.cache.on_restart();
        (server.down_until, server.started_at) = (at, Some(at));
        self.cut_all(number);

        // A server tells its uptime in whole seconds.
        self.disturb_node(
            node,
            at + self.scenario.restart_guard.map_or(0, |guard| guard + 1_000),
        );
    }

    pub(super) fn cut_all(&mut self, server: usize) {
        for link in 0..self.links.len() {
            if self.links[link].server == server {
                self.cut(link);
            }
        }
    }

    pub(crate) fn disturb_node(&mut self, node: usize, until: Millis) {
        (0..self.scenario.clients.len()).for_each(|client| self.disturb(client, node, until));
    }
}
