//! Watches one key.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::FutureExt as _;
use redis::{Value, cmd};
use redlock_core::{Cause, CauseKind};

use super::connection::{Lookup, TrackingConnection};
use super::state::Subscriber;
use crate::redis::command;
use crate::redis::connect::CONNECT_TIMEOUT;
use crate::redis::io::{Connect, Connection as _};
use crate::runtime::{lock, timeout};
use crate::transport::{KeyState, KeyWatch, ValueDigest};

/// Reads a key, and is notified when it changes.
///
/// A server reports a change only to clients that have read the key after the change before. So the key is read once
/// after each change.
pub(super) struct TrackedKey<R: Connect> {
    tracking: Arc<TrackingConnection<R>>,
    key: Arc<str>,
    subscriber: Arc<Subscriber>,
    step: Step,
}

enum Step {
    /// Read the key as soon as there is a connection.
    Read,
    /// The reply on the connection of this generation is on its way.
    Reading(u64, Pin<Box<dyn Future<Output = Result<Value, Cause>> + Send>>),
    /// The server reports the next change on the connection of this generation.
    Tracking(u64),
    Ended,
}

impl<R: Connect> TrackingConnection<R> {
    /// Watches a key; `None` if there are too many watches, or there will be no connection soon.
    pub(crate) fn watch(self: &Arc<Self>, key: &Arc<str>) -> Option<impl KeyWatch + 'static + use<R>> {
        let now = self.runtime.now();
        let subscriber = lock(&self.state).subscribe(now, key)?;
        Some(TrackedKey { tracking: Arc::clone(self), key: Arc::clone(key), subscriber, step: Step::Read })
    }
}

impl<R: Connect> TrackedKey<R> {
    fn read(
        &self,
        connection: R::Connection,
    ) -> impl Future<Output = Result<Value, Cause>> + Send + 'static + use<R> {
        let read = cmd("GET").arg(&*self.key).to_owned();
        let runtime = self.tracking.runtime.clone();
        async move {
            let deadline = runtime.now().saturating_add(CONNECT_TIMEOUT);
            match timeout::timeout_at(&runtime, deadline, connection.call(read)).await {
                Some(reply) => {
                    reply.and_then(Value::extract_error).map_err(|error| command::connect_cause(&error, None))
                }
                None => Err(Cause::new(CauseKind::Timeout)),
            }
        }
    }
}

impl<R: Connect> KeyWatch for TrackedKey<R> {
    fn poll_state(&mut self, cx: &mut Context<'_>) -> Poll<KeyState> {
        // Before the state is read, so that no change is missed.
        self.subscriber.waker.register(cx.waker());
        loop {
            match &mut self.step {
                Step::Read => match self.tracking.look_up() {
                    Lookup::Found(connection, generation) => {
                        self.subscriber.take_changed();
                        self.step = Step::Reading(generation, self.read(connection).boxed());
                    }
                    Lookup::Pending => return Poll::Pending,
                    Lookup::Unavailable => self.step = Step::Ended,
                },
                Step::Reading(generation, reply) => {
                    let generation = *generation;
                    let Poll::Ready(reply) = reply.poll_unpin(cx) else { return Poll::Pending };
                    let state = match reply {
                        Ok(Value::Nil) => Ok(KeyState::Free),
                        Ok(Value::BulkString(value)) => Ok(KeyState::Held(ValueDigest::of(&value))),
                        Ok(_) => Err(Cause::new(CauseKind::UnexpectedReply)),
                        Err(cause) => Err(cause),
                    };
                    let state = state.unwrap_or_else(|cause| {
                        if !is_about_one_key(&cause) {
                            self.tracking.on_disconnect(generation, &cause);
                        }
                        KeyState::Ended
                    });
                    self.step =
                        if state == KeyState::Ended { Step::Ended } else { Step::Tracking(generation) };
                    return Poll::Ready(state);
                }
                Step::Tracking(generation) => {
                    if self.subscriber.take_changed() {
                        self.step = Step::Read;
                        return Poll::Ready(KeyState::Changed);
                    }
                    if self.tracking.is_in_use(*generation) {
                        return Poll::Pending;
                    }
                    self.step = Step::Ended;
                }
                Step::Ended => return Poll::Ready(KeyState::Ended),
            }
        }
    }
}

/// Whether other keys can still be read after this failure.
fn is_about_one_key(cause: &Cause) -> bool {
    match cause.detail().and_then(|error| error.split(' ').next()) {
        Some("WRONGTYPE" | "MOVED" | "ASK") => true,
        Some("NOPERM") => cause.detail().is_some_and(command::is_about_key),
        _ => false,
    }
}

impl<R: Connect> Drop for TrackedKey<R> {
    fn drop(&mut self) {
        let now = self.tracking.runtime.now();
        lock(&self.tracking.state).unsubscribe(now, &self.key, &self.subscriber);
    }
}
