//! One connection to a member: to which cluster it leads, and whether it gives replies.

use std::future::{Ready, ready};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Uri;
use hyper::rt::Executor as _;
use hyper_util::rt::TokioIo;
use redlock_driver::{Cause, Instant, Runtime as _};
use redlock_tokio::Tokio;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use super::deadline::Deadline;
use super::error::{TryError, connect_cause, handshake_cause};
use super::executor::Executor;
use super::schedule::RETRY_INTERVAL;
use super::time::TICK;
use crate::api::{self, AuthToken, Call, ClusterId, Watch};

/// A connection on which the member has replied. It is closed when it is dropped, and its last
/// request has ended.
pub(super) struct Connection {
    runtime: Tokio,
    member: String,
    channel: Channel,
    opened_at: Instant,
    cluster_id: Option<ClusterId>,
    dns_failure: Option<Cause>,
    is_retired: Arc<AtomicBool>,
    silence: Arc<Mutex<Silence>>,
}

/// The best usable reply that a connection has had.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Replied {
    #[default]
    Never,
    /// It took [`MAX_SILENCE`] or longer.
    Late,
    InTime,
}

/// For how long requests have waited in vain since the last usable reply. The time does not count
/// while the connection is idle, or the runtime is blocked.
#[derive(Default)]
struct Silence {
    total: Duration,
    /// Requests overlap, and each moment counts once.
    counted_until: Instant,
    /// One of these requests has failed, was given up, or is overdue.
    has_missed_reply: bool,
    replied: Replied,
    late_reply: Option<LateReply>,
}

/// The reply to a request that was given up. A task waits for it until this is dropped.
struct LateReply {
    dropped: watch::Sender<()>,
    is_ordered: bool,
}

/// A request in flight. Dropping it before its reply gives it up.
struct Waiting<'a, C: Call> {
    connection: &'a Connection,
    sent_at: Instant,
    /// `None` after the reply.
    reply: Option<ReplyFuture<C>>,
}

type ReplyFuture<C> = BoxFuture<'static, Result<<C as Call>::Reply, Status>>;

/// Gives tonic one socket. With a second one, a channel would connect again by itself: with old
/// certificates, and possibly to another cluster.
struct SingleSocket {
    stream: Option<TcpStream>,
    is_retired: Arc<AtomicBool>,
}

impl Connection {
    /// Does the handshakes on a socket, and asks the member for its cluster.
    pub(super) async fn open(
        runtime: &Tokio,
        member: &str,
        endpoint: Endpoint,
        stream: TcpStream,
        dns_failure: Option<Cause>,
    ) -> Result<Self, Cause> {
        let is_retired = Arc::default();
        let socket = SingleSocket {
            stream: Some(stream),
            is_retired: Arc::clone(&is_retired),
        };
        let channel = endpoint
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_INTERVAL)
            .executor(Executor(Handle::current()))
            .connect_with_connector(socket)
            .await
            .map_err(|error| handshake_cause(connect_cause(&error)))?;

        let cluster_id = match api::cluster_id(&channel).await.map_err(TryError::from) {
            Ok(id) => id,
            Err(error) if error.is_reply() => None,
            Err(error) => return Err(handshake_cause(error.into_cause())),
        };

