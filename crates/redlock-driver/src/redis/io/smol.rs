//! Timers and connections for runtimes of the smol family: async-std, smol, or an executor of your own.
//!
//! These runtimes differ only in how they spawn a task. The reactor (`async-io`) has its own thread, so the
//! futures work on any executor.

use std::future::Future;
use std::io;
use std::net::SocketAddr;

use async_net::TcpStream;
#[cfg(unix)]
use async_net::unix::UnixStream;
use futures_util::future::{Either, ready};
use futures_util::io::AsyncRead;
use redis::io::AsyncDNSResolver;
use redis::{Client, ConnectionAddr, RedisFuture, RedisResult};
use redlock_core::Instant;
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt as _};

use super::dial::{AdapterConnection, dial, dial_settings};
use super::handshake::{handshake, happy_eyeballs, listen, set_tcp_options};
use super::push::PushSender;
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
/// We open the stream ourselves, so that the `redis` crate does not have to detect the runtime. If another
/// part of the program enables its tokio support, it would prefer tokio, and panic here. The exception is
/// TLS: only the `redis` crate can open such a connection.
pub fn connect<R: Runtime>(
    runtime: &R,
    client: &Client,
) -> impl Future<Output = RedisResult<AdapterConnection>> + Send + 'static + use<R> {
    connect_with_source(runtime, client, |stream| stream)
}

/// Does the same, and reads replies from what `source` makes of the stream. For `redlock-blocking`, and not part of the
/// API.
#[doc(hidden)]
pub fn connect_with_source<R: Runtime, S: AsyncRead + Send + Unpin + 'static>(
    runtime: &R,
    client: &Client,
    source: fn(Stream) -> S,
) -> impl Future<Output = RedisResult<AdapterConnection>> + Send + 'static + use<R, S> {
    let (runtime, client) = (runtime.clone(), client.clone());
    async move {
        match open(&runtime, &client).await? {
            Some(stream) => {
                let halves = |stream: Compat<Stream>| (source(stream.get_ref().clone()).compat(), stream);
                Ok(handshake(&client, stream.compat(), halves).await?.into())
            }
            None => Ok(dial(&client, &dial_settings()).await?.into()),
        }
    }
}

/// Opens a connection that passes the server's push messages to `pushes`. Its driver runs as a task of
/// `runtime`.
pub fn connect_listening<R: Runtime>(
    runtime: &R,
    client: &Client,
    pushes: PushSender,
) -> impl Future<Output = RedisResult<Option<AdapterConnection>>> + Send + 'static + use<R> {
    let (runtime, client) = (runtime.clone(), client.clone());
    async move {
        let connection = match open(&runtime, &client).await? {
            Some(stream) => listen(&runtime, &client, stream.compat(), pushes).await?,
            None => dial(&client, &dial_settings().set_push_sender(pushes)).await?,
        };
        Ok(Some(connection.into()))
    }
}

/// Opens a TLS connection to `host`, whose certificate must be for the host of `client`: see
/// [`Connect::connect_via`](super::Connect::connect_via).
pub fn connect_via(
    client: &Client,
    host: &str,
    pushes: Option<PushSender>,
) -> impl Future<Output = RedisResult<Option<AdapterConnection>>> + Send + 'static + use<> {
    let (client, mut config) = (client.clone(), dial_settings().set_dns_resolver(FixedHost(host.to_owned())));
    if let Some(pushes) = pushes {
        config = config.set_push_sender(pushes);
    }
    async move { Ok(Some(dial(&client, &config).await?.into())) }
}

#[cfg(unix)]
type Stream = Either<TcpStream, UnixStream>;
#[cfg(not(unix))]
type Stream = Either<TcpStream, TcpStream>;

/// Opens a stream to the server of `client`. Returns `None` for TLS.
async fn open(runtime: &impl Runtime, client: &Client) -> io::Result<Option<Stream>> {
    let info = client.get_connection_info();
    match info.addr() {
        ConnectionAddr::Tcp(host, port) => {
            let addresses = async_net::resolve((host.as_str(), *port)).await?;
            let stream = happy_eyeballs(runtime, addresses.into_iter().map(TcpStream::connect)).await?;
            set_tcp_options(&stream, info.tcp_settings())?;
            Ok(Some(Either::Left(stream)))
        }
        #[cfg(unix)]
        ConnectionAddr::Unix(path) => Ok(Some(Either::Right(UnixStream::connect(path).await?))),
        _ => Ok(None),
    }
}

/// Returns the addresses of this host for any name.
struct FixedHost(String);

impl AsyncDNSResolver for FixedHost {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        _name: &'b str,
        port: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        Box::pin(async move {
            let addresses: Vec<_> = async_net::resolve((self.0.as_str(), port)).await?;
            if addresses.is_empty() {
                // The `redis` crate would panic.
                return Err(io::Error::new(io::ErrorKind::NotFound, "the host has no address").into());
            }
            Ok(Box::new(addresses.into_iter()) as _)
        })
    }
}
