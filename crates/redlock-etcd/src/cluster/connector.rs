//! Opens the TCP connection to a member, with the DNS look-ups of the driver.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use redlock_driver::{
    CONNECT_TIMEOUT, Cause, Connect as _, ConnectStep, Resolver, happy_eyeballs, io_error_with,
};
use redlock_tokio::Tokio;
use tokio::net::TcpStream;

/// Connects to one member. Clones share their state.
#[derive(Clone)]
pub(super) struct Connector {
    runtime: Tokio,
    resolver: Arc<Resolver>,
    step: Arc<Mutex<Option<ConnectStep>>>,
    dns_failure: Arc<Mutex<Option<Cause>>>,
}

/// A new connection.
struct Connected {
    stream: TcpStream,
    /// Why DNS gave no answer, if the addresses are those of an earlier look-up.
    dns_failure: Option<Cause>,
}

impl Connector {
    pub(super) fn new(runtime: Tokio) -> Self {
        Self {
            runtime,
            resolver: Arc::default(),
            step: Arc::default(),
            dns_failure: Arc::default(),
        }
    }

    /// Returns the step that is under way.
    pub(super) fn step(&self) -> Option<ConnectStep> {
        *self.step.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns why DNS gave no answer, if the last connection went to the addresses of an earlier
    /// one.
    pub(super) fn dns_failure(&self) -> Option<Cause> {
        self.dns_failure
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn set_step(&self, step: Option<ConnectStep>) {
        *self.step.lock().unwrap_or_else(PoisonError::into_inner) = step;
    }

    fn set_dns_failure(&self, failure: Option<Cause>) {
        *self
            .dns_failure
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = failure;
    }

    /// Looks up the host, and connects to one of its addresses. Notes each step, for the errors of
    /// requests that time out meanwhile.
    async fn connect(&self, uri: &Uri) -> io::Result<Connected> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let look_up = self
            .runtime
            .look_up_host(host)
            .ok_or(io::ErrorKind::Unsupported)?;

        self.set_step(Some(ConnectStep::LookUp));
        // If DNS fails or is slow, the addresses of the last look-up are used.
        let may_fall_back = true;
        let resolved = self.resolver.resolve(
            &self.runtime,
            // `EtcdNode` refuses a URL without a port.
            (host, uri.port_u16().unwrap_or(0)),
            look_up,
            may_fall_back,
        );
        let resolved = resolved.await.map_err(io_error_with)?;

        self.set_step(Some(ConnectStep::Tcp));
        let attempts = happy_eyeballs(
            &self.runtime,
            resolved.addresses.into_iter().map(TcpStream::connect),
        );
        let late = |_| {
            io::Error::other(format!(
                "no connection in time: waiting for {}",
                ConnectStep::Tcp
            ))
        };
        // The system repeats a lost packet ever more rarely. With a timeout, a new attempt finds a
        // member that is back sooner.
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, attempts)
            .await
            .map_err(late)??;
        stream.set_nodelay(true)?;

        Ok(Connected {
            stream,
            dns_failure: resolved.failure,
        })
    }
}

impl tower_service::Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Connects, and remembers whether DNS has answered for that connection.
    fn call(&mut self, uri: Uri) -> Self::Future {
        let this = self.clone();
        Box::pin(async move {
            let connected = this.connect(&uri).await;
            this.set_step(None);

            match connected {
                Ok(connected) => {
                    this.set_dns_failure(connected.dns_failure);
                    Ok(TokioIo::new(connected.stream))
                }
                Err(error) => {
                    this.set_dns_failure(None);
                    Err(error)
                }
            }
        })
    }
}
