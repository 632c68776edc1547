//! The steps of a model with restarts, and when each is possible.

use redlock_core::LeaseState;

use super::rival::Rival;
use super::setup::{Reach, Setup};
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
    /// The server restarts without its data. The replies that it has sent still arrive.
    Restart(usize),
    /// The server restarts without its data, and the replies that it has sent are lost.
    RestartLosingReplies(usize),
    /// The server loses the key of the holder.
    LoseKey(usize),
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

        match self.rival {
            Rival::Waiting if setup.key_losses == 0 && state != LeaseState::Acquiring => {
                actions.push(Action::RivalAcquires);
            }
            Rival::Holding(_) => actions.push(Action::RivalReleases),
            Rival::Waiting | Rival::Done => {}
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
        if !self.is_connected(node) {
            actions.push(Action::Connect(node));
        }
    }

    fn faults(&self, setup: &Setup, node: usize, actions: &mut Vec<Action>) {
        if self.key_losses_left > 0 && self.servers[node].has(self.now, self.machine.token()) {
            actions.push(Action::LoseKey(node));
        }

        // The rival restores no keys.
        let rival_holds = matches!(self.rival, Rival::Holding(_));
        let must_connect = setup.reach == Reach::Late && !self.is_connected(node);
        if self.restarts_left == 0 || rival_holds || must_connect {
            return;
        }

        actions.push(Action::Restart(node));
        if self.connections[node].has_reply() {
            actions.push(Action::RestartLosingReplies(node));
        }
    }
}
