//! Opens connections with the `redis` crate, for adapters.

use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures_util::future::{Either, join, select_ok};
use futures_util::task::AtomicWaker;
use redis::aio::MultiplexedConnection;
use redis::io::AsyncDNSResolver;
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionAddr, RedisConnectionInfo, RedisFuture,
    RedisResult, Value, cmd,
};
use redlock_core::ConnectStep;

use super::route::Route;
use super::stream::StreamConnection;
use super::traits::{AioConnection, Connection, MAX_UNANSWERED};
use crate::redis::codec::{self, PackedPipeline};

/// Returns the settings for connections of the `redis` crate.
///
/// The client's own timeouts are off: the driver has deadlines on its runtime's clock, and a second
/// clock could contradict them. The client's buffer has room for [`MAX_UNANSWERED`] commands:
/// commands that wait for room overtake each other, so a delete could overtake the acquire that it
/// is to undo.
#[must_use]
pub fn dial_settings() -> AsyncConnectionConfig {
    AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None)
        .set_pipeline_buffer_size(MAX_UNANSWERED)
}

/// Opens a connection with the `redis` crate. An adapter needs it for TLS and for push messages; it
/// opens all other connections with [`handshake`](super::handshake()).
///
/// # Errors
/// The error of the server or the network.
pub async fn dial(
    client: &Client,
    config: &AsyncConnectionConfig,
) -> RedisResult<MultiplexedConnection> {
    dial_in_steps(client, config, &Route::new(Vec::new(), None)).await
}

/// Opens a TLS connection to the address of `route` that is ready first. For the adapters of this
/// workspace, and not part of the API.
///
/// # Errors
/// The error of the address that has failed last.
pub async fn dial_route(client: &Client, route: &Route) -> RedisResult<MultiplexedConnection> {
    if route.addresses.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the host has no address").into());
    }

    let dials = route.addresses.iter().map(|address| {
        let mut config = dial_settings().set_dns_resolver(FixedAddress(*address));
        if let Some(pushes) = &route.pushes {
            config = config.set_push_sender(pushes.clone());
        }
        Box::pin(async move { dial_in_steps(client, &config, route).await })
    });
    let (connection, _other_dials) = select_ok(dials).await?;
    Ok(connection)
}

/// Opens a connection with the `redis` crate, and reports each step to `route`, so that a timeout
/// can name it.
async fn dial_in_steps(
    client: &Client,
    config: &AsyncConnectionConfig,
    route: &Route,
) -> RedisResult<MultiplexedConnection> {
    let info = client.get_connection_info().clone();
    let settings = without_names(info.redis_settings());

    // The crate does not tell where its TLS handshake ends. So it connects without a login, and we
    // log in afterwards, unless that takes more than `AUTH` and `SELECT`.
    let is_tls = matches!(info.addr(), ConnectionAddr::TcpTls { .. });
    let is_simple_login = !settings.protocol().supports_resp3() && settings.lib_name().is_none();
    let logs_in_here = is_tls && is_simple_login;
    let settings_for_crate = if logs_in_here {
        without_names(&RedisConnectionInfo::default())
    } else {
        settings.clone()
    };

    let client = Client::open(info.set_redis_settings(settings_for_crate))?;
    let connecting = client.get_multiplexed_async_connection_with_config(config);
    let connection = report_tcp_handshake(connecting, route).await?;

    if logs_in_here {
        let step = match settings.password() {
            Some(_) => ConnectStep::Login,
            None => ConnectStep::Reply,
        };
        route.reach(step);
        log_in(&connection.clone().into(), &settings).await?;
    }
    Ok(connection)
}

/// Reports the end of the TCP handshake within a future of the `redis` crate.
///
/// That future also does the TLS handshake, and tells nothing in between. But with its address
/// known, the first event that it waits for is the end of the TCP handshake. So that has succeeded
/// if the future is woken, and goes on waiting.
async fn report_tcp_handshake<F: Future>(connecting: F, route: &Route) -> F::Output {
    let mut connecting = Box::pin(connecting);
    let recorder = Arc::<WakeRecorder>::default();
    let waker = Waker::from(Arc::clone(&recorder));

    poll_fn(|cx| {
        recorder.task.register(cx.waker());
        let was_woken = recorder.was_woken.load(Ordering::Acquire);

        let polled = connecting.as_mut().poll(&mut Context::from_waker(&waker));
        if was_woken && polled.is_pending() {
            route.reach(ConnectStep::Tls);
        }
        polled
    })
    .await
}

