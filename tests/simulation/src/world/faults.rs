//! Freezes, restarts and disturbs whole servers.

use super::handle::{World, pause};
use super::state::State;
use crate::choices::{Choices, Millis};
use crate::scenario::NodeFault;

/// Begins a few faults, at random times.
pub(crate) async fn disturb_nodes(world: World, mut choices: Choices) {
    let scenario = &world.scenario;
    if scenario.faulty_nodes.is_empty() || scenario.node_faults.is_empty() {
        return;
    }
    for _ in 0..choices.within(1..=4) {
        pause(choices.within(0..=4 * scenario.timeout)).await;
        let longest = choices.one_of(&[1, 4, 25]) * scenario.timeout;
        let (fault, node) = (choices.one_of(&scenario.node_faults), choices.one_of(&scenario.faulty_nodes));
        world.state().begin_fault(fault, node, choices.within(1..=longest));
    }
}

impl State {
    pub(crate) fn begin_fault(&mut self, fault: NodeFault, node: usize, span: Millis) {
        if !self.has_faults {
            return;
        }
        let end = self.now + if fault == NodeFault::KillClients { 0 } else { span };
        self.count(fault.name());
        self.note(format_args!("FAULT {fault:?} of node {node} until {end}"));
        self.faults_end_at = self.faults_end_at.max(end);
        self.disturb_node(node, end);
        let server = &mut self.servers[node];
        match fault {
            NodeFault::Freeze => server.frozen_until = end,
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
        self.synchronize(node);
    }

    fn restart(&mut self, node: usize, at: Millis) {
        let server = &mut self.servers[node];
        server.memory.restart_with_data();
        server.lines.restart_empty();
        server.scripts.clear();
        (server.down_until, server.started_at) = (at, Some(at));
        self.cut_all(node);
        // A server tells its uptime in whole seconds.
        self.disturb_node(node, at + self.scenario.restart_guard.map_or(0, |guard| guard + 1_000));
    }

    pub(super) fn cut_all(&mut self, node: usize) {
        for link in 0..self.links.len() {
            if self.links[link].node == node {
                self.cut(link);
            }
        }
    }

    fn disturb_node(&mut self, node: usize, until: Millis) {
        (0..self.scenario.clients.len()).for_each(|client| self.disturb(client, node, until));
    }
}
