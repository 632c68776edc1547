//! The traits that an adapter implements: how to connect, and how to send commands on a connection.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all};

use super::pushes::PushSender;
use super::route::{LookUp, Route};
use crate::redis::codec::PackedPipeline;
use crate::request::MAX_WINDOW;
use crate::runtime::Runtime;

/// The most commands that are in flight on one connection at any time.
pub const MAX_UNANSWERED: usize = 4 * MAX_WINDOW;

/// The most commands in flight behind which an acquire is still sent: a window of acquires, and the
/// releases of the two before it. Extensions and deletes have more room. A manager sends no more
/// than its quorum replies to, so this bounds the memory for a node that is slower than the others.
pub(crate) const ROOM_FOR_ACQUIRES: usize = 3 * MAX_WINDOW;

/// A runtime that can connect to a Redis server, so that nodes can be named by URL.
///
/// Where smol's reactor runs, each method can call the function of its name in `smol_io` (feature
/// `smol-io`). For a stream with tokio's traits, `happy_eyeballs` tries the addresses of a host,
/// and `handshake` does the Redis handshake. Any connection of the `redis` crate can be wrapped as
/// an `AioConnection`. Open it with `dial_settings()`, to which `connect_listening` adds
/// `set_push_sender`, and `connect_via` adds `set_dns_resolver`.
pub trait Connect: Runtime {
    /// The connection that [`connect`](Self::connect) opens.
    type Connection: Connection;

    /// Opens one connection and does the handshake. It needs no timeout and must not retry: the
    /// caller does both. Dropping the future cancels the attempt.
    ///
    /// The connection must have no response timeout either, and must never repeat a command by
    /// itself. Its buffer must have room for [`MAX_UNANSWERED`] commands: commands that wait for
    /// room overtake each other, and the `redis` crate's default is 50. So configure a connection
    /// of that crate with `set_response_timeout(None)` and
    /// `set_pipeline_buffer_size(MAX_UNANSWERED)`.
    fn connect(
        &self,
        client: &redis::Client,
    ) -> impl Future<Output = redis::RedisResult<Self::Connection>> + Send + 'static;

    /// Opens a connection like [`connect`](Self::connect) that also passes the server's push
    /// messages to `pushes`. The client's settings ask for RESP3.
    ///
    /// These messages wake callers that wait for a lease. The method is optional: the provided one
    /// returns `None`, and callers then retry after a delay.
    fn connect_listening(
        &self,
        _client: &redis::Client,
        _pushes: PushSender,
    ) -> impl Future<Output = redis::RedisResult<Option<Self::Connection>>> + Send + 'static {
        std::future::ready(Ok(None))
    }

    /// Opens a TLS connection to `host`, and checks that the server's certificate is for the host
    /// of `client`. The port and all other settings are those of `client`. With `pushes`, it also
    /// does what [`connect_listening`](Self::connect_listening) does.
    ///
    /// Clusters and sentinels name their servers by addresses, which few certificates have. The
    /// method is optional: the provided one returns `None`, and a certificate must then be for the
    /// host that the cluster or sentinel names.
    fn connect_via(
        &self,
        _client: &redis::Client,
        _host: &str,
        _pushes: Option<PushSender>,
    ) -> impl Future<Output = redis::RedisResult<Option<Self::Connection>>> + Send + 'static {
        std::future::ready(Ok(None))
    }

    /// Returns a future that asks the system for the addresses of `host`. With one, all connections
    /// over TCP are opened by [`connect_route`](Self::connect_route). For the adapters of this
    /// workspace, and not part of the API.
    #[doc(hidden)]
    fn look_up_host(&self, _host: &str) -> Option<LookUp> {
        None
    }

    /// Opens a connection to one of the addresses of `route`, with the settings of `client`, and
    /// reports its steps. For the adapters of this workspace, and not part of the API.
    #[doc(hidden)]
    fn connect_route(
        &self,
        client: &redis::Client,
        _route: Route,
    ) -> impl Future<Output = redis::RedisResult<Self::Connection>> + Send + 'static {
        self.connect(client)
    }
}

/// One connection, shared by all clones of the value.
///
/// The server executes the commands in the order in which the futures of [`call`](Self::call) and
/// [`call_all`](Self::call_all) are first polled. Some connections, such as one to a cluster,
/// cannot promise this order. Leases stay safe on them, but a key may remain until it expires.
#[diagnostic::on_unimplemented(
    note = "wrap an async connection of version 1 of `redis` with `AioConnection::from`"
)]
pub trait Connection: Clone + Send + Sync + 'static {
    /// Sends one command and waits for its reply. A server's error may be returned as `Err` or
    /// inside the `Ok`. If the future is dropped, the server may or may not execute the command.
    fn call(
        &self,
        command: redis::Cmd,
    ) -> impl Future<Output = redis::RedisResult<redis::Value>> + Send + 'static;

    /// Sends several commands in order, and returns their replies in the same order. A server's
    /// error is one of the replies. An `Err` concerns all commands: any of them may have been
    /// executed or not.
    ///
    /// A connection should write all commands at once, because that makes many leases cheap. The
    /// provided method uses [`call`](Self::call) for each command.
    fn call_all(
        &self,
        commands: PackedPipeline,
    ) -> impl Future<Output = redis::RedisResult<Vec<redis::Value>>> + Send + 'static {
        let calls: Vec<_> = commands
            .to_pipeline()
            .cmd_iter()
            .map(|command| self.call(command.clone()))
            .collect();
        async move {
            let replies = join_all(calls).await;
            replies
                .into_iter()
                .map(|reply| reply.or_else(server_error))
                .collect()
        }
    }

    /// Writes commands if that needs no wait, although the runtime of the connection has stopped.
    /// No call may follow. Not part of the API.
    #[doc(hidden)]
    fn write_without_runtime(&self, commands: PackedPipeline) {
        // A connection may panic if it makes a timer without a runtime, and the caller is a `drop`.
        let call = AssertUnwindSafe(async { self.call_all(commands).await });
        let _ = call.catch_unwind().now_or_never();
    }
}

