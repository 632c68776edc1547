//! The connections to the members.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use redlock_driver::{Cause, CauseKind, DIAL_TIMEOUT, Problem};
use redlock_tokio::Tokio;
use tokio::runtime::{Handle, Id};
use tonic::transport::{Channel, Endpoint};

use super::connector::Connector;
use super::error::CallError;
use super::executor::Executor;

/// One channel for each member. A channel connects when it is first used, and again after a
/// failure.
///
/// tonic can also balance one channel over several members. It then goes on sending requests to a
/// member that is down.
pub(crate) struct Channels {
    endpoints: Vec<(Endpoint, Connector)>,
    state: Mutex<State>,
}

enum State {
    Unused,
    /// A channel has a task on the runtime on which it was made.
    Open(Id, Arc<[Channel]>),
    Closed,
}

impl Channels {
    pub(crate) fn new(runtime: &Tokio, endpoints: Vec<Endpoint>) -> Self {
        let endpoints = endpoints.into_iter().map(|endpoint| {
            let endpoint = endpoint
                .connect_timeout(DIAL_TIMEOUT)
                .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
                .keep_alive_timeout(KEEP_ALIVE_INTERVAL);
            (endpoint, Connector::new(runtime.clone()))
        });
        Self {
            endpoints: endpoints.collect(),
            state: Mutex::new(State::Unused),
        }
    }

    /// Returns the channels, which are as many as the members. Makes new ones at the first call,
    /// and if the last call was on another runtime.
    pub(crate) fn get(&self) -> Result<Arc<[Channel]>, CallError> {
        let closed = || CallError::permanent(Cause::new(CauseKind::Closed));
        let runtime = Handle::try_current().map_err(|_| closed())?;

        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        match &*state {
            State::Closed => return Err(closed()),
            State::Open(id, channels) if *id == runtime.id() => return Ok(Arc::clone(channels)),
            State::Open(..) | State::Unused => {}
        }

        let open = |(endpoint, connector): &(Endpoint, Connector)| {
            endpoint
                .clone()
                .executor(Executor(runtime.clone()))
                .connect_with_connector_lazy(connector.clone())
        };
        let channels: Arc<[_]> = self.endpoints.iter().map(open).collect();
        *state = State::Open(runtime.id(), Arc::clone(&channels));

        Ok(channels)
    }

    /// Returns the name of each member: its host and port.
    pub(crate) fn names(&self) -> impl Iterator<Item = String> + '_ {
        self.endpoints.iter().map(|(endpoint, _)| {
            endpoint
                .uri()
                .authority()
                .map(ToString::to_string)
                .unwrap_or_default()
        })
    }

    /// If all members are being connected to, adds the furthest step of that to a timeout.
    pub(crate) fn explain(&self, cause: Cause) -> Cause {
        if cause.kind() != CauseKind::Timeout {
            return cause;
        }

        let mut steps = Vec::new();
        for (_, connector) in &self.endpoints {
            let Some(step) = connector.step() else {
                // This member is not being connected to, so connecting does not explain the
                // timeout.
                return cause;
            };
            steps.push(step);
        }

        match steps.into_iter().max() {
            Some(step) => Problem::StillConnecting.cause().waiting_for(Some(step)),
            None => cause,
        }
    }

    /// Returns why DNS gave no answer, if a connection goes to the last address of a member.
    pub(super) fn dns_failure(&self) -> Option<Cause> {
        self.endpoints
            .iter()
            .find_map(|(_, connector)| connector.dns_failure())
    }

    /// Lets further requests use new connections.
    pub(super) fn reopen(&self) {
        self.replace(State::Unused);
    }

    /// Closes the connections as soon as the last request in flight has a reply.
    pub(crate) fn close(&self) {
        self.replace(State::Closed);
    }

    fn replace(&self, next: State) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if matches!(*state, State::Closed) {
            return;
        }

        let open = std::mem::replace(&mut *state, next);
        // Channels are dropped outside the lock.
        drop(state);
        drop(open);
    }
}

/// How often a connection with requests in flight is tested, and how long the reply may take.
/// Without that, a member whose machine has disappeared is noticed after many minutes only. etcd
/// closes connections that are tested every 5 s or more often.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
