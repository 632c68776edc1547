//! The server, and helpers for the checks.

use std::sync::Arc;
use std::time::Duration;

use redis::{Client, Cmd, RedisError, RedisResult, Value, cmd, from_redis_value};
use redlock_driver::{Connect, Connection};

use super::super::outcome::{During as _, Failure, Outcome};
use super::super::time::with_timeout;

/// The runtime and the address of the server.
pub(super) struct ConnectBench<R> {
    pub(super) runtime: R,
    pub(super) client: Client,
    pub(super) url: Arc<str>,
}

impl<R: Connect> ConnectBench<R> {
    pub(super) fn new(runtime: R, url: &Arc<str>) -> Outcome<Self> {
        // The error is not shown, because it may contain a password.
        let unusable = |_| Failure::certain("the URL of the server is invalid");
        let client = Client::open(&**url).map_err(unusable)?;
        Ok(Self {
            runtime,
            client,
            url: Arc::clone(url),
        })
    }

    pub(super) async fn connect(&self) -> Outcome<R::Connection> {
        let connection =
            with_timeout(&self.runtime, GENEROUS, self.runtime.connect(&self.client)).await;
        let connection =
            connection.ok_or_else(|| Failure::likely("connecting to the server did not end"))?;
        connection.during("connecting to the server")
    }
}

/// Calls the server. A server error is returned as `Err`, even if the connection returned it within
/// an `Ok`.
pub(super) async fn ask<C: Connection>(connection: &C, command: &Cmd) -> RedisResult<Value> {
    flat(connection.call(command.clone()).await)
}

pub(super) fn flat(reply: RedisResult<Value>) -> RedisResult<Value> {
    match reply {
        Ok(Value::ServerError(error)) => Err(RedisError::from(error)),
        other => other,
    }
}

pub(super) async fn number<C: Connection>(connection: &C, command: &Cmd) -> Outcome<i64> {
    let number = ask(connection, command)
        .await
        .during("asking for a number")?;
    from_redis_value(number).during("asking for a number")
}

/// The id that the server gave to the connection.
pub(super) async fn id<C: Connection>(connection: &C) -> Outcome<i64> {
    number(connection, cmd("CLIENT").arg("ID")).await
}

pub(super) fn echo(text: &str) -> Cmd {
    cmd("ECHO").arg(text).to_owned()
}

pub(super) fn is_text(reply: &RedisResult<Value>, text: &str) -> bool {
    matches!(reply, Ok(Value::BulkString(bytes)) if bytes == text.as_bytes())
}

/// A command to which the server replies with nil after this time. It blocks only its own
/// connection.
pub(super) fn slow(key: &str, span: Duration) -> Cmd {
    cmd("BLPOP").arg(key).arg(span.as_secs_f64()).to_owned()
}

/// How long to wait for something that should take almost no time.
pub(super) const GENEROUS: Duration = Duration::from_secs(2);

/// A ttl that does not end during a check.
pub(super) const LONG: Duration = Duration::from_secs(30);