/// Turns a server's error into a reply. Other errors remain errors.
fn server_error(error: redis::RedisError) -> redis::RedisResult<redis::Value> {
    redis::ServerError::try_from(error).map(redis::Value::ServerError)
}

/// A connection without its type. For the program, and not part of the API.
#[derive(Clone)]
pub struct AnyConnection(Arc<dyn ErasedConnection>);

impl fmt::Debug for AnyConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AnyConnection").finish_non_exhaustive()
    }
}

impl AnyConnection {
    pub(crate) fn new(connection: impl Connection) -> Self {
        Self(Arc::new(connection))
    }

    /// Sends a command, and converts its reply.
    pub async fn query<T: redis::FromRedisValue>(
        &self,
        command: &redis::Cmd,
    ) -> redis::RedisResult<T> {
        let reply = self.0.call(command.clone()).await?;
        Ok(redis::from_redis_value(reply.extract_error()?)?)
    }

    /// Sends `command key arguments` for each key, all at once, and converts the replies.
    pub async fn query_each<T: redis::FromRedisValue>(
        &self,
        command: &str,
        keys: &[&str],
        arguments: &[&str],
    ) -> redis::RedisResult<Vec<redis::RedisResult<T>>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }

        let mut commands = PackedPipeline::with_capacity(keys.len());
        for key in keys {
            commands.push([command.as_bytes(), key.as_bytes()], arguments.len());
            for argument in arguments {
                commands.word(argument.as_bytes());
            }
        }

        let replies = self.0.call_all(commands).await?;
        let convert = |reply: redis::Value| Ok(redis::from_redis_value(reply.extract_error()?)?);
        Ok(replies.into_iter().map(convert).collect())
    }
}

impl Connection for AnyConnection {
    fn call(
        &self,
        command: redis::Cmd,
    ) -> impl Future<Output = redis::RedisResult<redis::Value>> + Send + 'static {
        self.0.call(command)
    }
}

/// The methods of [`Connection`], without type parameters.
trait ErasedConnection: Send + Sync {
    fn call(&self, command: redis::Cmd) -> BoxFuture<'static, redis::RedisResult<redis::Value>>;

    fn call_all(
        &self,
        commands: PackedPipeline,
    ) -> BoxFuture<'static, redis::RedisResult<Vec<redis::Value>>>;
}

impl<C: Connection> ErasedConnection for C {
    fn call(&self, command: redis::Cmd) -> BoxFuture<'static, redis::RedisResult<redis::Value>> {
        Box::pin(Connection::call(self, command))
    }

    fn call_all(
        &self,
        commands: PackedPipeline,
    ) -> BoxFuture<'static, redis::RedisResult<Vec<redis::Value>>> {
        Box::pin(Connection::call_all(self, commands))
    }
}

/// Any cloneable asynchronous connection of the `redis` crate, for
/// [`Node::connection`](crate::Node::connection) and [`Node::from_fn`](crate::Node::from_fn).
///
/// The response timeout of the `redis` crate, 500 ms by default, discards late replies. That can
/// cost a lease, or leave a key until it expires. For a `MultiplexedConnection`, which pools hand
/// out, `from_fn` turns that timeout off on its own clone. Your other clones keep it. With any
/// other type, and with `Node::connection`, open the connection without one, as with
/// `ConnectionManagerConfig::set_response_timeout(None)`.
///
/// The connection must not repeat commands by itself: for a cluster, set `retries(0)`. To keep
/// commands in order under load, set its buffer to `redlock_driver::MAX_UNANSWERED` commands; the
/// default of 50 is too small.
#[cfg(feature = "aio")]
#[derive(Clone, Debug)]
pub struct AioConnection<C>(pub(super) C);

#[cfg(feature = "aio")]
impl<C> From<C> for AioConnection<C> {
    fn from(connection: C) -> Self {
        Self(connection)
    }
}

#[cfg(feature = "aio")]
impl<C> Connection for AioConnection<C>
where
    C: redis::aio::ConnectionLike + Clone + Send + Sync + 'static,
{
    fn call(
        &self,
        command: redis::Cmd,
    ) -> impl Future<Output = redis::RedisResult<redis::Value>> + Send + 'static {
        let mut connection = self.0.clone();
        async move { connection.req_packed_command(&command).await }
    }

    fn call_all(
        &self,
        commands: PackedPipeline,
    ) -> impl Future<Output = redis::RedisResult<Vec<redis::Value>>> + Send + 'static {
        let mut connection = self.0.clone();
        async move {
            // A pipeline costs allocations that a single command does not need.
            if let Some(command) = commands.to_single_command() {
                let reply = connection.req_packed_command(&command).await;
                return Ok(vec![reply.or_else(server_error)?]);
            }

            let pipeline = commands.to_pipeline();
            connection
                .req_packed_commands(&pipeline, 0, pipeline.len())
                .await
        }
    }
}
