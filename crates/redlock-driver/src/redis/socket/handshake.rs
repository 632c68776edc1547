//! Makes a connection from a stream of the runtime.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::io::tcp::socket2::SockRef;
use redis::{Client, RedisError, RedisResult};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::multiplexed::{dial_settings, without_names};
use super::pushes::PushSender;
use super::stream::StreamConnection;
use crate::redis::codec::MAX_CLIENTS;
use crate::runtime::{Runtime, fork, lock, timeout};

/// Does the handshake for `client` on `stream`, and returns the connection.
///
/// The `redis` crate does the handshake: it knows about users, databases and protocols. It has the
/// stream only for that time. If the client sets none of these, nothing is sent, because some
/// proxies close a connection at `HELLO` or `CLIENT`. A server that accepts connections but does
/// not reply is then noticed at the first command.
///
/// # Errors
/// The error of the server or the stream.
pub async fn handshake<S, R, W>(
    client: &Client,
    stream: S,
    split: impl FnOnce(S) -> (R, W),
) -> RedisResult<StreamConnection>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    R: AsyncRead + Send + Unpin + 'static,
    W: AsyncWrite + Send + Unpin + 'static,
{
    let lent = Lent {
        stream: Arc::new(Mutex::new(Some(stream))),
        is_at_max_clients: Arc::default(),
    };
    let settings = without_names(client.get_connection_info().redis_settings());
    let opened =
        MultiplexedConnection::new_with_config(&settings, lent.clone(), dial_settings()).await;

    match opened {
        // Dropping the `redis` crate's connection also drops its clones of the stream.
        Ok(connection) => drop(connection),
        Err(error) => return Err(lent.max_clients_error().unwrap_or(error)),
    }
    let (source, sink) = split(lent.take_back()?);
    Ok(StreamConnection::new(source, sink))
}

/// Does the handshake for a connection that passes the server's push messages to `pushes`, and
/// starts its task. For the adapters of this workspace, and not part of the API.
///
/// # Errors
/// The error of the server or the stream.
#[doc(hidden)]
pub async fn listen(
    runtime: &impl Runtime,
    client: &Client,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    pushes: PushSender,
) -> RedisResult<MultiplexedConnection> {
    let settings = without_names(client.get_connection_info().redis_settings());
    let config = dial_settings().set_push_sender(pushes);
    let (connection, task) =
        MultiplexedConnection::new_with_config(&settings, stream, config).await?;
    fork::spawn(runtime, task).map_err(io::Error::other)?;
    Ok(connection)
}

/// Returns the first stream that one of several attempts opens. The next attempt starts when the
/// one before has failed, or has taken 100 ms. So an address that drops packets causes only a short
/// delay. And if a name has several servers, all clients connect to the same one if they can.
///
/// # Errors
/// The error of the attempt that failed last, if all fail.
pub async fn happy_eyeballs<S>(
    runtime: &impl Runtime,
    attempts: impl IntoIterator<Item: Future<Output = io::Result<S>>>,
) -> io::Result<S> {
    let mut attempts = attempts.into_iter().peekable();
    let mut running = FuturesUnordered::new();
    let mut error = None;
    let no_address = || io::Error::new(io::ErrorKind::NotFound, "the host has no address");

    loop {
        running.extend(attempts.next());

        let ended = if attempts.peek().is_some() {
            let next_start = runtime.now().saturating_add(ATTEMPT_DELAY);
            match timeout::timeout_at(runtime, next_start, running.next()).await {
                Some(ended) => ended,
                None => continue,
            }
        } else {
            running.next().await
        };

        match ended {
            Some(Ok(stream)) => return Ok(stream),
            // A machine without IPv6 fails so at `::1`, which says nothing about the server at
            // `127.0.0.1`.
            Some(Err(failed)) if failed.kind() == io::ErrorKind::AddrNotAvailable => {
                error.get_or_insert(failed);
            }
            Some(Err(failed)) => error = Some(failed),
            // No attempt is running, and none is left.
            None => return Err(error.unwrap_or_else(no_address)),
        }
    }
}

/// How long after the start of one attempt the next one starts (RFC 8305: "Connection Attempt
/// Delay").
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

