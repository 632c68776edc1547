//! Watches one key.

use std::future::pending;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use redis::{Value, cmd};
use redlock_core::{Cause, CauseKind, ErrorClass, Problem};

use super::state::Subscriber;
use super::{Lookup, TrackingConnection};
use crate::redis::codec;
use crate::redis::connect::backoff;
use crate::redis::socket::{Connect, Connection as _};
use crate::request::{KeyState, KeyWatch, ValueDigest};
use crate::runtime::{lock, timeout};

/// Reads a key, and is notified when it changes.
///
/// A server reports a change only to clients that have read the key after the change before. So the key is read once
/// after each change.
pub(super) struct TrackedKey<R: Connect> {
    tracking: Arc<TrackingConnection<R>>,
    key: Arc<str>,
    subscriber: Arc<Subscriber>,
    step: WatchStep,
    has_read: bool,
    never_expires: bool,
}

enum WatchStep {
    /// Read the key as soon as there is a connection.
    Read,
    /// The reply on the connection of this generation is on its way.
    Reading(u64, BoxFuture<'static, Result<Value, Cause>>),
    /// The server reports the next change on the connection of this generation. If the key exists, the future makes the
    /// server notice its expiry, and resolves if it has none or the connection fails.
    Tracking(u64, Option<BoxFuture<'static, Result<(), Cause>>>),
    /// The slot of the key is being moved. The key is read again after this pause, unless the move has ended.
    Redirected(BoxFuture<'static, ()>),
    Ended,
}

impl<R: Connect> TrackingConnection<R> {
    /// Watches a key; `None` if there are too many watches, or there will be no connection soon.
    pub(crate) fn watch(
        self: &Arc<Self>,
        key: &Arc<str>,
    ) -> Option<impl KeyWatch + 'static + use<R>> {
        let now = self.runtime.now();
        let subscriber = lock(&self.state).subscribe(now, key)?;
        Some(TrackedKey {
            tracking: Arc::clone(self),
            key: Arc::clone(key),
            subscriber,
            step: WatchStep::Read,
            has_read: false,
            never_expires: false,
        })
    }
}

impl<R: Connect> TrackedKey<R> {
    fn reader(&self, connection: R::Connection) -> KeyReader<R> {
        KeyReader {
            runtime: self.tracking.runtime.clone(),
            // Until a read has its reply, callers ask after each `retry_delay`. So a slow server need not cost a connection.
            timeout: backoff::BACKGROUND.max(*lock(&self.tracking.timeout)),
            connection,
            key: Arc::clone(&self.key),
        }
    }
}

/// Sends commands about the key on the tracking connection.
#[derive(Clone)]
struct KeyReader<R: Connect> {
    runtime: R,
    timeout: Duration,
    connection: R::Connection,
    key: Arc<str>,
}

impl<R: Connect> KeyReader<R> {
    async fn send(self, name: &'static str) -> Result<Value, Cause> {
        let deadline = self.runtime.now().saturating_add(self.timeout);
        let reply = self.connection.call(cmd(name).arg(&*self.key).to_owned());
        let reply = timeout::timeout_at(&self.runtime, deadline, reply).await;
        let reply = reply.ok_or_else(|| Cause::new(CauseKind::Timeout))?;
        reply
            .and_then(Value::extract_error)
            .map_err(|error| codec::connect_cause(&error, None))
    }

    /// Touches the key when it expires, and resolves only if that fails or the key has no expiry.
    ///
    /// A server reports an expired key when it removes it. Among many keys that can take minutes, unless a command
    /// touches the key.
    async fn expire(self) -> Result<(), Cause> {
        let (mut name, mut pause) = ("PTTL", PAUSE);
        loop {
            timeout::sleep(&self.runtime, pause).await;
            pause = match self.clone().send(name).await {
                Ok(Value::Int(left @ 0..)) => Duration::from_millis(left.unsigned_abs() + 1),
                Ok(Value::Int(-1)) => return Ok(()),
                Ok(Value::Int(_)) => return pending().await,
                Ok(_) => PAUSE,
                // The user has no permission for `PTTL`, so the key is read again and again.
                Err(cause)
                    if name == "PTTL"
                        && (cause.problem().is_forbidden() || cause.code() == Some("ERR")) =>
                {
                    name = "GET";
                    Duration::ZERO
                }
                Err(cause) => return Err(cause),
            };
        }
    }
}

/// How long a key stays unchanged before its expiry is looked up: most leases end sooner, and cost no command for that.
/// It is also the time between two reads where the server cannot report.
const PAUSE: Duration = Duration::from_millis(200);

impl<R: Connect> KeyWatch for TrackedKey<R> {
    fn never_expires(&self) -> bool {
        self.never_expires
    }

    fn poll_state(&mut self, cx: &mut Context<'_>) -> Poll<KeyState> {
        // The waker is registered before the state is read, so that no change is missed.
        self.subscriber.waker.register(cx.waker());
        loop {
            match &mut self.step {
                WatchStep::Read => match self.tracking.look_up() {
                    Lookup::Found(connection, generation) => {
                        self.subscriber.take_changed();
                        self.step = WatchStep::Reading(
                            generation,
                            self.reader(connection).send("GET").boxed(),
                        );
                    }
                    Lookup::Pending => return Poll::Pending,
                    Lookup::Unavailable => self.step = WatchStep::Ended,
                },
                WatchStep::Reading(generation, reply) => {
                    let generation = *generation;
                    let Poll::Ready(reply) = reply.poll_unpin(cx) else {
                        return Poll::Pending;
                    };
                    let state = match reply {
                        Ok(Value::Nil) => Ok(KeyState::Free),
                        Ok(Value::BulkString(value)) => Ok(KeyState::Held(ValueDigest::of(&value))),
                        Ok(_) => Err(Cause::new(CauseKind::UnexpectedReply)),
                        // A key of another type excludes leases as any key does.
                        Err(cause) if cause.code() == Some("WRONGTYPE") => {
                            Ok(KeyState::Held(ValueDigest::of(&[])))
                        }
                        // After the first read, the end of the watch makes its caller ask and follow the redirect.
                        Err(cause)
                            if !self.has_read && matches!(cause.code(), Some("ASK" | "MOVED")) =>
                        {
                            let runtime = self.tracking.runtime.clone();
                            self.step = WatchStep::Redirected(
                                async move { timeout::sleep(&runtime, PAUSE).await }.boxed(),
                            );
                            continue;
                        }
                        Err(cause) => Err(cause),
                    };
                    self.has_read = true;
                    let state = state.unwrap_or_else(|cause| {
                        if !is_about_one_key(&cause) {
                            self.tracking.on_disconnect(generation, &cause);
                        }
                        KeyState::Ended
                    });
                    self.step = match (state, self.tracking.connection()) {
                        (KeyState::Ended, _) => WatchStep::Ended,
                        (KeyState::Held(_), Some(connection)) => WatchStep::Tracking(
                            generation,
                            Some(self.reader(connection).expire().boxed()),
                        ),
                        _ => WatchStep::Tracking(generation, None),
                    };
                    return Poll::Ready(state);
                }
                WatchStep::Tracking(generation, expiry) => {
                    if self.subscriber.take_changed() {
                        (self.step, self.never_expires) = (WatchStep::Read, false);
                        return Poll::Ready(KeyState::Changed);
                    }
                    if self.tracking.is_in_use(*generation) && !self.subscriber.has_moved() {
                        let Some(lookup) = expiry else {
                            return Poll::Pending;
                        };
                        let Err(cause) = ready!(lookup.poll_unpin(cx)) else {
                            (*expiry, self.never_expires) = (None, true);
                            return Poll::Pending;
                        };
                        if !is_about_one_key(&cause) {
                            self.tracking.on_disconnect(*generation, &cause);
                        }
                    }
                    self.step = WatchStep::Ended;
                }
                WatchStep::Redirected(_) if self.subscriber.has_moved() => {
                    self.step = WatchStep::Ended;
                    return Poll::Ready(KeyState::Changed);
                }
                WatchStep::Redirected(pause) => {
                    ready!(pause.poll_unpin(cx));
                    self.step = WatchStep::Read;
                }
                WatchStep::Ended => return Poll::Ready(KeyState::Ended),
            }
        }
    }
}

/// Whether other keys can still be read after this failure.
fn is_about_one_key(cause: &Cause) -> bool {
    cause.problem() == Problem::ForbiddenKey
        || matches!(
            cause.code().map(ErrorClass::of),
            Some(ErrorClass::WrongKey | ErrorClass::Redirect)
        )
}

impl<R: Connect> Drop for TrackedKey<R> {
    fn drop(&mut self) {
        let now = self.tracking.runtime.now();
        lock(&self.tracking.state).unsubscribe(now, &self.key, &self.subscriber);
    }
}
