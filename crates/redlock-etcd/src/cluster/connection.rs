//! One connection to a member: to which cluster it leads, and whether it gives replies.

use std::future::{Ready, ready};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use redlock_driver::{Cause, Instant, Runtime as _};
use redlock_tokio::Tokio;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tonic::transport::{Channel, Endpoint};

use super::error::{TryError, connect_cause};
use super::executor::Executor;
use super::schedule::RETRY_INTERVAL;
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
    silence: Mutex<Silence>,
}

/// For how long requests have waited in vain since the last usable reply. Idle time does not count.
#[derive(Default)]
struct Silence {
    total: Duration,
    /// Requests overlap, and each moment counts once.
    counted_until: Instant,
    has_had_reply: bool,
}

/// A request in flight. When it is dropped, the time since the last usable reply counts as silence.
struct Waiting<'a> {
    connection: &'a Connection,
    sent_at: Instant,
}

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
            .map_err(|error| connect_cause(&error))?;

        let cluster_id = match api::cluster_id(&channel).await.map_err(TryError::from) {
            Ok(id) => id,
            Err(error) if error.is_reply() => None,
            Err(error) => return Err(error.into_cause()),
        };

        Ok(Self {
            runtime: runtime.clone(),
            member: member.to_owned(),
            channel,
            opened_at: runtime.now(),
            cluster_id,
            dns_failure,
            is_retired,
            silence: Mutex::default(),
        })
    }

    /// Sends a request, and returns the reply.
    pub(super) async fn call<C: Call>(
        &self,
        request: C,
        token: AuthToken,
    ) -> Result<C::Reply, TryError> {
        let waiting = Waiting {
            connection: self,
            sent_at: self.runtime.now(),
        };
        let reply = api::call(self.channel.clone(), request, token).await;
        let reply = reply.map_err(TryError::from);

        let now = self.runtime.now();
        match &reply {
            // A member that is cut off refuses at once, so the pause until the next try counts too.
            Err(error) if !error.is_final() && !error.says("too many requests") => {
                self.lock()
                    .add(waiting.sent_at, now.saturating_add(RETRY_INTERVAL));
            }
            // A member whose database is blocked still passes keep-alives on to the leader.
            _ if C::IS_STREAM => self.lock().skip_until(now),
            _ => self.lock().on_reply(now),
        }
        reply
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

    /// Returns for how long requests have waited in vain since the last usable reply.
    pub(super) fn silence(&self) -> Duration {
        self.lock().total
    }

    /// Whether a request has got a usable reply since the last [`reset`](Self::reset).
    pub(super) fn has_had_reply(&self) -> bool {
        self.lock().has_had_reply
    }

    /// Forgets the replies and the silence so far.
    pub(super) fn reset(&self) {
        *self.lock() = Silence {
            counted_until: self.runtime.now(),
            ..Silence::default()
        };
    }

    fn lock(&self) -> MutexGuard<'_, Silence> {
        self.silence.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Silence {
    fn add(&mut self, from: Instant, until: Instant) {
        self.total += until.saturating_since(from.max(self.counted_until));
        self.skip_until(until);
    }

    fn skip_until(&mut self, until: Instant) {
        self.counted_until = self.counted_until.max(until);
    }

    fn on_reply(&mut self, now: Instant) {
        *self = Self {
            total: Duration::ZERO,
            counted_until: now,
            has_had_reply: true,
        };
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let now = self.connection.runtime.now();
        self.connection.lock().add(self.sent_at, now);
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

/// How often a connection with requests in flight is tested, and how long the reply may take.
/// Without that, a watch at a member whose machine has disappeared ends after many minutes only.
/// etcd closes connections that are tested every 5 s or more often.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
