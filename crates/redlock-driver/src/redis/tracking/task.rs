//! The task that opens a tracking connection, and closes it when no key is watched.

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
use crate::redis::connect::{Attempt, Progress, within};
use crate::redis::endpoint::Endpoint;
use crate::redis::socket::{Connect, Connection as _, PushSender};
use crate::runtime::{fork, lock, timeout};

impl<R: Connect> TrackingConnection<R> {
    /// Starts the task, for a phase of [`TrackingPhase::Connecting`].
    pub(super) fn start_task(self: &Arc<Self>, generation: u64) {
        // Made before the task runs: a runtime that stops may drop it unpolled.
        let guard = TaskGuard {
            tracking: Arc::downgrade(self),
            generation,
        };
        let replaced = match &lock(&self.state).phase {
            TrackingPhase::Connecting { replaced, .. } => replaced.cancelled(),
            // The tracking connection was closed after the caller had decided to dial.
            _ => return,
        };
        let (runtime, endpoint) = (self.runtime.clone(), self.endpoint.clone());
        let task = async move {
            let run = run(&guard.tracking, runtime, endpoint, generation);
            let _ = select(pin!(run), pin!(replaced)).await;
        };
        if let Err(error) = fork::spawn(&self.runtime, task) {
            debug!(target: log_target::TRACKING_DIALS, node = %self.name, %error, "release notifications unavailable");
        }
    }

    /// How long the connection of this generation is needed at least. Closes it if no key was watched for long enough.
    fn needed_until(&self, generation: u64) -> Option<Instant> {
        let now = self.runtime.now();
        let mut until = None;
        self.change(|state| {
            if state.generation != generation || !matches!(state.phase, TrackingPhase::Up { .. }) {
                return None;
            }
            let end = if state.is_watched() { now } else { state.used }.saturating_add(IDLE);
            until = (now < end).then_some(end);
            until.is_none().then_some(TrackingPhase::Idle)
        });
        until
    }
}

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
    let mut connecting = pin!(within(&runtime, limit, &progress, |attempt| connect(
        &runtime, &endpoint, attempt, &pushes
    )));
    let connected = match timeout::timeout_at(
        &runtime,
        runtime.now().saturating_add(limit),
        &mut connecting,
    )
    .await
    {
        Some(connected) => connected,
        None => {
            tracking
                .upgrade()
                .map(|tracking| tracking.change(|state| state.late(generation)));
            connecting.await
        }
    };
    {
        let Some(tracking) = tracking.upgrade() else {
            return;
        };
        match connected {
            Ok(connection) => {
                let now = runtime.now();
                if tracking
                    .change(|state| state.connected(generation, now, connection))
                    .is_none()
                {
                    return;
                }
                debug!(target: log_target::TRACKING_DIALS, node = %tracking.name, generation, "tracking keys");
            }
            Err(cause) => return tracking.on_disconnect(generation, &cause),
        }
    }
    while let Some(tracking) = tracking.upgrade() {
        let Some(until) = tracking.needed_until(generation) else {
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
    let connection = endpoint.connect(runtime, &attempt, Some(pushes)).await?;
    let reply = connection
        .call(cmd("CLIENT").arg("TRACKING").arg("ON").to_owned())
        .await;
    match reply.and_then(Value::extract_error) {
        Ok(Value::Okay) => Ok(connection),
        Ok(_) => Err(Cause::new(CauseKind::UnexpectedReply)),
        Err(error) => Err(codec::connect_cause(&error, None)),
    }
}

/// Counts the end of the task as a failure: the runtime stopped, or the connecting code panicked.
struct TaskGuard<R: Connect> {
    tracking: Weak<TrackingConnection<R>>,
    generation: u64,
}

impl<R: Connect> Drop for TaskGuard<R> {
    fn drop(&mut self) {
        if let Some(tracking) = self.tracking.upgrade() {
            let cause = Cause::described(CauseKind::Unreachable, "the task has ended");
            tracking.on_disconnect(self.generation, &cause);
        }
    }
}

/// How long a connection is kept while no key is watched.
pub(super) const IDLE: Duration = Duration::from_secs(60);
