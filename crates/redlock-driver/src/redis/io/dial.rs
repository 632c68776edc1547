//! Opens connections with the `redis` crate, for adapters.

use std::future::Future;

use futures_util::future::Either;
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionAddr, RedisConnectionInfo, RedisResult, Value, cmd,
};

use super::connection::{AioConnection, Connection, MAX_UNANSWERED};
use super::stream::StreamConnection;
use crate::redis::command::PackedPipeline;

/// Returns the settings for connections of the `redis` crate.
///
/// The client's own timeouts are off: the driver has deadlines on its runtime's clock, and a second clock could
/// contradict them. The client's buffer has room for [`MAX_UNANSWERED`] commands: commands that wait for room
/// overtake each other, so a delete could overtake the acquire that it is to undo.
#[must_use]
pub fn dial_settings() -> AsyncConnectionConfig {
    AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None)
        .set_pipeline_buffer_size(MAX_UNANSWERED)
}

/// Opens a connection with the `redis` crate. An adapter needs it for TLS and for push messages; it opens all other
/// connections with [`handshake`](super::handshake()).
///
/// # Errors
/// The error of the server or the network.
pub async fn dial(client: &Client, config: &AsyncConnectionConfig) -> RedisResult<MultiplexedConnection> {
    let info = client.get_connection_info().clone();
    let settings = without_names(info.redis_settings());
    let is_tls = matches!(info.addr(), ConnectionAddr::TcpTls { .. });
    let is_silent =
        settings.password().is_none() && settings.db() == 0 && !settings.protocol().supports_resp3();
    let client = Client::open(info.set_redis_settings(settings))?;
    let mut connection = client.get_multiplexed_async_connection_with_config(config).await?;
    if is_tls && is_silent {
        // In TLS 1.3 the server rejects a client's certificate after the handshake has ended for the client. Only a read
        // returns the reason, and the first command of a lease might fail with a broken pipe instead.
        match connection.send_packed_command(&cmd("PING")).await {
            Err(error) if error.code().is_none() => return Err(error),
            // Any reply will do, also a refusal.
            _ => {}
        }
    }
    Ok(connection)
}

/// Returns the settings without the name of the library, unless the client sets one. No lease needs that name
/// (`CLIENT SETINFO`), some users may not send it, and some proxies close the connection when they receive it.
pub(crate) fn without_names(settings: &RedisConnectionInfo) -> RedisConnectionInfo {
    let settings = settings.clone();
    if settings.lib_name().is_some() { settings } else { settings.set_skip_set_lib_name() }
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
}
