//! The task that opens a tracking connection, and closes it when no key is watched.
//!
//! A *generation* numbers an attempt to connect and its connection. `change` runs a closure under
//! the lock, and enters the phase that it returns. With `None`, the phase stays.

use std::mem::DropGuard;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::select;
use redis::{Value, cmd};
use redlock_core::{Cause, CauseKind, Instant};
use tracing::debug;

use super::TrackingConnection;
use super::state::TrackingPhase;
use crate::log_target;
use crate::redis::codec;
use crate::redis::connect::{Attempt, DIAL_TIMEOUT, Progress, Purpose, within};
use crate::redis::endpoint::Endpoint;
use crate::redis::socket::{Connect, Connection as _, PushSender};
use crate::runtime::{fork, lock, timeout};

impl<R: Connect> TrackingConnection<R> {
    /// Starts the task, for a phase of [`TrackingPhase::Connecting`].
    pub(super) fn start_task(self: &Arc<Self>, generation: u64) {
        // If the runtime stops or the connecting code panics, the end of the task counts as a
        // failure. The guard is made before the task runs, because that may be dropped unpolled.
        let guard = DropGuard::new(Arc::downgrade(self), move |tracking| {
            if let Some(tracking) = tracking.upgrade() {
                let cause = Cause::described(CauseKind::Unreachable, "the task has ended");
                tracking.on_disconnect(generation, &cause);
            }
        });
        let replaced = match lock(&self.state).phase() {
            TrackingPhase::Connecting { replaced, .. } => replaced.cancelled(),
            // The tracking connection was closed after the caller had decided to dial.
            _ => return,
        };

        // `Connecting` passes the signal `replaced` on to `Up`. Any other phase drops it, which
        // ends the task early.
        let runtime = self.runtime.clone();
        let endpoint = self.endpoint.clone();
        let task = async move {
            // This moves the guard into the task.
            let run = run(&guard, runtime, endpoint, generation);
            let _ = select(pin!(run), pin!(replaced)).await;
        };

        if let Err(error) = fork::spawn(&self.runtime, task) {
            debug!(target: log_target::TRACKING_DIALS, node = %self.name, %error, "release notifications unavailable");
        }
    }

    /// Closes the connection of this generation if no key has been watched for [`IDLE_TIMEOUT`]. If
    /// it stays open, returns when to check again.
    fn close_if_idle(&self, generation: u64) -> Option<Instant> {
        let now = self.runtime.now();
        let mut wake_at = None;

        self.change(|state| {
            if !state.is_up(generation) {
                return None;
            }

            let idle_at = state.last_used(now).saturating_add(IDLE_TIMEOUT);
            if now >= idle_at {
                return Some(TrackingPhase::Idle);
            }
            wake_at = Some(idle_at);
            None
        });
        wake_at
    }

    /// Takes the result of the attempt of this generation. Returns whether its connection is used.
    fn on_dialled(&self, generation: u64, result: Result<R::Connection, Cause>) -> bool {
        let connection = match result {
            Ok(connection) => connection,
            Err(cause) => {
                self.on_disconnect(generation, &cause);
                return false;
            }
        };

        let now = self.runtime.now();
        let phase = self.change(|state| state.connected(generation, now, connection));
        if phase.is_none() {
            return false;
        }

        debug!(target: log_target::TRACKING_DIALS, node = %self.name, generation, "tracking keys");
        true
    }
}

/// Opens the connection of this generation, and closes it when it is idle.
///
/// While it waits, it holds only a weak reference, so that the node can be dropped.
async fn run<R: Connect>(
    tracking: &Weak<TrackingConnection<R>>,
    runtime: R,
    endpoint: Endpoint,
    generation: u64,
) {
    let Some(limit) = tracking.upgrade().map(|tracking| *lock(&tracking.timeout)) else {
        return;
    };
    let receiver = Weak::clone(tracking);
    let pushes = PushSender::new(move |message| {
        if let Some(tracking) = receiver.upgrade() {
            tracking.on_push(generation, &message);
        }
    });

    let progress = Progress::default();
    let attempt = |attempt| connect(&runtime, &endpoint, attempt, &pushes);
    let dial_limit = limit.max(DIAL_TIMEOUT);
    let mut connecting = pin!(within(&runtime, dial_limit, &progress, attempt));

    // Watches wait only for `limit`, but the dial goes on.
    let late_at = runtime.now().saturating_add(limit);
    let result = match timeout::timeout_at(&runtime, late_at, &mut connecting).await {
        Some(result) => result,
        None => {
            // The present watches stop waiting. The attempt goes on for later ones.
            if let Some(tracking) = tracking.upgrade() {
                tracking.change(|state| state.late(generation));
            }
            connecting.await
        }
    };

    let is_open = match tracking.upgrade() {
        Some(tracking) => tracking.on_dialled(generation, result),
        None => false,
    };
    if !is_open {
        return;
    }

    while let Some(tracking) = tracking.upgrade() {
        let Some(until) = tracking.close_if_idle(generation) else {
            return;
        };
        drop(tracking);
        timeout::sleep_until(&runtime, until).await;
    }
}

/// Opens a connection on which the server reports changes of the keys that were read.
async fn connect<R: Connect>(
    runtime: &R,
    endpoint: &Endpoint,
    attempt: Attempt,
    pushes: &PushSender,
) -> Result<R::Connection, Cause> {
    let connection = endpoint
        .connect(runtime, &attempt, Purpose::Pushes(pushes))
        .await?;

    let reply = connection
        .call(cmd("CLIENT").arg("TRACKING").arg("ON").to_owned())
        .await;
    match reply.and_then(Value::extract_error) {
        Ok(Value::Okay) => Ok(connection),
        Ok(_) => Err(Cause::new(CauseKind::UnexpectedReply)),
        Err(error) => Err(codec::connect_cause(&error, None)),
    }
}

/// How long a connection is kept while no key is watched.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