        Ok(Self {
            runtime: runtime.clone(),
            member: member.to_owned(),
            channel,
            opened_at: runtime.now(),
            cluster_id,
            dns_failure,
            is_retired,
            silence: Arc::default(),
        })
    }

    /// Sends a request, and returns the reply. Once it is overdue, its silence can get the
    /// connection replaced.
    pub(super) async fn call<C: Call>(
        &self,
        request: C,
        token: AuthToken,
        deadline: Option<Deadline>,
    ) -> Result<C::Reply, TryError> {
        let due = deadline.map(|deadline| deadline.due);
        let is_given_up_when_due = deadline.is_some_and(|it| it.due == it.end);
        if C::IS_ORDERED && is_given_up_when_due {
            self.wait_for_earlier_read(due).await;
        }

        let sent_at = self.runtime.now();
        let mut waiting = Waiting::<C> {
            connection: self,
            sent_at,
            reply: None,
        };
        let call = Box::pin(api::call(self.channel.clone(), request, token));
        let reply = tokio::select! {
            biased;
            reply = waiting.reply.insert(call) => reply.map_err(TryError::from),
            never = self.count_silence(sent_at, due) => never,
        };
        waiting.reply = None;

        let now = self.runtime.now();
        let mut silence = self.lock();
        if !is_usable(&reply) {
            // A member that is cut off refuses at once, so the pause until the next try counts too.
            silence.add_tick(sent_at, now.saturating_add(RETRY_INTERVAL));
            silence.has_missed_reply = true;
        } else if !C::IS_STREAM {
            // A member whose database is blocked still passes keep-alives on to the leader.
            silence.on_reply(sent_at, now);
        }
        reply
    }

    /// Waits while the member has a read that was given up. A further one would get its reply no
    /// sooner, and add to the member's backlog.
    async fn wait_for_earlier_read(&self, due: Option<Instant>) {
        let mut dropped = match &self.lock().late_reply {
            Some(late) if late.is_ordered => late.dropped.subscribe(),
            _ => return,
        };

        let since = self.runtime.now();
        tokio::select! {
            _ = timeout(MAX_WAIT_FOR_READ, dropped.changed()) => {}
            never = self.count_silence(since, due) => never,
        }
    }

    /// Adds to the silence for as long as a request waits.
    async fn count_silence(&self, sent_at: Instant, due: Option<Instant>) -> ! {
        let mut now = sent_at;

        loop {
            let tick = now.saturating_add(TICK);
            let wake_at = match due {
                Some(due) if due > now => due.min(tick),
                _ => tick,
            };
            self.runtime.sleep_until(wake_at).await;

            now = self.runtime.now();
            let mut silence = self.lock();
            silence.add_tick(sent_at, now);
            silence.has_missed_reply |= due.is_some_and(|due| now >= due);
        }
    }

    /// Lets a task wait for the reply to a request that was given up, unless one does so already.
    /// Without that, a member whose replies are all late would look dead.
    fn await_late_reply<C: Call>(&self, reply: ReplyFuture<C>, sent_at: Instant) {
        let Ok(handle) = Handle::try_current() else {
            return;
        };
        let Some(mut dropped) = self.lock().begin_late_reply(C::IS_ORDERED) else {
            return;
        };

        let runtime = self.runtime.clone();
        let silence = Arc::downgrade(&self.silence);
        Executor(handle).execute(Box::pin(async move {
            let reply = tokio::select! {
                reply = reply => reply.map_err(TryError::from),
                _ = dropped.changed() => return,
            };
            let Some(silence) = silence.upgrade() else {
                return;
            };

            let mut silence = silence.lock().unwrap_or_else(PoisonError::into_inner);
            silence.late_reply = None;
            if is_usable(&reply) {
                silence.on_reply(sent_at, runtime.now());
            }
        }));
    }

    pub(super) async fn watch(&self, key: Vec<u8>, token: AuthToken) -> Result<Watch, TryError> {
        Ok(api::watch(self.channel.clone(), key, token).await?)
    }

    /// Returns the name of the member.
    pub(super) fn member(&self) -> &str {
        &self.member
    }

    /// Returns the cluster of the member. A proxy or a learner may not tell it.
    pub(super) const fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    /// Returns why DNS gave no answer, if the connection goes to an address of an earlier look-up.
    pub(super) const fn dns_failure(&self) -> Option<&Cause> {
        self.dns_failure.as_ref()
    }

    pub(super) fn age(&self) -> Duration {
        self.runtime.now().saturating_since(self.opened_at)
    }

    /// Lets further requests use a new connection.
    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    /// Whether it was retired, or a request has found it closed.
    pub(super) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    /// Whether requests have waited for this long since the last usable reply, and one of them has
    /// missed its reply.
    pub(super) fn is_silent_for(&self, time: Duration) -> bool {
        let silence = self.lock();
        silence.has_missed_reply && silence.total >= time
    }

    /// Returns the best reply since the last [`reset`](Self::reset).
    pub(super) fn replied(&self) -> Replied {
        self.lock().replied
    }

    /// Forgets the replies and the silence so far.
    pub(super) fn reset(&self) {
        let mut silence = self.lock();
        *silence = Silence {
            counted_until: self.runtime.now(),
            late_reply: silence.late_reply.take(),
            ..Silence::default()
        };
    }

    fn lock(&self) -> MutexGuard<'_, Silence> {
        self.silence.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Silence {
    /// Counts the time that a request has waited until then, but one [`TICK`] at most.
    fn add_tick(&mut self, sent_at: Instant, until: Instant) {
        let uncounted = until.saturating_since(sent_at.max(self.counted_until));
        self.total += uncounted.min(TICK);
        self.counted_until = self.counted_until.max(until);
    }

    /// Returns a channel that is closed by the next usable reply, or with the connection. `None` if
    /// a task has one already. A read takes the place of a write, which an election may have lost.
    fn begin_late_reply(&mut self, is_ordered: bool) -> Option<watch::Receiver<()>> {
        if let Some(earlier) = &self.late_reply
            && (earlier.is_ordered || !is_ordered)
        {
            return None;
        }

        let (dropped, receiver) = watch::channel(());
        self.late_reply = Some(LateReply {
            dropped,
            is_ordered,
        });
        Some(receiver)
    }

    fn on_reply(&mut self, sent_at: Instant, now: Instant) {
        let replied = if now.saturating_since(sent_at) < MAX_SILENCE {
            Replied::InTime
        } else {
            Replied::Late
        };

        *self = Self {
            counted_until: now,
            replied: replied.max(self.replied),
            ..Self::default()
        };
    }
}

impl<C: Call> Drop for Waiting<'_, C> {
    fn drop(&mut self) {
        let Some(reply) = self.reply.take() else {
            return;
        };

        let mut silence = self.connection.lock();
        silence.add_tick(self.sent_at, self.connection.runtime.now());
        silence.has_missed_reply = true;
        drop(silence);

        if !C::IS_STREAM {
            self.connection.await_late_reply::<C>(reply, self.sent_at);
        }
    }
}

/// Whether a reply shows that another connection would do no better.
fn is_usable<T>(reply: &Result<T, TryError>) -> bool {
    match reply {
        Ok(_) => true,
        Err(error) => error.is_final() || error.is_overload(),
    }
}

impl tower_service::Service<Uri> for SingleSocket {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let Some(stream) = self.stream.take() else {
            self.is_retired.store(true, Ordering::Relaxed);
            return ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        ready(Ok(TokioIo::new(stream)))
    }
}

/// After how much silence a connection is first replaced. One call with the default timeout takes
/// longer, so the next call gets a new connection.
pub(super) const MAX_SILENCE: Duration = Duration::from_millis(1_500);

/// How long a read waits for an earlier one. Behind a proxy, that one may be at another member.
const MAX_WAIT_FOR_READ: Duration = Duration::from_secs(2);

/// How often a connection with requests in flight is tested, and how long the reply may take.
/// Without that, a watch at a member whose machine has disappeared ends after many minutes only.
/// etcd closes connections that are tested every 5 s or more often.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