/// Wakes a task, and remembers that it did.
#[derive(Default)]
struct WakeRecorder {
    was_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for WakeRecorder {
    fn wake(self: Arc<Self>) {
        self.was_woken.store(true, Ordering::Release);
        self.task.wake();
    }
}

/// Sends `AUTH` and `SELECT` as the `redis` crate does, and with its errors.
///
/// With neither it sends `PING`. In TLS 1.3 the server rejects a client's certificate after the
/// handshake has ended for the client. Only a read returns the reason, and the first command of a
/// lease might fail with a broken pipe instead.
async fn log_in(
    connection: &AioConnection<MultiplexedConnection>,
    settings: &RedisConnectionInfo,
) -> RedisResult<()> {
    let first = if settings.password().is_none() && settings.db() == 0 {
        Some(cmd("PING"))
    } else {
        auth_command(settings.username(), settings)
    };
    let mut replies = send_with_select(connection, first, settings.db()).await;

    // A server without users, such as a proxy, takes only a password.
    let detail = replies.first.as_ref().err().and_then(|it| it.detail());
    if detail.is_some_and(|text| text.contains("wrong number of arguments")) {
        let without_user = auth_command(None, settings);
        replies = send_with_select(connection, without_user, settings.db()).await;
    }

    match replies.first {
        // An error without a code is one of the connection.
        Err(error) if error.code().is_none() => Err(error),
        Err(error) if settings.password().is_some() => Err(codec::refused_login(&error)),
        // To `PING` any reply will do, also a refusal.
        _ => replies.select,
    }
}

/// The results of the commands of a login. That of a command that was not needed is `Ok`.
struct LoginReplies {
    first: RedisResult<()>,
    select: RedisResult<()>,
}

/// Returns the `AUTH` command, if the settings have a password.
fn auth_command(user: Option<&str>, settings: &RedisConnectionInfo) -> Option<Cmd> {
    let password = settings.password()?;
    Some(cmd("AUTH").arg(user).arg(password).to_owned())
}

/// Sends `first`, and `SELECT` unless the database is 0, in one round trip.
async fn send_with_select(
    connection: &AioConnection<MultiplexedConnection>,
    first: Option<Cmd>,
    database: i64,
) -> LoginReplies {
    let send = async |command: Option<Cmd>| -> RedisResult<()> {
        if let Some(command) = command {
            connection.call(command).await?.extract_error()?;
        }
        Ok(())
    };

    let select = (database != 0).then(|| cmd("SELECT").arg(database).to_owned());
    let (first, select) = join(send(first), send(select)).await;
    LoginReplies { first, select }
}

/// Returns one address for any name.
struct FixedAddress(SocketAddr);

impl AsyncDNSResolver for FixedAddress {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        _name: &'b str,
        _port: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        Box::pin(async { Ok(Box::new([self.0].into_iter()) as _) })
    }
}

/// Returns the settings without the name of the library, unless the client sets one. No lease needs
/// that name (`CLIENT SETINFO`), some users may not send it, and some proxies close the connection
/// when they receive it.
pub(crate) fn without_names(settings: &RedisConnectionInfo) -> RedisConnectionInfo {
    let settings = settings.clone();
    if settings.lib_name().is_some() {
        settings
    } else {
        settings.set_skip_set_lib_name()
    }
}

/// A connection that an adapter has opened.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum AdapterConnection {
    /// Over a stream of the runtime.
    Stream(StreamConnection),
    /// A connection of the `redis` crate, for TLS and push messages.
    Client(AioConnection<MultiplexedConnection>),
}

impl From<StreamConnection> for AdapterConnection {
    fn from(connection: StreamConnection) -> Self {
        Self::Stream(connection)
    }
}

impl From<MultiplexedConnection> for AdapterConnection {
    fn from(connection: MultiplexedConnection) -> Self {
        Self::Client(connection.into())
    }
}

impl Connection for AdapterConnection {
    fn call(&self, command: Cmd) -> impl Future<Output = RedisResult<Value>> + Send + 'static {
        match self {
            Self::Stream(connection) => Either::Left(connection.call(command)),
            Self::Client(connection) => Either::Right(connection.call(command)),
        }
    }

    fn call_all(
        &self,
        commands: PackedPipeline,
    ) -> impl Future<Output = RedisResult<Vec<Value>>> + Send + 'static {
        match self {
            Self::Stream(connection) => Either::Left(connection.call_all(commands)),
            Self::Client(connection) => Either::Right(Box::pin(connection.call_all(commands))),
        }
    }

    fn write_without_runtime(&self, commands: PackedPipeline) {
        match self {
            Self::Stream(connection) => connection.write_without_runtime(commands),
            // It writes in a task, which has ended with the runtime.
            Self::Client(_) => {}
        }
    }
}
