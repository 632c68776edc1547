//! The driver's runtime traits for tokio.

use std::future::Future;
use std::io;
use std::net::SocketAddr;

use redis::io::AsyncDNSResolver;
use redis::{Client, ConnectionAddr, RedisFuture, RedisResult};
use redlock_driver::{
    AdapterConnection, Connect, Instant, NotRunning, PushSender, Runtime, SuspendAwareClock, dial,
    dial_settings, handshake, happy_eyeballs, listen, set_tcp_options,
};
#[cfg(unix)]
use tokio::net::UnixStream;
use tokio::net::{TcpStream, lookup_host};
use tokio::runtime::Handle;

/// The tokio runtime that is current where a lease is acquired.
///
/// Its clock is tokio's, so a test with paused time can run hours of renewals in milliseconds. In addition it counts
/// the time for which the machine was suspended, as a Redis server does.
#[derive(Clone, Debug)]
pub struct Tokio {
    epoch: tokio::time::Instant,
    suspension: SuspendAwareClock,
}

impl Default for Tokio {
    /// Starts the clock at zero. Needs no running runtime.
    fn default() -> Self {
        Self { epoch: tokio::time::Instant::now(), suspension: SuspendAwareClock::new() }
    }
}

impl Runtime for Tokio {
    fn now(&self) -> Instant {
        let now = tokio::time::Instant::now();
        let awake = now.saturating_duration_since(self.epoch);
        Instant::from_epoch(awake.saturating_add(self.suspension.suspended(now.into_std())))
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send + 'static {
        tokio::time::sleep(deadline.saturating_since(self.now()))
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Result<(), NotRunning> {
        // `tokio::spawn` would panic without a runtime. Dropping the handle detaches the task.
        Handle::try_current().map(|handle| drop(handle.spawn(task))).map_err(|_| NotRunning)
    }

    fn here(&self) -> Option<impl Eq + Send + Sync + 'static> {
        Handle::try_current().map(|handle| handle.id()).ok()
    }
}

impl Connect for Tokio {
    type Connection = AdapterConnection;

    fn connect(
        &self,
        client: &Client,
    ) -> impl Future<Output = RedisResult<Self::Connection>> + Send + 'static {
        let (runtime, client) = (self.clone(), client.clone());
        async move {
            match client.get_connection_info().addr() {
                ConnectionAddr::Tcp(host, port) => {
                    let stream = runtime.open_tcp(&client, host, *port).await?;
                    Ok(handshake(&client, stream, TcpStream::into_split).await?.into())
                }
                #[cfg(unix)]
                ConnectionAddr::Unix(path) => {
                    Ok(handshake(&client, UnixStream::connect(path).await?, UnixStream::into_split)
                        .await?
                        .into())
                }
                // The client does the TLS handshake.
                _ => Ok(dial(&client, &dial_settings()).await?.into()),
            }
        }
    }

    fn connect_listening(
        &self,
        client: &Client,
        pushes: PushSender,
    ) -> impl Future<Output = RedisResult<Option<Self::Connection>>> + Send + 'static {
        let (runtime, client) = (self.clone(), client.clone());
        async move {
            let connection = match client.get_connection_info().addr() {
                ConnectionAddr::Tcp(host, port) => {
                    listen(&runtime, &client, runtime.open_tcp(&client, host, *port).await?, pushes).await?
                }
                #[cfg(unix)]
                ConnectionAddr::Unix(path) => {
                    listen(&runtime, &client, UnixStream::connect(path).await?, pushes).await?
                }
                _ => dial(&client, &dial_settings().set_push_sender(pushes)).await?,
            };
            Ok(Some(connection.into()))
        }
    }

    fn connect_via(
        &self,
        client: &Client,
        host: &str,
        pushes: Option<PushSender>,
    ) -> impl Future<Output = RedisResult<Option<Self::Connection>>> + Send + 'static {
        let (client, mut config) =
            (client.clone(), dial_settings().set_dns_resolver(FixedHost(host.to_owned())));
        if let Some(pushes) = pushes {
            config = config.set_push_sender(pushes);
        }
        async move { Ok(Some(dial(&client, &config).await?.into())) }
    }
}

impl Tokio {
    async fn open_tcp(&self, client: &Client, host: &str, port: u16) -> io::Result<TcpStream> {
        let stream = happy_eyeballs(self, lookup_host((host, port)).await?.map(TcpStream::connect)).await?;
        set_tcp_options(&stream, client.get_connection_info().tcp_settings())?;
        Ok(stream)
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
            let addresses: Vec<_> = lookup_host((self.0.as_str(), port)).await?.collect();
            if addresses.is_empty() {
                // The `redis` crate would panic.
                return Err(io::Error::new(io::ErrorKind::NotFound, "the host has no address").into());
            }
            Ok(Box::new(addresses.into_iter()) as _)
        })
    }
}
