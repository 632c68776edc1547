//! Lets clients probe servers, notice restarts and missing keys, and restore their keys.

use std::time::Duration;

use redlock_core::{LeaseState, NodeId, Reply, RestartGuard, RunChange};

use crate::clock::{MS, format_ms};
use crate::report::summary::Coverage;
use crate::system::events::{ReplyMessage, SimEvent};
use crate::system::participants::Participants;
use crate::system::server::ServerState;
use crate::world::network::Direction;
use crate::world::state::{Step, World};

const PROBE_INTERVAL: u64 = 500 * MS;

/// By this age of a run, holders have restored their keys, although its guard is not over.
const MIN_UPTIME: Duration = Duration::from_millis(1_500);

impl World {
    /// Returns whether a server may restart. A restart that interrupts a restore may cost the lease, and one that hides
    /// a whole run from a client cannot be noticed. The model checker covers both.
    pub(super) fn may_restart(&self, server: usize) -> bool {
        let target = &self.participants.servers[server];
        let mut clients = self.participants.clients.iter();
        let all_are_connected =
            clients.all(|it| it.connections[server].connected_since(target).is_some());
        all_are_connected && target.uptime(self.participants.now) >= MIN_UPTIME
    }

    /// Keeps some clients from a server until after its guard, if the mode does that.
    pub(super) fn cut_off_some_clients(&mut self, server: usize, outage: u64) {
        if !self.participants.mode.cuts_off() {
            return;
        }

        let now = self.participants.now;
        for client in 0..self.participants.clients.len() {
            if !self.choices.chance(500) {
                continue;
            }

            let until = now + outage + self.choices.between(1_000 * MS, 8_000 * MS);
            self.network.cut(client, server, Direction::Request, until);
            self.network.cut(client, server, Direction::Reply, until);
            self.trace.record(now, || {
                let name = Participants::client_name(client);
                format!(
                    "{name} is cut off from server {server} until {}",
                    format_ms(until)
                )
            });
        }
    }

    /// Probes each server of a client, and plans the next probe.
    pub(super) fn probe(&mut self, client: usize) -> Step {
        let now = self.participants.now;
        let local = self.participants.clients[client].clock.read(now);

        let mut must_redial = false;
        for server in 0..self.participants.servers.len() {
            let target = &mut self.participants.servers[server];
            let connection = &mut self.participants.clients[client].connections[server];

            if self.network.is_cut(now, client, server, Direction::Request) {
                must_redial = true;
            } else if target.state != ServerState::Up {
                must_redial = true;
                connection.on_refused(local);
            } else if connection.probe(now, local, target) != RunChange::Same {
                self.report_restart(client, server)?;
            } else if target.uptime(now) >= RestartGuard::DURATION {
                self.report_missing_keys(client, server)?;
            }
        }
        self.oracle.probed(&self.participants, client)?;

        let mut handles = self.participants.handles.iter();
        let is_over = self.healing && handles.all(|it| it.machine.is_settled());
        if !is_over {
            let longest = PROBE_INTERVAL * (1 + u64::from(must_redial));
            let pause = self.choices.between(PROBE_INTERVAL, longest);
            self.events.add(now + pause, SimEvent::Probe(client));
        }
        Ok(())
    }

    /// Turns the yes to a restore into a no, unless it has proof.
    pub(super) fn demand_proof(&mut self, reply: &mut ReplyMessage) {
        // These servers have no snapshots, so the key of another holder is never replaced.
        if reply.is_restore && matches!(reply.result, Ok(Reply::Array(_))) {
            reply.result = Ok(Reply::Nil);
        }
        if !reply.is_restore || reply.result != Ok(Reply::Ok) {
            return;
        }

        let client = &self.participants.clients[self.participants.handles[reply.handle].client];
        let local = client.clock.read(self.participants.now);
        let connection = &client.connections[client.route[reply.node.index()]];
        if connection.has_proof(self.participants.mode, local, reply.is_marked) {
            self.summary.count(Coverage::Restored);
        } else {
            reply.result = Ok(Reply::Nil);
        }
    }

    /// Tells the holders of a client that a server lacks their key, which may still be on its way.
    fn report_missing_keys(&mut self, client: usize, server: usize) -> Step {
        let node = NodeId::new(server as u8);

        for handle in 0..self.participants.handles.len() {
            let holder = &self.participants.handles[handle];
            let is_held = holder.machine.state() == LeaseState::Held;
            let is_watched = holder.client == client && is_held && holder.machine.may_hold_at(node);
            if !is_watched {
                continue;
            }

            // A read at a replica can miss a key that is there. Before a restart, that would cost the lease.
            let is_misread = self.healing && self.choices.chance(300);
            if !is_misread && self.participants.expires_at(server, handle).is_some() {
                continue;
            }

            self.summary.count(Coverage::KeyMissed);
            let machine_time =
                self.before_request(handle, |_| format!("misses its key at server {server}"));
            let machine = &mut self.participants.handles[handle].machine;
            machine.handle_missing_key(machine_time, node);
            self.drain(handle)?;
        }
        Ok(())
    }

    fn report_restart(&mut self, client: usize, server: usize) -> Step {
        // In these modes, the nodes of each client are the servers in their order.
        let node = NodeId::new(server as u8);

        for handle in 0..self.participants.handles.len() {
            if self.participants.handles[handle].client != client {
                continue;
            }

            let machine_time = self.before_request(handle, |_| {
                format!("finds that server {server} has restarted")
            });
            let machine = &mut self.participants.handles[handle].machine;
            machine.handle_restart(machine_time, node);
            self.drain(handle)?;
        }
        Ok(())
    }
}
