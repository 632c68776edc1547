//! Opens a connection to a member, with the DNS look-ups of the driver.

use std::io;
use std::mem::DropGuard;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redlock_driver::{
    CONNECT_TIMEOUT, Cause, CauseKind, Connect as _, ConnectStep, DIAL_TIMEOUT, Problem, Resolved,
    Resolver, happy_eyeballs,
};
use redlock_tokio::Tokio;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::transport::Endpoint;

use super::connection::Connection;
use super::error::connect_cause;
use super::time::{jittered, sleep_while_running};
use crate::tls::Tls;

/// Connects to one member.
pub(super) struct Connector {
    runtime: Tokio,
    endpoint: Endpoint,
    tls: Arc<Tls>,
    resolver: Arc<Resolver>,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    step: Option<ConnectStep>,
    /// The address of the last connection.
    peer: Option<SocketAddr>,
    /// A connection to this member has been open.
    has_connected: bool,
}

impl Connector {
    pub(super) fn new(runtime: Tokio, endpoint: Endpoint, tls: Arc<Tls>) -> Self {
        Self {
            runtime,
            endpoint,
            tls,
            resolver: Arc::default(),
            progress: Mutex::default(),
        }
    }

    /// Makes a connector for another runtime. It shares the answers of DNS, but goes through the
    /// addresses by itself.
    pub(super) fn for_runtime(&self) -> Self {
        Self {
            runtime: self.runtime.clone(),
            endpoint: self.endpoint.clone(),
            tls: Arc::clone(&self.tls),
            resolver: Arc::clone(&self.resolver),
            progress: Mutex::default(),
        }
    }

    /// Returns the name of the member: its host and port.
    pub(super) fn name(&self) -> &str {
        self.endpoint.uri().authority().map_or("", |it| it.as_str())
    }

    /// Returns the step that is under way.
    pub(super) fn step(&self) -> Option<ConnectStep> {
        self.progress().step
    }

    /// Opens a connection. After the TCP handshake, the member has `limit` for its first reply.
    pub(super) async fn connect(&self, limit: Duration) -> Result<Connection, Cause> {
        let (stream, dns_failure) = self.connect_tcp().await?;
        let endpoint = self.tls.apply(self.name(), self.endpoint.clone()).await?;

        // A fleet that starts at once makes handshakes slow, and has no lease to lose.
        let may_redial = self.progress().has_connected;
        let redial = self.redial(endpoint.clone());
        let open = Connection::open(&self.runtime, self.name(), endpoint, stream, dns_failure);
        let connection = tokio::select! {
            biased;
            opened = open => opened.map_err(|cause| self.explain_close(cause))?,
            connection = redial, if may_redial => connection,
            () = sleep_while_running(limit) => return Err(Problem::NoReply.cause()),
        };

        self.progress().has_connected = true;
        Ok(connection)
    }

    /// Adds the step and the likely reasons, if a member with TLS has closed the connection before
    /// its first reply.
    ///
    /// In TLS 1.3 the member refuses a client after the handshake has ended for that client. If a
    /// write fails first, the alert with the reason is never read.
    fn explain_close(&self, cause: Cause) -> Cause {
        let has_tls = self.endpoint.uri().scheme_str() == Some("https");
        let is_closed = cause.kind() == CauseKind::Disconnected
            && matches!(cause.problem(), Problem::Reset | Problem::Other);
        // A member that has accepted this client before is more likely to be restarting.
        let was_accepted = self.progress().has_connected;
        if !has_tls || !is_closed || was_accepted {
            return cause;
        }

        cause.with_step(Some(ConnectStep::Tls)).and(
            " (the member may require a valid client certificate, or a proxy may have no backend)",
        )
    }

    /// Tries one connection after the other, beside a handshake that gets no reply.
    ///
    /// A slow member needs all the time of that handshake. But a balancer may have passed it to a
    /// frozen member, and held leases would end meanwhile.
    async fn redial(&self, endpoint: Endpoint) -> Connection {
        let pause = || sleep_while_running(jittered(REDIAL_INTERVAL));
        pause().await;

        loop {
            let endpoint = endpoint.clone();
            let open = async {
                let (stream, dns_failure) = self.connect_tcp().await?;
                Connection::open(&self.runtime, self.name(), endpoint, stream, dns_failure).await
            };
            tokio::select! {
                biased;
                Ok(connection) = open => return connection,
                () = pause() => {}
            }
        }
    }

    /// Looks up the host, and connects to one of its addresses. If these are from an earlier
    /// look-up, also returns why. Notes each step, for the errors of requests that time out.
    async fn connect_tcp(&self) -> Result<(TcpStream, Option<Cause>), Cause> {
        // A dial may be given up in any step.
        let _end_step = DropGuard::new((), |()| self.progress().step = None);
        let late = |_| Problem::NoConnection.cause().waiting_for(self.step());

        self.progress().step = Some(ConnectStep::LookUp);
        let resolved = timeout(DIAL_TIMEOUT, self.resolve())
            .await
            .map_err(late)??;

        // One name may stand for all members, and a member that gives no replies still accepts
        // connections. So the address of the last connection comes last.
        let mut addresses = resolved.addresses;
        let last = self.progress().peer;
        if let Some(index) = addresses.iter().position(|it| Some(*it) == last) {
            addresses.rotate_left(index + 1);
        }

        self.progress().step = Some(ConnectStep::Tcp);
        let attempts = happy_eyeballs(&self.runtime, addresses.into_iter().map(TcpStream::connect));
        // The system repeats a lost packet ever more rarely. With a timeout, a new attempt finds a
        // member that is back sooner.
        let stream = timeout(CONNECT_TIMEOUT, attempts).await.map_err(late)?;
        let stream = stream.map_err(|error| connect_cause(&error))?;

        stream
            .set_nodelay(true)
            .map_err(|error| connect_cause(&error))?;
        self.progress().peer = stream.peer_addr().ok();
        Ok((stream, resolved.failure))
    }

    async fn resolve(&self) -> Result<Resolved, Cause> {
        let uri = self.endpoint.uri();
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        // `EtcdNode` refuses a URL without a port.
        let port = uri.port_u16().unwrap_or(0);
        let Some(look_up) = self.runtime.look_up_host(host) else {
            return Err(connect_cause(&io::Error::from(io::ErrorKind::Unsupported)));
        };

        // If DNS fails or is slow, the addresses of the last look-up are used.
        let may_fall_back = true;
        self.resolver
            .resolve(&self.runtime, (host, port), look_up, may_fall_back)
            .await
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How long a handshake may be silent before a further one begins.
const REDIAL_INTERVAL: Duration = Duration::from_secs(3);
