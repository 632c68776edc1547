//! One server: its address and credentials, and how to open a connection to it.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use redis::{Client, ConnectionAddr, RedisError, RedisResult, StreamingCredentialsProvider};
use redlock_core::{Cause, CauseKind, Instant};

use super::credentials::Login;
#[cfg(feature = "certificates")]
use super::tls::Certificates;
use super::tls::{OtherNames, is_for_another_name};
use super::url::{client_at, is_tls, node_name};
use crate::redis::command;
use crate::redis::io::{Connect, PushSender};
use crate::runtime::OnDrop;

/// One server: its address, and perhaps providers of credentials and certificates. Clones share their state.
#[derive(Clone)]
pub(crate) struct Server {
    client: Client,
    login: Option<Arc<Login>>,
    #[cfg(feature = "certificates")]
    certificates: Option<Arc<Certificates>>,
    other_names: OtherNames,
    /// How many attempts to connect wait for a provider.
    at_provider: Arc<AtomicUsize>,
}

impl Server {
    /// Makes a server for which `provider` returns the credentials of each connection.
    pub(crate) fn with_provider(client: Client, provider: Arc<dyn StreamingCredentialsProvider>) -> Self {
        Self { login: Some(Arc::new(Login::new(provider))), ..client.into() }
    }

    /// Returns the same server, for which `certificates` has those of each connection.
    #[cfg(feature = "certificates")]
    pub(crate) fn with_certificates(self, certificates: Option<Arc<Certificates>>) -> Self {
        Self { certificates, ..self }
    }

    /// Makes another server with the same credentials and certificates.
    pub(super) fn at(&self, client: Client) -> Self {
        Self {
            client,
            login: self.login.clone(),
            #[cfg(feature = "certificates")]
            certificates: self.certificates.clone(),
            other_names: self.other_names.for_host("", []),
            at_provider: Arc::clone(&self.at_provider),
        }
    }

    /// Makes the server that a cluster or a sentinel has announced, with the same settings and credentials. Its
    /// certificate may be for `host`, or for one of `names`.
    pub(super) fn announced<'a>(
        &self,
        host: &str,
        port: u16,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, Cause> {
        let client = client_at(&self.client, host.to_owned(), port).map_err(|error| self.explain(&error))?;
        let other_names = self.other_names.for_host(host, names.into_iter().filter(|_| is_tls(&self.client)));
        Ok(Self { other_names, ..self.at(client) })
    }

    pub(crate) const fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn waits_for_provider(&self) -> bool {
        self.at_provider.load(Ordering::Relaxed) > 0
    }

    /// Opens one connection. With `pushes`, it passes on the server's push messages.
    pub(super) async fn connect<R: Connect>(
        &self,
        runtime: &R,
        deadline: Instant,
        pushes: Option<&PushSender>,
    ) -> Result<R::Connection, Cause> {
        self.at_provider.fetch_add(1, Ordering::Relaxed);
        let at_provider = OnDrop::new(|| _ = self.at_provider.fetch_sub(1, Ordering::Relaxed));
        let client = match &self.login {
            None => Cow::Borrowed(&self.client),
            Some(login) => Cow::Owned(login.client(runtime, deadline, &self.client).await?),
        };
        #[cfg(feature = "certificates")]
        let client = match &self.certificates {
            None => client,
            Some(certificates) => Cow::Owned(certificates.client(runtime, deadline, &client).await?),
        };
        drop(at_provider);
        self.open(runtime, &client, pushes).await
    }

    async fn open<R: Connect>(
        &self,
        runtime: &R,
        client: &Client,
        pushes: Option<&PushSender>,
    ) -> Result<R::Connection, Cause> {
        let attempt = |name| Box::pin(open_as(runtime, client, name, pushes)) as _;
        let others = self.other_names.all();
        match self.other_names.connect(node_name(client), attempt).await {
            Ok(Some(connection)) => Ok(connection),
            Ok(None) => Err(Cause::with_detail(
                CauseKind::Rejected,
                "this runtime's connections do not receive push messages",
            )),
            Err(error) if is_for_another_name(&error) && !others.is_empty() => {
                let cause = self.explain(&error);
                let text =
                    format!("{} (also allowed: {})", cause.detail().unwrap_or_default(), others.join(", "));
                Err(Cause::with_detail(cause.kind(), text))
            }
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// Converts an error of the attempt to connect, without the password.
    pub(super) fn explain(&self, error: &RedisError) -> Cause {
        let said = self.login.as_ref().and_then(|login| login.password());
        let password =
            said.as_deref().or_else(|| self.client.get_connection_info().redis_settings().password());
        command::connect_cause(error, password)
    }
}

impl From<Client> for Server {
    fn from(client: Client) -> Self {
        Self {
            client,
            login: None,
            #[cfg(feature = "certificates")]
            certificates: None,
            other_names: OtherNames::default(),
            at_provider: Arc::default(),
        }
    }
}

impl fmt::Debug for Server {
    /// Shows only the address, because the client may have a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Server").field(&node_name(&self.client)).finish()
    }
}

/// Opens a connection to the server of `client`. Its certificate must be for `name`, or without that for its host.
async fn open_as<R: Connect>(
    runtime: &R,
    client: &Client,
    name: Option<&str>,
    pushes: Option<&PushSender>,
) -> RedisResult<Option<R::Connection>> {
    let mut client = Cow::Borrowed(client);
    if pushes.is_some() {
        let info = client.get_connection_info().clone();
        let settings = info.redis_settings().clone().set_protocol(redis::ProtocolVersion::RESP3);
        client = Cow::Owned(Client::open(info.set_redis_settings(settings))?);
    }
    match (name, client.get_connection_info().addr(), pushes) {
        (Some(name), ConnectionAddr::TcpTls { host, port, .. }, _) => {
            runtime.connect_via(&client_at(&client, name.to_owned(), *port)?, host, pushes.cloned()).await
        }
        (.., Some(pushes)) => runtime.connect_listening(&client, pushes.clone()).await,
        (.., None) => runtime.connect(&client).await.map(Some),
    }
}

/// The cause when no connection was opened in time.
pub(crate) fn no_connection() -> Cause {
    Cause::with_detail(CauseKind::Unreachable, "no connection in time")
}

/// How long one attempt to connect may take, including the handshake, unless the operation timeout is longer.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
