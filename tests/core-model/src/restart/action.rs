//! The steps of a model with restarts, and when each is possible.

use redlock_core::LeaseState;

use super::rival::Rival;
use super::setup::{Client, Reach, Setup, ticks};
use super::world::World;

/// A single step. Its number is that of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Time advances by one tick.
    Tick,
    /// The server executes the next command of the holder.
    Execute(usize),
    /// The next reply of the server arrives.
    Reply(usize),
    /// The server takes a snapshot.
    Snapshot(usize),
    /// The server restarts from its snapshot, or without data. The replies that it has sent still
    /// arrive.
    Restart(usize),
    /// The server restarts, and the replies that it has sent are lost.
    RestartLosingReplies(usize),
    /// The server loses the key of the holder.
    LoseKey(usize),
    /// The server loses the key of the holder and the fencing counter.
    Flush(usize),
    /// The holder connects to the new run of the server.
    Connect(usize),
    /// The holder releases the lease.
    Release,
    /// The holder abandons the lease or its acquire.
    Abandon,
    /// The rival gets the lease.
    RivalAcquires,
    /// The rival releases the lease.
    RivalReleases,
}

impl World {
    pub(super) fn actions(&self, setup: &Setup, actions: &mut Vec<Action>) {
        if self.time_may_pass(setup) {
            actions.push(Action::Tick);
        }

        for node in 0..setup.nodes {
            self.traffic(node, actions);
            if self.now <= setup.last_fault {
                self.faults(setup, node, actions);
            }
        }

        let state = self.machine.state();
        if setup.may_end && matches!(state, LeaseState::Held | LeaseState::Lost(_)) {
            actions.push(Action::Release);
        }
        if setup.may_end && matches!(state, LeaseState::Acquiring | LeaseState::Held) {
            actions.push(Action::Abandon);
        }

        let has_rival = setup.key_losses == 0 || setup.later_holder.is_some();
        match self.rival {
            Rival::Waiting if has_rival && state != LeaseState::Acquiring => {
                actions.push(Action::RivalAcquires);
            }
            Rival::Holding(_) if self.rival_may_release(setup) => {
                actions.push(Action::RivalReleases);
            }
            Rival::Waiting | Rival::Holding(_) | Rival::Done(_) => {}
        }
    }

    fn time_may_pass(&self, setup: &Setup) -> bool {
        let behind = self.connections.iter().filter(|it| it.awaits_reply());
        let has_late_command = self.connections.iter().any(|it| it.has_late_command());
        if self.now == setup.horizon || behind.count() > setup.behind || has_late_command {
            return false;
        }

        let guard_ends = self.servers.iter().any(|it| it.opens_at(self.now + 1));
        let must_finish = guard_ends && setup.reach == Reach::WithinGuard;
        !must_finish || self.is_quiet()
    }

    fn traffic(&self, node: usize, actions: &mut Vec<Action>) {
        let connection = &self.connections[node];
        if connection.has_command() {
            actions.push(Action::Execute(node));
        }
        if connection.has_reply() {
            actions.push(Action::Reply(node));
        }
        if connection.run != self.servers[node].run {
            actions.push(Action::Connect(node));
        }
    }

    fn faults(&self, setup: &Setup, node: usize, actions: &mut Vec<Action>) {
        if self.may_lose_key(setup, node) {
            actions.push(Action::LoseKey(node));
            if setup.fenced && setup.later_holder.is_some() {
                actions.push(Action::Flush(node));
            }
        }

        let is_snapshot_useful = self.restarts_left > 0 && self.servers[node].has_unsaved_changes();
        if self.snapshots_left > 0 && is_snapshot_useful {
            actions.push(Action::Snapshot(node));
        }

        let must_connect = setup.reach == Reach::Late && !self.is_connected(node);
        if self.restarts_left == 0 || !self.rival_allows_restart(setup, node) || must_connect {
            return;
        }

        actions.push(Action::Restart(node));
        if self.connections[node].has_reply() {
            actions.push(Action::RestartLosingReplies(node));
        }
    }

    fn may_lose_key(&self, setup: &Setup, node: usize) -> bool {
        let has_key = self.servers[node].has(self.now, self.machine.token());

        // A yes that is in flight would renew the lease after the acquire of a later holder. No
        // client can prevent that.
        let overtakes_reply = setup.later_holder.is_some() && self.connections[node].has_reply();
        self.key_losses_left > 0 && has_key && !overtakes_reply
    }

    fn rival_may_release(&self, setup: &Setup) -> bool {
        let Some(later) = setup.later_holder else {
            return true;
        };

        let is_key_loaded = matches!(self.loaded_key, Some((_, Client::Rival)));
        let is_unseen = is_key_loaded && self.is_held();
        later.may_release_unseen || !is_unseen
    }

    fn rival_allows_restart(&self, setup: &Setup, node: usize) -> bool {
        let Some(token) = self.rival.token() else {
            return true;
        };
        let Some(later) = setup.later_holder else {
            // The rival restores no keys.
            return matches!(self.rival, Rival::Done(_));
        };

        // The rival does not renew, so the ttl of its key shows the time since its acquire.
        match self.servers[node].ttl_in_snapshot(self.now, token) {
            Some(left) => left <= ticks(later.ttl - later.ticks_before_restart),
            None => later.may_be_forgotten,
        }
    }
}
