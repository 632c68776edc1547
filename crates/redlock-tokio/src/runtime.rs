//! The driver's runtime traits for tokio.

use std::future::Future;

use redis::{Client, ConnectionAddr, RedisResult};
use redlock_driver::{
    AdapterConnection, Connect, ConnectStep, Instant, LookUp, NotRunning, PushSender, Route,
    Runtime, SuspendAwareClock, dial, dial_route, dial_settings, handshake, happy_eyeballs, listen,
    set_tcp_options, system_look_up,
};
use tokio::net::TcpStream;
#[cfg(unix)]
use tokio::net::UnixStream;
use tokio::runtime::Handle;

use crate::write_half;

/// The tokio runtime that is current where a lease is acquired.
///
/// Its clock is tokio's, so a test with paused time can run hours of renewals in milliseconds. In
/// addition it counts the time for which the machine was suspended, as a Redis server does.
#[derive(Clone, Debug)]
pub struct Tokio {
    epoch: tokio::time::Instant,
    suspension: SuspendAwareClock,
}

impl Default for Tokio {
    /// Starts the clock at zero. Needs no running runtime.
    fn default() -> Self {
        Self {
            epoch: tokio::time::Instant::now(),
            suspension: SuspendAwareClock::new(),
        }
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
        Handle::try_current()
            .map(|handle| drop(handle.spawn(task)))
            .map_err(|_| NotRunning)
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
        self.clone().open(client.clone(), None, None)
    }

    fn connect_listening(
        &self,
        client: &Client,
        pushes: PushSender,
    ) -> impl Future<Output = RedisResult<Option<Self::Connection>>> + Send + 'static {
        let opening = self.clone().open(client.clone(), None, Some(pushes));
        async { opening.await.map(Some) }
    }

    fn connect_via(
        &self,
        client: &Client,
        host: &str,
        pushes: Option<PushSender>,
    ) -> impl Future<Output = RedisResult<Option<Self::Connection>>> + Send + 'static {
        let opening = self
            .clone()
            .open(client.clone(), Some(host.to_owned()), pushes);
        async { opening.await.map(Some) }
    }

    fn look_up_host(&self, host: &str) -> Option<LookUp> {
        Some(system_look_up(host, 0))
    }

    fn connect_route(
        &self,
        client: &Client,
        route: Route,
    ) -> impl Future<Output = RedisResult<Self::Connection>> + Send + 'static {
        self.clone().open_route(client.clone(), route)
    }
}

impl Tokio {
    /// Opens a connection to the server of `client`, or with its settings to `via`. With `pushes`,
    /// the connection passes the server's push messages on.
    async fn open(
        self,
        client: Client,
        via: Option<String>,
        pushes: Option<PushSender>,
    ) -> RedisResult<AdapterConnection> {
        match client.get_connection_info().addr() {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                let addresses = system_look_up(via.as_deref().unwrap_or(host), *port).await?;
                self.open_route(client, Route::new(addresses, pushes)).await
            }
            #[cfg(unix)]
            ConnectionAddr::Unix(path) => {
                let stream = UnixStream::connect(path).await?;
                Ok(match pushes {
                    Some(pushes) => listen(&self, &client, stream, pushes).await?.into(),
                    None => handshake(&client, stream, write_half::split_unix)
                        .await?
                        .into(),
                })
            }
            // Any other kind of address is left to the `redis` crate.
            _ => {
                let mut config = dial_settings();
                if let Some(pushes) = pushes {
                    config = config.set_push_sender(pushes);
                }
                Ok(dial(&client, &config).await?.into())
            }
        }
    }

    /// Connects to the first address of the route that accepts, and logs in.
    async fn open_route(self, client: Client, route: Route) -> RedisResult<AdapterConnection> {
        let info = client.get_connection_info();
        if matches!(info.addr(), ConnectionAddr::TcpTls { .. }) {
            // The `redis` crate connects, because it does the TLS handshake.
            return Ok(dial_route(&client, &route).await?.into());
        }

        let attempts = route.addresses.clone().into_iter().map(TcpStream::connect);
        let stream = happy_eyeballs(&self, attempts).await?;
        set_tcp_options(&stream, info.tcp_settings())?;

        // Tells the driver that the login begins, so that a timeout can name this step.
        route.reach(ConnectStep::Login);
        Ok(match route.pushes {
            Some(pushes) => listen(&self, &client, stream, pushes).await?.into(),
            None => handshake(&client, stream, write_half::split_tcp)
                .await?
                .into(),
        })
    }
}
