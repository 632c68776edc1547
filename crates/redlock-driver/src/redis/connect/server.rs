//! One server: its address and credentials, and how to open a connection to it.
//!
//! An *attempt* is one try to get a connection. Its *path* records the steps towards this server,
//! so that a timeout can name the slow one. A *route* gives the runtime the resolved addresses.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use redis::{Client, ConnectionAddr, RedisError, RedisResult, StreamingCredentialsProvider, Value};
use redlock_core::{Cause, CauseKind, ConnectStep, Problem};

use super::credentials::Login;
use super::dial::{Attempt, Path, Resolver, without_panic};
use super::purpose::Purpose;
use super::query_dial::QueryDial;
#[cfg(feature = "certificates")]
use super::tls::Certificates;
use super::tls::{OtherNames, is_for_another_name};
use super::url::{client_at, is_tls, node_name, settings_of, with_settings};
use crate::redis::codec;
use crate::redis::socket::{Connect, Route};
use crate::runtime::lock;

/// One server: its address, and perhaps providers of credentials and certificates. Clones share
/// their state.
#[derive(Clone)]
pub(crate) struct Server {
    client: Client,
    pub(crate) login: Option<Arc<Login>>,
    #[cfg(feature = "certificates")]
    pub(crate) certificates: Option<Arc<Certificates>>,
    other_names: OtherNames,
    resolver: Arc<Resolver>,
    last_query_dial: Arc<Mutex<Option<QueryDial>>>,
}

impl Server {
    /// Makes a server for which `provider` returns the credentials of each connection.
    pub(crate) fn with_provider(
        client: Client,
        provider: Arc<dyn StreamingCredentialsProvider>,
    ) -> Self {
        Self {
            login: Some(Arc::new(Login::new(provider))),
            ..client.into()
        }
    }

    /// Returns the same server, for which `certificates` has those of each connection.
    #[cfg(feature = "certificates")]
    pub(crate) fn with_certificates(self, certificates: Option<Arc<Certificates>>) -> Self {
        Self {
            certificates,
            ..self
        }
    }

    /// Makes another server with the same credentials and certificates.
    pub(in crate::redis) fn at(&self, client: Client) -> Self {
        Self {
            client,
            other_names: self.other_names.for_host("", []),
            ..self.clone()
        }
    }

    /// Makes the server that a cluster or a sentinel has announced, with the same settings and
    /// credentials. Its certificate may be for `host`, or for one of `names`.
    pub(in crate::redis) fn announced<'a>(
        &self,
        host: &str,
        port: u16,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, Cause> {
        let client =
            client_at(&self.client, host.to_owned(), port).map_err(|error| self.explain(&error))?;
        if !is_tls(&self.client) {
            return Ok(self.at(client));
        }

        let other_names = self.other_names.for_host(host, names);
        Ok(Self {
            other_names,
            ..self.at(client)
        })
    }

    pub(crate) const fn client(&self) -> &Client {
        &self.client
    }

    /// Keeps the last dial for a query to this server or its clones, until a caller takes it.
    pub(in crate::redis) fn set_query_dial(&self, dial: QueryDial) {
        *lock(&self.last_query_dial) = Some(dial);
    }

    pub(crate) fn take_query_dial(&self) -> Option<QueryDial> {
        lock(&self.last_query_dial).take()
    }

