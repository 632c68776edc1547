//! A server: the real model node, with its clock, its faults and the requests that it is working on.

use std::time::Duration;

use redlock_core::{Fault, Instant, MemoryNode, MemoryScript, Pttl, Reply};

use crate::clock::{MS, true_span};
use crate::mode::Mode;
use crate::system::events::Request;
use crate::system::own_leases::OwnLeases;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerState {
    Up,
    Frozen,
    ReadOnly,
    /// Crashed. It will come back with its data.
    Down,
    /// Crashed. It will come back without its data, after every key would have expired. Until then the loss has no
    /// effect.
    DownWithoutData,
}

#[derive(Debug)]
pub(crate) struct Server {
    node: MemoryNode,
    drift_ppm: i32,
    pub(crate) state: ServerState,
    /// The id of its current or last fault.
    pub(crate) fault_id: u64,
    /// The requests that the node has not replied to, with their ids. Rarely more than one.
    requests: Vec<(u64, Request)>,
    last_id: u64,
    /// The last run that has got the mark of the guard. The first one has it from its start.
    marked_run: u64,
    own_leases: Option<OwnLeases>,
}

/// Converts a true time to the time of the model node.
pub(crate) const fn instant(at: u64) -> Instant {
    Instant::from_epoch(Duration::from_nanos(at))
}

impl Server {
    /// Creates a server whose clock is `offset_ms` ahead at first and then runs fast by `drift_ppm`.
    pub(crate) fn new(drift_ppm: i32, offset_ms: u64, mode: Mode) -> Self {
        let mut node = MemoryNode::new();
        node.jump_clock_forward(Duration::from_nanos(offset_ms * MS));
        node.set_clock_drift(Instant::EPOCH, drift_ppm);
        let (state, own_leases) = (ServerState::Up, OwnLeases::of(mode));
        Self {
            node,
            drift_ppm,
            state,
            fault_id: 0,
            requests: Vec::new(),
            last_id: 0,
            marked_run: 0,
            own_leases,
        }
    }

    /// Passes a request to the node. Replies come out of [`next_reply`](Self::next_reply).
    ///
    /// # Errors
    /// Returns the request if the node refuses it.
    pub(crate) fn submit(
        &mut self,
        now: u64,
        request: Request,
    ) -> Result<(), Box<(Request, Fault)>> {
        self.last_id += 1;
        let altered = self
            .own_leases
            .as_ref()
            .map(|leases| leases.command(now, &request, self.drift_ppm));
        let command = match &altered {
            None => &request.command,
            Some(Ok(command)) => command,
            Some(Err(fault)) => return Err(Box::new((request, fault.clone()))),
        };
        let script = MemoryScript::of(request.overridden, request.delayed_release);
        match self.node.submit_script(
            instant(now),
            self.last_id,
            command,
            &request.extras,
            script,
            None,
        ) {
            Ok(()) => {
                self.requests.push((self.last_id, request));
                Ok(())
            }
            Err(fault) => Err(Box::new((request, fault))),
        }
    }

    /// Returns the next request that was executed, or that certainly will not be.
    pub(crate) fn next_reply(&mut self, now: u64) -> Option<(Request, Result<Reply, Fault>)> {
        loop {
            let (id, result) = self.node.poll(instant(now))?;
            if let Some(place) = self.requests.iter().position(|(other, _)| *other == id) {
                let request = self.requests.swap_remove(place).1;
                if let Some(leases) = &mut self.own_leases {
                    leases.executed(now, &request.command, &result);
                }
                return Some((request, result));
            }
        }
    }

    pub(crate) const fn freeze(&mut self) {
        self.state = ServerState::Frozen;
        self.node.hang();
    }

    pub(crate) const fn make_read_only(&mut self) {
        self.state = ServerState::ReadOnly;
        self.node.set_read_only(true);
    }

    /// Ends the process. Commands that it was executing fail, and new ones are refused.
    pub(crate) fn crash(&mut self, keeps_data: bool) {
        self.state = if keeps_data {
            ServerState::Down
        } else {
            ServerState::DownWithoutData
        };
        self.node.restart_with_data();
        self.node.refuse(true);
    }

    /// Ends the current fault.
    pub(crate) fn recover(&mut self, now: u64) {
        match self.state {
            ServerState::Up => {}
            ServerState::Frozen => self.node.resume(instant(now)),
            ServerState::ReadOnly => self.node.set_read_only(false),
            ServerState::Down => self.node.refuse(false),
            ServerState::DownWithoutData => {
                self.node.restart_empty();
                self.node.refuse(false);
            }
        }
        self.state = ServerState::Up;
    }

    /// Restarts without the data, at once.
    pub(crate) fn restart_empty(&mut self) {
        self.node.restart_empty();
    }

    /// Deletes a key.
    pub(crate) fn remove(&mut self, now: u64, key: &str) {
        self.node.remove(instant(now), key);
    }

    pub(crate) fn jump_clock(&mut self, by: u64) {
        self.node.jump_clock_forward(Duration::from_nanos(by));
    }

    pub(crate) const fn restarts(&self) -> u64 {
        self.node.restarts()
    }

    pub(crate) const fn mark(&mut self) {
        self.marked_run = self.restarts();
    }

    pub(crate) const fn is_marked(&self) -> bool {
        self.marked_run == self.restarts()
    }

    /// Returns the uptime by the server's own clock.
    pub(crate) fn uptime(&self, now: u64) -> Duration {
        self.node.uptime(instant(now))
    }

    /// Returns the value of a key.
    pub(crate) fn value(&self, now: u64, key: &str) -> Option<&str> {
        self.node.get(instant(now), key)
    }

    /// Returns the reply to `PTTL`, by the server's own clock.
    pub(crate) fn pttl(&self, now: u64, key: &str) -> Pttl {
        self.node.pttl(instant(now), key)
    }

    /// Returns the true time at which a key expires if it is not changed.
    pub(crate) fn expires_at(&self, now: u64, key: &str) -> Option<u64> {
        match self.pttl(now, key) {
            Pttl::NoKey => None,
            Pttl::NoExpiry => Some(u64::MAX),
            Pttl::Expires(left) => Some(now + true_span(left, self.drift_ppm)),
        }
    }
}
