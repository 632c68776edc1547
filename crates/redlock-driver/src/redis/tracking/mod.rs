//! Receives notifications when a key changes (`CLIENT TRACKING`), instead of polling it.
//!
//! Holders do nothing for this, and it needs no further keys or channels. It has a connection of
//! its own, because some proxies close a connection at `HELLO` and `CLIENT`, which it needs.
//!
//! ```text
//!   TrackedKey ──GET key──▶ TrackingConnection ──▶ server, which remembers the readers of a key
//!   TrackedKey ◀─Changed─── Subscriber ◀── PushSender ◀── >invalidate [key]
//! ```

mod state;
mod task;
mod tracked_key;

#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use redis::{PushInfo, PushKind, Value};
use redlock_core::{Cause, CauseKind};
use tracing::debug;

use self::state::{Subscriber, TrackingPhase, TrackingState};
use crate::log_target;
use crate::redis::connect::CONNECT_TIMEOUT;
use crate::redis::endpoint::Endpoint;
use crate::redis::socket::Connect;
use crate::runtime::{lock, random_seed};

/// The watched keys of one server, and the connection on which the server reports their changes.
///
/// - It is a connection of its own, in RESP3, with client-side caching on (`CLIENT TRACKING`). It
///   carries only the `GET` and `PTTL` of watched keys. So neither the reports nor a refusal delay
///   a lease.
/// - It is opened when a key is watched, and closed when none has been for
///   [`IDLE_TIMEOUT`](task::IDLE_TIMEOUT).
/// - Its failures are no errors. If it breaks or is refused, the watches end, and callers retry
///   after a delay. The next attempt follows after a pause: a growing one after a failure,
///   [`REFUSAL_BACKOFF`](state::REFUSAL_BACKOFF) after a refusal.
/// - There are at most [`MAX_WATCHES`](state::MAX_WATCHES) watches at a time.
pub(crate) struct TrackingConnection<R: Connect> {
    runtime: R,
    endpoint: Endpoint,
    name: Arc<str>,
    /// How long watches wait for a connection.
    timeout: Mutex<Duration>,
    state: Mutex<TrackingState<R::Connection>>,
}

/// A connection to read a key with, if there is one.
enum Lookup<C> {
    Found {
        connection: C,
        generation: u64,
    },
    /// It is being opened. All subscribers are woken when that has ended.
    Pending,
    /// There will be none soon.
    Unavailable,
}

impl<R: Connect> TrackingConnection<R> {
    /// Makes a tracking connection that is not open yet. Does no I/O.
    pub(crate) fn new(runtime: R, endpoint: Endpoint, name: Arc<str>) -> Self {
        Self {
            runtime,
            endpoint,
            name,
            timeout: Mutex::new(CONNECT_TIMEOUT),
            state: Mutex::new(TrackingState::new()),
        }
    }

    pub(crate) fn set_timeout(&self, timeout: Duration) {
        *lock(&self.timeout) = timeout;
    }

    /// Returns the connection, if it is open.
    pub(crate) fn connection(&self) -> Option<R::Connection> {
        match lock(&self.state).phase() {
            TrackingPhase::Up { connection, .. } => Some(connection.clone()),
            _ => None,
        }
    }

    /// Closes the connection, because the next server may be another one. The watches end.
    pub(crate) fn disconnect(&self) {
        self.change(|state| match state.phase() {
            TrackingPhase::Connecting { .. } | TrackingPhase::Up { .. } => {
                Some(TrackingPhase::Idle)
            }
            TrackingPhase::Idle | TrackingPhase::BackingOff(_) | TrackingPhase::Closed => None,
        });
    }

    /// Ends the watches of the keys whose slots have moved. A server reports no move of a key that
    /// does not exist.
    pub(crate) fn end_watches(&self, has_moved: impl Fn(&str) -> bool) {
        let subscribers = lock(&self.state).subscribers_of(has_moved);
        subscribers
            .iter()
            .for_each(|subscriber| subscriber.on_moved());
    }

    /// Closes the connection, and opens no further one.
    pub(crate) fn close(&self) {
        self.change(|_| Some(TrackingPhase::Closed));
    }

    /// Finds the connection. Starts to open one if there is none.
    fn get_or_connect(self: &Arc<Self>) -> Lookup<R::Connection> {
        let now = self.runtime.now();
        let mut state = lock(&self.state);
        if state.is_unavailable(now) {
            return Lookup::Unavailable;
        }

        match state.phase() {
            TrackingPhase::Up { connection, .. } => Lookup::Found {
                connection: connection.clone(),
                generation: state.generation(),
            },
            TrackingPhase::Connecting { .. } => Lookup::Pending,
            TrackingPhase::Closed => Lookup::Unavailable,
            TrackingPhase::Idle | TrackingPhase::BackingOff(_) => {
                let generation = state.connect();
                drop(state);

                self.start_task(generation);
                Lookup::Pending
            }
        }
    }

    /// Whether the connection of this generation is in use.
    fn is_in_use(&self, generation: u64) -> bool {
        lock(&self.state).is_up(generation)
    }

    /// Takes a message that the server has sent without a request.
    fn on_push(&self, generation: u64, message: &PushInfo) {
        match message.kind {
            PushKind::Invalidate => match message.data.first() {
                Some(Value::Array(keys)) => {
                    for key in keys {
                        if let Value::BulkString(key) = key {
                            self.notify(|state| state.subscribers(key));
                        }
                    }
                }
                // All keys have changed: the server was flushed.
                _ => self.notify(TrackingState::all_subscribers),
            },
            PushKind::Disconnection => {
                self.on_disconnect(generation, &Cause::new(CauseKind::Disconnected));
            }
            // This connection subscribes to nothing, so no other message concerns it.
            _ => {}
        }
    }

    /// Begins the backoff after the connection of this generation broke, or could not be opened.
    /// The failure of an earlier generation is ignored.
    fn on_disconnect(&self, generation: u64, cause: &Cause) {
        let now = self.runtime.now();
        let phase = self.change(|state| {
            if state.generation() != generation {
                return None;
            }

            let random = random_seed(&self.runtime).unwrap_or(u64::MAX);
            let until = state.back_off(now, cause, random)?;
            Some(TrackingPhase::BackingOff(until))
        });
        if let Some(TrackingPhase::BackingOff(until)) = phase {
            let pause = until.saturating_since(now);
            debug!(
                target: log_target::TRACKING, node = %self.name, generation, %cause, ?pause,
                "release notifications unavailable"
            );
        }
    }

    fn notify(
        &self,
        subscribers: impl FnOnce(&TrackingState<R::Connection>) -> Vec<Arc<Subscriber>>,
    ) {
        let subscribers = subscribers(&lock(&self.state));
        for subscriber in subscribers {
            subscriber.on_changed();
        }
    }

    /// Enters the phase that `next` returns, wakes all subscribers, and returns that phase. Does
    /// nothing if `next` returns `None`, or the connection is closed for good.
    fn change(
        &self,
        next: impl FnOnce(&mut TrackingState<R::Connection>) -> Option<TrackingPhase<R::Connection>>,
    ) -> Option<TrackingPhase<R::Connection>> {
        let mut state = lock(&self.state);
        if matches!(state.phase(), TrackingPhase::Closed) {
            return None;
        }

        let after = next(&mut state)?;
        let before = state.replace_phase(after.clone());
        let subscribers = state.all_subscribers();
        drop(state);

        // Dropping a connection may run foreign code, so the lock is released first.
        drop(before);
        for subscriber in subscribers {
            subscriber.wake();
        }
        Some(after)
    }
}
