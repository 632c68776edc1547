//! Timers and connections for runtimes of the smol family: async-std, smol, or an executor of your
//! own.
//!
//! These runtimes differ only in how they spawn a task. The reactor (`async-io`) has its own
//! thread, so the futures work on any executor.

use async_net::TcpStream;
#[cfg(unix)]
use async_net::unix::UnixStream;
use futures_util::future::{Either, ready};
use futures_util::io::AsyncRead;
use redis::{Client, ConnectionAddr, RedisResult};
use redlock_core::ConnectStep;
use redlock_core::Instant;
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt as _};

use super::handshake::{handshake, happy_eyeballs, listen, set_tcp_options};
use super::multiplexed::{AdapterConnection, dial, dial_route, dial_settings};
use super::pushes::PushSender;
use super::route::{Route, system_look_up};
use crate::runtime::Runtime;

/// Waits until `deadline` on the clock of `runtime`, or a little longer.
pub fn sleep_until<R: Runtime>(
    runtime: &R,
    deadline: Instant,
) -> impl Future<Output = ()> + Send + 'static + use<R> {
    let span = deadline.saturating_since(runtime.now());
    // Even a timer of zero length would wait for the reactor.
    if span.is_zero() {
        return Either::Left(ready(()));
    }
    let timer = async_io::Timer::after(span);
    Either::Right(async {
        timer.await;
    })
}

/// Opens a connection to the server of `client`.
///
/// We open the stream ourselves, so that the `redis` crate does not have to detect the runtime. If
/// another part of the program enables its tokio support, it would prefer tokio, and panic here.
/// The exception is TLS: only the `redis` crate can open such a connection.
pub fn connect<R: Runtime>(
    runtime: &R,
    client: &Client,
) -> impl Future<Output = RedisResult<AdapterConnection>> + Send + 'static + use<R> {
    connect_with_source(runtime, client, |stream| stream)
}

/// Does the same, and reads replies from what `source` makes of the stream. For `redlock-blocking`,
/// and not part of the API.
#[doc(hidden)]
pub fn connect_with_source<R: Runtime, S: AsyncRead + Send + Unpin + 'static>(
    runtime: &R,
    client: &Client,
    source: fn(Stream) -> S,
) -> impl Future<Output = RedisResult<AdapterConnection>> + Send + 'static + use<R, S> {
    open(runtime.clone(), client.clone(), None, source)
}

/// Opens a connection that passes the server's push messages to `pushes`. Its driver runs as a task
/// of `runtime`.
pub fn connect_listening<R: Runtime>(
    runtime: &R,
    client: &Client,
    pushes: PushSender,
) -> impl Future<Output = RedisResult<Option<AdapterConnection>>> + Send + 'static + use<R> {
    let opening = open(runtime.clone(), client.clone(), Some(pushes), |stream| {
        stream
    });
    async { opening.await.map(Some) }
}

/// Opens a TLS connection to `host`, whose certificate must be for the host of `client`: see
/// [`Connect::connect_via`](super::Connect::connect_via).
pub fn connect_via(
    client: &Client,
    host: &str,
    pushes: Option<PushSender>,
) -> impl Future<Output = RedisResult<Option<AdapterConnection>>> + Send + 'static + use<> {
    let client = client.clone();
    let host = host.to_owned();
    async move {
        let (ConnectionAddr::Tcp(_, port) | ConnectionAddr::TcpTls { port, .. }) =
            client.get_connection_info().addr()
        else {
            return Ok(None);
        };
        let route = Route::new(system_look_up(&host, *port).await?, pushes);
        Ok(Some(dial_route(&client, &route).await?.into()))
    }
}

/// Opens a connection to an address of `route`, and reads replies from what `source` makes of the
/// stream. For the adapters of this workspace, and not part of the API.
#[doc(hidden)]
pub async fn connect_route<S: AsyncRead + Send + Unpin + 'static>(
    runtime: impl Runtime,
    client: Client,
    route: Route,
    source: fn(Stream) -> S,
) -> RedisResult<AdapterConnection> {
    let info = client.get_connection_info();
    if matches!(info.addr(), ConnectionAddr::TcpTls { .. }) {
        // Only the `redis` crate can open a TLS connection.
        return Ok(dial_route(&client, &route).await?.into());
    }

    let attempts = route.addresses.clone().into_iter().map(TcpStream::connect);
    let stream = happy_eyeballs(&runtime, attempts).await?;
    set_tcp_options(&stream, info.tcp_settings())?;

    route.reach(ConnectStep::Login);
    let stream = Either::Left(stream);
    log_in(&runtime, &client, stream, route.pushes, source).await
}

#[cfg(unix)]
type Stream = Either<TcpStream, UnixStream>;
#[cfg(not(unix))]
type Stream = Either<TcpStream, TcpStream>;

/// Opens a connection to any kind of address. A host is resolved by the system.
async fn open<S: AsyncRead + Send + Unpin + 'static>(
    runtime: impl Runtime,
    client: Client,
    pushes: Option<PushSender>,
    source: fn(Stream) -> S,
) -> RedisResult<AdapterConnection> {
    match client.get_connection_info().addr() {
        ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
            let route = Route::new(system_look_up(host, *port).await?, pushes);
            connect_route(runtime, client, route, source).await
        }
        #[cfg(unix)]
        ConnectionAddr::Unix(path) => {
            let stream = Either::Right(UnixStream::connect(path).await?);
            log_in(&runtime, &client, stream, pushes, source).await
        }
        // The `redis` crate opens or refuses the kinds that are unknown here.
        _ => {
            let mut config = dial_settings();
            if let Some(pushes) = pushes {
                config = config.set_push_sender(pushes);
            }
            Ok(dial(&client, &config).await?.into())
        }
    }
}

/// Does the handshake on an open stream. With `pushes`, the `redis` crate keeps the stream, because
/// only it passes on push messages.
async fn log_in<S: AsyncRead + Send + Unpin + 'static>(
    runtime: &impl Runtime,
    client: &Client,
    stream: Stream,
    pushes: Option<PushSender>,
    source: fn(Stream) -> S,
) -> RedisResult<AdapterConnection> {
    if let Some(pushes) = pushes {
        let connection = listen(runtime, client, stream.compat(), pushes).await?;
        return Ok(connection.into());
    }

    let split = |writer: Compat<Stream>| {
        let reader = source(writer.get_ref().clone()).compat();
        (reader, writer)
    };
    Ok(handshake(client, stream.compat(), split).await?.into())
}