    /// Returns the host and the port, unless the server has a Unix socket.
    pub(in crate::redis) fn host_and_port(&self) -> Option<(&str, u16)> {
        match self.client.get_connection_info().addr() {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                Some((host, *port))
            }
            _ => None,
        }
    }

    /// Opens one connection.
    pub(in crate::redis) async fn connect<R: Connect>(
        &self,
        runtime: &R,
        attempt: &Attempt,
        purpose: Purpose<'_>,
    ) -> Result<R::Connection, Cause> {
        let mut result = self.connect_once(runtime, attempt, purpose).await;

        // If DNS has answered for only one of IPv4 and IPv6, the last addresses of the other may
        // work.
        if let Err(cause) = &result
            && cause.kind() == CauseKind::Unreachable
            && let Some(retry) = attempt.retry_with_omitted()
        {
            result = self.connect_once(runtime, &retry, purpose).await;
        }

        if result.is_ok() {
            // A retry shares the result of its look-up with `attempt`.
            attempt.resolved().on_connected();
        }
        result
    }

    /// Runs only the [look-up](Self::look_up) of an attempt.
    pub(super) async fn addresses(
        &self,
        runtime: &impl Connect,
        attempt: &Attempt,
    ) -> Result<Option<Vec<SocketAddr>>, Cause> {
        let path = attempt.begin(runtime.now(), &self.client);
        self.look_up(runtime, attempt, &path).await
    }

    /// Connects without a retry. An error names the step that has failed.
    async fn connect_once<R: Connect>(
        &self,
        runtime: &R,
        attempt: &Attempt,
        purpose: Purpose<'_>,
    ) -> Result<R::Connection, Cause> {
        let path = attempt.begin(runtime.now(), &self.client);
        let steps = self.run_steps(runtime, attempt, &path, purpose);
        let connection = without_panic(Box::pin(steps))
            .await
            .map_err(|cause| self.explain_step(cause, path.fail()))?;

        // The attempt may go on with a first query, such as `ROLE`, whose reply can be late too.
        path.reach(runtime.now(), Some(ConnectStep::Reply));
        Ok(connection)
    }

    /// Resolves the host, asks the providers, and opens the connection. Records each step in
    /// `path`.
    async fn run_steps<R: Connect>(
        &self,
        runtime: &R,
        attempt: &Attempt,
        path: &Path,
        purpose: Purpose<'_>,
    ) -> Result<R::Connection, Cause> {
        let addresses = self.look_up(runtime, attempt, path).await?;
        // An earlier attempt may still be connecting to the same addresses, and gets time first.
        path.wait_for_turn(runtime, addresses.as_deref().unwrap_or_default())
            .await;
        let (client, provider_failure) = self.ask_providers(runtime, attempt, path).await?;

        // Without addresses, the runtime connects in its own way, and reports no steps.
        let route = if let Some(addresses) = addresses {
            path.reach(runtime.now(), Some(ConnectStep::Tcp));
            let clock = runtime.clone();
            let path = path.clone();
            let report = move |step| path.reach(clock.now(), Some(step));
            Some(Route::new(addresses, purpose.to_sender()).reporting_to(report))
        } else {
            path.reach(runtime.now(), None);
            None
        };

        let opened = self.open(runtime, &client, route.as_ref(), purpose).await;
        opened.map_err(|cause| match provider_failure {
            // If the server refuses the previous credentials, the provider is what needs repair.
            Some(failure) if cause.problem() == Problem::WrongPassword => failure,
            _ => cause,
        })
    }

    /// Returns the addresses of the host. `None` for a Unix socket, and if the runtime looks hosts
    /// up while it connects.
    async fn look_up(
        &self,
        runtime: &impl Connect,
        attempt: &Attempt,
        path: &Path,
    ) -> Result<Option<Vec<SocketAddr>>, Cause> {
        if let Some(address) = attempt.address() {
            return Ok(Some(vec![address]));
        }

        let Some(address) = self.host_and_port() else {
            return Ok(None);
        };
        let Some(look_up) = runtime.look_up_host(address.0) else {
            return Ok(None);
        };

        path.reach(runtime.now(), Some(ConnectStep::LookUp));
        let resolved = self
            .resolver
            .resolve(runtime, address, look_up, attempt.may_fall_back)
            .await?;
        Ok(Some(attempt.on_resolved(resolved, address)))
    }

    /// Returns the client with the current credentials and certificates. If it has the previous
    /// credentials, returns why.
    async fn ask_providers(
        &self,
        runtime: &impl Connect,
        attempt: &Attempt,
        path: &Path,
    ) -> Result<(Cow<'_, Client>, Option<Cause>), Cause> {
        let mut client = Cow::Borrowed(&self.client);
        let mut provider_failure = None;
        if let Some(login) = &self.login {
            path.reach(runtime.now(), Some(ConnectStep::Provider));
            let (with_login, failure) = login.client(runtime, attempt.deadline, &client).await?;
            client = Cow::Owned(with_login);
            provider_failure = failure;
        }
        #[cfg(feature = "certificates")]
        if let Some(certificates) = &self.certificates {
            path.reach(runtime.now(), Some(ConnectStep::Provider));
            client = Cow::Owned(
                certificates
                    .client(runtime, attempt.deadline, &client)
                    .await?,
            );
        }
        Ok((client, provider_failure))
    }

    /// Opens a connection with any of the names that the server's certificate may be for.
    async fn open<R: Connect>(
        &self,
        runtime: &R,
        client: &Client,
        route: Option<&Route>,
        purpose: Purpose<'_>,
    ) -> Result<R::Connection, Cause> {
        // `others` are the names besides the host. Each that is tried takes a connection of its
        // own.
        let try_name = |name| Box::pin(open_as(runtime, client, name, route, purpose)) as _;
        let others = self.other_names.all();

        match self.other_names.connect(node_name(client), try_name).await {
            Ok(Some(connection)) => Ok(connection),
            // Names that the runtime cannot check are skipped, so `None` is about push messages
            // here.
            Ok(None) => Err(Cause::described(
                CauseKind::Rejected,
                "this runtime's connections do not receive push messages",
            )),
            Err(error) if is_for_another_name(&error) && !others.is_empty() => {
                let allowed = format!(" (also allowed: {})", others.join(", "));
                Err(self.explain(&error).and(allowed))
            }
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// Adds the step that has failed, and the likely reasons if the peer has closed the connection
    /// before TLS could carry its error.
    fn explain_step(&self, cause: Cause, step: Option<ConnectStep>) -> Cause {
        let cause = cause.with_step(step);

        // If the peer closes at once, the end of the TCP handshake is not reported.
        let is_in_handshake = matches!(step, Some(ConnectStep::Tcp | ConnectStep::Tls));
        let is_closed = matches!(cause.problem(), Problem::HandshakeEof | Problem::Reset);
        if is_tls(&self.client) && is_in_handshake && is_closed {
            cause.and(" (the server may be at its maxclients, or a proxy may have no backend)")
        } else {
            cause
        }
    }

    /// Turns the error in the reply to a query while connecting into a cause without the password.
    /// A missing login gets the kind that it has for the command of a lease.
    pub(in crate::redis) fn check_reply(&self, reply: RedisResult<Value>) -> Result<Value, Cause> {
        match reply.and_then(Value::extract_error) {
            Ok(value) => Ok(value),
            Err(error) if error.code() == Some("NOAUTH") => Err(codec::query_cause(error)),
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// Converts an error of the attempt to connect, without the password.
    pub(in crate::redis) fn explain(&self, error: &RedisError) -> Cause {
        let provided = self.login.as_ref().and_then(|login| login.password());
        let in_address = settings_of(&self.client).password();
        let password = provided.as_deref().or(in_address);
        codec::connect_cause(error, password)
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
            resolver: Arc::default(),
            last_query_dial: Arc::default(),
        }
    }
}

/// Opens a connection to the server of `client`. Its certificate must be for `name`, or without
/// that for its host.
///
/// Returns `None` if the runtime cannot receive push messages or check another name, and has to.
async fn open_as<R: Connect>(
    runtime: &R,
    client: &Client,
    name: Option<&str>,
    route: Option<&Route>,
    purpose: Purpose<'_>,
) -> RedisResult<Option<R::Connection>> {
    let mut client = Cow::Borrowed(client);
    if !purpose.is_requests() {
        // Only RESP3 has push messages.
        let settings = settings_of(&client).clone();
        let settings = settings.set_protocol(redis::ProtocolVersion::RESP3);
        client = Cow::Owned(with_settings(&client, settings)?);
    }

    // The `redis` crate checks the certificate against the client's host. So the client gets `name`
    // as its host, and the connection goes via the real one.
    let mut via = None;
    if let (Some(name), ConnectionAddr::TcpTls { host, port, .. }) =
        (name, client.get_connection_info().addr())
    {
        via = Some(host.clone());
        client = Cow::Owned(client_at(&client, name.to_owned(), *port)?);
    }
    match (route, via, purpose) {
        // A route has the addresses of the real host, and the sender of push messages, already.
        (Some(route), ..) => runtime
            .connect_route(&client, route.clone())
            .await
            .map(Some),
        (None, Some(host), _) => {
            runtime
                .connect_via(&client, &host, purpose.to_sender())
                .await
        }
        (None, None, Purpose::Pushes(sender)) => {
            runtime.connect_listening(&client, sender.clone()).await
        }
        (None, None, Purpose::Requests) => runtime.connect(&client).await.map(Some),
    }
}
