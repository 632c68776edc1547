//! One server: its address and credentials, and how to open a connection to it.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use redis::{Client, RedisError, StreamingCredentialsProvider};
use redlock_core::{Cause, CauseKind, Instant};

use super::credentials::Login;
use super::url::node_name;
use crate::redis::command;
use crate::redis::io::{Connect, PushSender};
use crate::runtime::Runtime;

/// One server: its address, and perhaps a provider of credentials. Clones share the provider's state.
#[derive(Clone)]
pub(crate) struct Server {
    client: Client,
    login: Option<Arc<Login>>,
}

impl Server {
    /// Makes a server for which `provider` returns the credentials of each connection.
    pub(crate) fn with_provider(client: Client, provider: Arc<dyn StreamingCredentialsProvider>) -> Self {
        Self { client, login: Some(Arc::new(Login::new(provider))) }
    }

    /// Makes another server with the same credentials.
    pub(super) fn at(&self, client: Client) -> Self {
        Self { client, login: self.login.clone() }
    }

    pub(crate) const fn client(&self) -> &Client {
        &self.client
    }

    /// Opens one connection. With `pushes`, it passes on the server's push messages.
    pub(super) async fn connect<R: Connect>(
        &self,
        runtime: &R,
        deadline: Instant,
        pushes: Option<&PushSender>,
    ) -> Result<R::Connection, Cause> {
        let client = match &self.login {
            None => Cow::Borrowed(&self.client),
            Some(login) => Cow::Owned(login.client(runtime, deadline, &self.client).await?),
        };
        let connected = match pushes {
            None => runtime.connect(&client).await.map_err(|error| self.explain(&error)),
            Some(pushes) => self.connect_listening(runtime, &client, pushes).await,
        };
        if let (Some(login), Err(cause)) = (&self.login, &connected)
            && cause.kind() == CauseKind::Rejected
        {
            login.refused();
        }
        connected
    }

    async fn connect_listening<R: Connect>(
        &self,
        runtime: &R,
        client: &Client,
        pushes: &PushSender,
    ) -> Result<R::Connection, Cause> {
        let explain = |error: RedisError| self.explain(&error);
        let info = client.get_connection_info().clone();
        let settings = info.redis_settings().clone().set_protocol(redis::ProtocolVersion::RESP3);
        let speaking = Client::open(info.set_redis_settings(settings)).map_err(explain)?;
        let connection = runtime.connect_listening(&speaking, pushes.clone()).await.map_err(explain)?;
        connection.ok_or_else(|| {
            Cause::with_detail(CauseKind::Rejected, "this runtime's connections do not receive push messages")
        })
    }

    /// Converts an error of the attempt to connect, without the password.
    pub(super) fn explain(&self, error: &RedisError) -> Cause {
        let said = self.login.as_ref().and_then(|login| login.password());
        let password =
            said.as_deref().or_else(|| self.client.get_connection_info().redis_settings().password());
        command::connect_cause(error, password)
    }

    pub(super) async fn has_new_credentials(&self, runtime: &impl Runtime, deadline: Instant) -> bool {
        match &self.login {
            Some(login) => login.has_changed(runtime, deadline).await,
            None => false,
        }
    }
}

impl From<Client> for Server {
    fn from(client: Client) -> Self {
        Self { client, login: None }
    }
}

impl fmt::Debug for Server {
    /// Shows only the address, because the client may have a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Server").field(&node_name(&self.client)).finish()
    }
}

/// The cause when no connection was opened in time.
pub(crate) fn no_connection() -> Cause {
    Cause::with_detail(CauseKind::Unreachable, "no connection in time")
}

/// How long one attempt to connect may take, including the handshake and the queries to sentinels, unless
/// the operation timeout is longer.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
