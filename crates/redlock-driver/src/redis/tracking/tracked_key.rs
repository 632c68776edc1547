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
/// A server reports a change only to clients that have read the key after the change before. So the
/// key is read once after each change.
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
    Reading {
        generation: u64,
        reply: BoxFuture<'static, Result<Value, Cause>>,
    },
    /// The server reports the next change on the connection of this generation.
    Tracking {
        generation: u64,
        /// Runs [`KeyReader::touch_at_expiry`] while the key exists and may expire.
        expiry: Option<BoxFuture<'static, Result<(), Cause>>>,
    },
    /// The slot of the key is being moved. The key is read again after this pause, unless the move
    /// has ended.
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
    /// Sends the `GET` of the key.
    fn start_read(&mut self, connection: R::Connection, generation: u64) {
        // The reply will include all changes that have been reported so far.
        self.subscriber.take_changed();

        let reply = self.reader(connection).send("GET").boxed();
        self.step = WatchStep::Reading { generation, reply };
    }

    /// Takes the reply to the `GET`, and enters the next step. Returns the state of the key, or
    /// `None` if it is read again after a pause.
    fn on_read(&mut self, generation: u64, reply: Result<Value, Cause>) -> Option<KeyState> {
        // The slot of the key is moving. The first read is repeated after a pause. A later one ends
        // the watch below, so that its caller tries to acquire, and follows the redirect with that.
        let is_redirect = |cause: &Cause| matches!(cause.code(), Some("ASK" | "MOVED"));
        if !self.has_read && reply.as_ref().is_err_and(is_redirect) {
            let runtime = self.tracking.runtime.clone();
            let pause = async move { timeout::sleep(&runtime, READ_INTERVAL).await };
            self.step = WatchStep::Redirected(pause.boxed());
            return None;
        }
        self.has_read = true;

        let state = match key_state(reply) {
            Ok(state) => state,
            Err(cause) => {
                self.fail(generation, &cause);
                return Some(KeyState::Ended);
            }
        };

        // A server may report an expiry late unless the key is touched.
        let expiry = match (state, self.tracking.connection()) {
            (KeyState::Held(_), Some(connection)) => {
                Some(self.reader(connection).touch_at_expiry().boxed())
            }
            _ => None,
        };
        self.step = WatchStep::Tracking { generation, expiry };
        Some(state)
    }

    /// Ends this watch after a command has failed, and the connection too if other keys would fail
    /// as well.
    fn fail(&mut self, generation: u64, cause: &Cause) {
        if !is_about_one_key(cause) {
            self.tracking.on_disconnect(generation, cause);
        }
        self.step = WatchStep::Ended;
    }

    fn reader(&self, connection: R::Connection) -> KeyReader<R> {
        KeyReader {
            runtime: self.tracking.runtime.clone(),
            // Callers still ask now and then while a read waits for its reply. So a slow server
            // need not cost a connection.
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
    /// A server reports an expired key when it removes it. Among many keys that can take minutes,
    /// unless a command touches the key.
    async fn touch_at_expiry(self) -> Result<(), Cause> {
        let mut command = "PTTL";
        let mut pause = READ_INTERVAL;

        loop {
            timeout::sleep(&self.runtime, pause).await;
            pause = match self.clone().send(command).await {
                // A key expires only after its last millisecond has passed.
                Ok(Value::Int(left @ 0..)) => Duration::from_millis(left.unsigned_abs() + 1),
                // The key has no expiry.
                Ok(Value::Int(-1)) => return Ok(()),
                // The key is gone, and the server reports that.
                Ok(Value::Int(_)) => return pending().await,
                // This is the reply to `GET`.
                Ok(_) => READ_INTERVAL,
                // Without `PTTL`, the key is read again and again.
                Err(cause) if command == "PTTL" && is_command_refused(&cause) => {
                    command = "GET";
                    Duration::ZERO
                }
                Err(cause) => return Err(cause),
            };
        }
    }
}

/// How long a key stays unchanged before its expiry is looked up: most leases end sooner, and cost
/// no command for that. It is also the time between two reads where the server cannot report.
const READ_INTERVAL: Duration = Duration::from_millis(200);

impl<R: Connect> KeyWatch for TrackedKey<R> {
    fn never_expires(&self) -> bool {
        self.never_expires
    }

    /// Goes through the [steps](WatchStep) until one has a state to report, or has to wait.
    fn poll_state(&mut self, cx: &mut Context<'_>) -> Poll<KeyState> {
        // The waker is registered before the state is read, so that no change is missed.
        self.subscriber.register(cx.waker());

        loop {
            match &mut self.step {
                WatchStep::Read => match self.tracking.get_or_connect() {
                    Lookup::Found {
                        connection,
                        generation,
                    } => self.start_read(connection, generation),
                    Lookup::Pending => return Poll::Pending,
                    Lookup::Unavailable => self.step = WatchStep::Ended,
                },
                WatchStep::Reading { generation, reply } => {
                    let generation = *generation;
                    let Poll::Ready(reply) = reply.poll_unpin(cx) else {
                        // After the first read, the caller may rely on this watch and not poll. So
                        // it must not wait for a frozen primary that has been replaced.
                        let is_replaced =
                            !self.tracking.is_in_use(generation) || self.subscriber.has_moved();
                        if self.has_read && is_replaced {
                            self.step = WatchStep::Ended;
                            continue;
                        }
                        return Poll::Pending;
                    };

                    if let Some(state) = self.on_read(generation, reply) {
                        return Poll::Ready(state);
                    }
                }
                WatchStep::Tracking { generation, expiry } => {
                    let generation = *generation;
                    if self.subscriber.take_changed() {
                        self.step = WatchStep::Read;
                        self.never_expires = false;
                        return Poll::Ready(KeyState::Changed);
                    }

                    // Without its connection or its slot, the server reports no further change.
                    if !self.tracking.is_in_use(generation) || self.subscriber.has_moved() {
                        self.step = WatchStep::Ended;
                        continue;
                    }

                    let Some(touch) = expiry else {
                        return Poll::Pending;
                    };
                    match ready!(touch.poll_unpin(cx)) {
                        // The key has no expiry, so only a change can end the wait.
                        Ok(()) => {
                            *expiry = None;
                            self.never_expires = true;
                            return Poll::Pending;
                        }
                        Err(cause) => self.fail(generation, &cause),
                    }
                }
                // `Changed` makes the caller ask at once, and so reach the new primary.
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

/// Returns what the reply to `GET` says about a key.
fn key_state(reply: Result<Value, Cause>) -> Result<KeyState, Cause> {
    match reply {
        Ok(Value::Nil) => Ok(KeyState::Free),
        Ok(Value::BulkString(value)) => Ok(KeyState::Held(ValueDigest::of(&value))),
        Ok(_) => Err(Cause::new(CauseKind::UnexpectedReply)),
        // A key of another type excludes leases as any key does.
        Err(cause) if cause.code() == Some("WRONGTYPE") => Ok(KeyState::Held(ValueDigest::of(&[]))),
        Err(cause) => Err(cause),
    }
}

/// Returns whether the user may not send a command, or the server does not have it.
fn is_command_refused(cause: &Cause) -> bool {
    cause.problem().is_forbidden() || cause.code() == Some("ERR")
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