/// Applies a client's TCP settings to a socket.
///
/// # Errors
/// The error of the operating system.
pub fn set_tcp_options<'s, S>(stream: &'s S, settings: &TcpSettings) -> io::Result<()>
where
    SockRef<'s>: From<&'s S>,
{
    let socket = SockRef::from(stream);
    socket.set_tcp_nodelay(settings.nodelay())?;
    if let Some(keepalive) = settings.keepalive() {
        socket.set_tcp_keepalive(keepalive)?;
    }
    #[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
    if let Some(timeout) = settings.user_timeout() {
        socket.set_tcp_user_timeout(Some(timeout))?;
    }
    Ok(())
}

/// A stream that the `redis` crate uses during the handshake, and that is then taken back.
struct Lent<S> {
    stream: Arc<Mutex<Option<S>>>,
    /// The server has said that it is at its `maxclients`.
    is_at_max_clients: Arc<AtomicBool>,
}

impl<S> Clone for Lent<S> {
    fn clone(&self) -> Self {
        Self {
            stream: Arc::clone(&self.stream),
            is_at_max_clients: Arc::clone(&self.is_at_max_clients),
        }
    }
}

impl<S: Unpin> Lent<S> {
    fn take_back(&self) -> io::Result<S> {
        lock(&self.stream).take().ok_or_else(not_connected)
    }

    /// The `redis` crate reports each error that follows `AUTH` as a wrong password.
    fn max_clients_error(&self) -> Option<RedisError> {
        let error = || io::Error::other(format!("ERR {MAX_CLIENTS} reached")).into();
        self.is_at_max_clients.load(Ordering::Relaxed).then(error)
    }

    fn with<T>(
        &self,
        poll: impl FnOnce(Pin<&mut S>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match &mut *lock(&self.stream) {
            Some(stream) => poll(Pin::new(stream)),
            None => Poll::Ready(Err(not_connected())),
        }
    }
}

fn not_connected() -> io::Error {
    io::ErrorKind::NotConnected.into()
}

impl<S: AsyncRead + Unpin> AsyncRead for Lent<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = self.with(|stream| stream.poll_read(cx, room));

        // The `redis` crate would hide this error: see `max_clients_error`.
        if let Some(error) = room.filled().strip_prefix(b"-ERR ")
            && error.starts_with(MAX_CLIENTS.as_bytes())
        {
            self.is_at_max_clients.store(true, Ordering::Relaxed);
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Lent<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.with(|stream| stream.poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::testing::FakeServer;

    /// Succeeds or fails after this time.
    async fn attempt(result: Result<u8, io::ErrorKind>, millis: u64) -> io::Result<u8> {
        tokio::time::sleep(Duration::from_millis(millis)).await;
        result.map_err(io::Error::from)
    }

    #[tokio::test(start_paused = true)]
    async fn addresses_are_tried_in_order_with_a_short_delay() {
        let refused = Err(io::ErrorKind::ConnectionRefused);
        let table = [
            // The first address is used, although the second would be faster.
            (vec![(Ok(1), 90), (Ok(2), 0)], Ok(1), 90),
            // After a refusal the next address is tried at once.
            (vec![(refused, 0), (Ok(2), 5)], Ok(2), 5),
            // A silent address delays the next one by 100 ms, and may still succeed later.
            (
                vec![(refused, 9_000), (refused, 9_000), (Ok(3), 5)],
                Ok(3),
                205,
            ),
            (vec![(Ok(1), 400), (refused, 5)], Ok(1), 400),
            (vec![(refused, 10), (refused, 10)], refused, 20),
            (
                vec![(refused, 0), (Err(io::ErrorKind::AddrNotAvailable), 0)],
                refused,
                0,
            ),
            (vec![], Err(io::ErrorKind::NotFound), 0),
        ];
        for (attempts, expected, millis) in table {
            let server = FakeServer::new([]);
            let started = attempts
                .iter()
                .map(|(result, after)| attempt(*result, *after));
            let found = happy_eyeballs(&server, started)
                .await
                .map_err(|error| error.kind());
            let after = server.now().since_epoch().as_millis();
            assert_eq!(found, expected, "{attempts:?}: {found:?}, {after}");
            assert!(
                (millis..=millis + 5).contains(&after),
                "{attempts:?}: {found:?}, {after}"
            );
        }
    }
}
